//! The RPC server of an app: its limits, its access rules and its announcement.

use rpcnet::{
    Address, DrainReport, Idempotency, Server, ServerHandle,
    schema::Schema,
    workspace::{AnonymousCalls, LimitOverride},
};
use rpcnet_cluster::{ClusterMembership, membership::DRAINING_TAG};
use rpcnet_http::HttpServer;
use tracing::{info, warn};

use crate::error::StartError;

/// The parts that only an app with a server has.
#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) server: Server,
    clients: Clients,
    /// Whether its store is one for several workers.
    shares_records: bool,
    _membership: LeaveOnDrop,
}

/// The identities that the ports of a worker give to their clients.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Clients {
    /// The RPC port has TLS.
    WithCertificates,
    /// Only the HTTP port has tokens or TLS.
    IdentifiedByHttp,
    /// There are no identities, and only programs on this host can connect.
    AnonymousOnThisHost,
    Anonymous,
}

/// Ends a node with its server. The HTTP port would otherwise keep the node running, and clients would call a closed port.
#[derive(Debug)]
struct LeaveOnDrop(ClusterMembership);

impl Worker {
    pub(crate) fn new(
        server: Server,
        node: &ClusterMembership,
        clients: Clients,
        shares_records: bool,
        limit_overrides: Vec<LimitOverride>,
    ) -> Self {
        let mut settings = server.worker_settings();
        settings.limit_overrides = Some(limit_overrides);
        // Each program on this host can call all methods anyway.
        settings.trusts_anonymous_on_behalf = matches!(clients, Clients::AnonymousOnThisHost);
        drop(settings);

        Self { server, clients, shares_records, _membership: LeaveOnDrop(node.clone()) }
    }

    pub(crate) fn set_limits(
        &mut self,
        slots: &[(String, usize, Vec<String>)],
        unlimited: &[String],
    ) -> Result<(), StartError> {
        for (name, count, methods) in slots {
            self.server
                .slots(name, *count, methods.iter().map(String::as_str))
                .map_err(StartError::Server)?;
        }

        let unlimited = unlimited.iter().map(String::as_str);
        self.server.without_automatic_limit(unlimited).map_err(StartError::Server)
    }

    pub(crate) fn add_access_rules(&mut self, rules: &[(String, Vec<String>)]) -> Result<(), StartError> {
        for (methods, callers) in rules {
            self.server.allow(methods, callers.iter().map(String::as_str)).map_err(StartError::Server)?;
        }

        match self.clients {
            _ if rules.is_empty() => {}
            Clients::WithCertificates => {}
            Clients::IdentifiedByHttp => {
                self.server.worker_settings().anonymous_calls = AnonymousCalls::RejectedAfterLayers;
            }
            Clients::AnonymousOnThisHost => {
                self.server.worker_settings().anonymous_calls = AnonymousCalls::Accepted;
                warn!(
                    "the access rules are off for callers without an identity, so all programs on this host can call all \
                     methods unless a layer rejects them; set RPCNET_SECURITY"
                );
            }
            Clients::Anonymous => return Err(StartError::RulesWithoutTls),
        }
        Ok(())
    }

    /// Announces the services, and serves while `lifetime` runs. It must stop the server.
    pub(crate) async fn serve_during<F: Future<Output = (DrainReport, T)>, T>(
        self,
        node: &ClusterMembership,
        http: &HttpServer,
        lifetime: impl FnOnce(ServerHandle) -> F,
    ) -> (DrainReport, T) {
        let Self { server, clients, shares_records, _membership } = self;

        if !node.has_gossip() && !shares_records {
            warn_about_unrouted_keys(&server.handle().schema());
        }

        // The workers have no identity with which they could vouch for the clients of the application.
        if matches!(clients, Clients::AnonymousOnThisHost) && http.has_authenticated_service() {
            server.worker_settings().trusts_anonymous_workers = true;
        }

        // In this order, no client sees a worker that accepts calls and has not announced its services.
        node.announce_services(&server).await;
        node.remove_tag(DRAINING_TAG).await;
        info!(
            services = ?server.service_names(),
            rpc = %server.local_addr(),
            gossip = %if node.has_gossip() { node.local_addr().to_string() } else { "off".to_owned() },
            http = %http.local_addr(),
            page = http.url().map(tracing::field::display),
            "worker is ready"
        );

        let lifetime = lifetime(server.handle());
        let ((), output) = tokio::join!(server.serve(), lifetime);
        info!(calls_aborted = output.0.calls_aborted, "worker has stopped");
        output
    }
}

fn warn_about_unrouted_keys(schema: &Schema) {
    let keyed = schema.services.iter().flat_map(|(service, schema)| {
        let methods = schema.methods.iter().filter(|(_, method)| method.idempotency == Idempotency::Keyed);
        methods.map(move |(method, _)| format!("{service}/{method}"))
    });

    let methods = Vec::from_iter(keyed);
    if !methods.is_empty() {
        warn!(
            ?methods,
            "without gossip, keyed HTTP calls run on the worker that receives them, so a retry at another worker runs again; set \
             RPCNET_STORE to a store that all workers share"
        );
    }
}

impl Drop for LeaveOnDrop {
    fn drop(&mut self) {
        // Without a runtime, the node has stopped too.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let node = self.0.clone();
            runtime.spawn(async move { node.leave().await });
        }
    }
}

pub(crate) fn is_loopback(address: &Address) -> bool {
    address.socket_addr().is_some_and(|addr| addr.ip().to_canonical().is_loopback())
}

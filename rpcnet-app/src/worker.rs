//! The RPC server of an app: its limits, its access rules and its announcement.

use std::{convert::Infallible, future::pending, sync::Arc, time::Duration};

use rpcnet::{
    BindError, DrainReport, Idempotency, MethodLoad, Server, ServerHandle,
    schema::Schema,
    transport::BoxFuture,
    workspace::{AnonymousCalls, DurableHost, LimitOverride, MissingSetting, OwnPort, service_of},
};
use rpcnet_cluster::{ClusterMembership, OwnComponents, ResilientClient, membership::DRAINING_TAG};
use rpcnet_http::HttpServer;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};
use tracing::{info, warn};

use crate::{
    components::{Components, Owners},
    error::StartError,
    readiness::Readiness,
};

/// The interval at which a stopping component looks whether its calls have ended.
const CALLS_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The parts that only an app with a server has.
#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) server: Server,
    clients: Clients,
    is_deployed: bool,
    /// Whether its store is one for several workers.
    shares_records: bool,
    _membership: LeaveOnDrop,
}

/// A server that has its services, and accepts no connections yet.
pub(crate) struct StartedWorker<'a> {
    handle: ServerHandle,
    serving: BoxFuture<'static, ()>,
    /// Announces the services.
    announce: BoxFuture<'a, ()>,
    opener: oneshot::Sender<()>,
    _membership: LeaveOnDrop,
}

/// The services as the components of this process call them while it starts and stops. Dropping this ends these calls.
pub(crate) struct OwnServices {
    pub(crate) state: Arc<OwnComponents>,
    owners: Owners,
    handle: ServerHandle,
    port: OwnPort,
}

/// Lets each durable method follow the checks of its own component.
#[derive(Debug)]
struct ComponentHost {
    node: Arc<dyn DurableHost>,
    readiness: Readiness,
    owners: Owners,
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
        is_deployed: bool,
        shares_records: bool,
        limit_overrides: Vec<LimitOverride>,
    ) -> Self {
        let mut settings = server.worker_settings();
        settings.limit_overrides = Some(limit_overrides);
        // Each program on this host can call all methods anyway.
        settings.trusts_anonymous_on_behalf = matches!(clients, Clients::AnonymousOnThisHost);
        drop(settings);

        Self { server, clients, is_deployed, shares_records, _membership: LeaveOnDrop(node.clone()) }
    }

    /// Returns the lines that the worker lacks for the records of its methods.
    pub(crate) fn missing_store(&self) -> Vec<MissingSetting> {
        if self.is_deployed { self.server.missing_store() } else { Vec::new() }
    }

    /// Creates the table of open requests, and makes the cluster of a deployed worker the owner of the store.
    pub(crate) fn prepare_store(&self) -> BoxFuture<'static, Result<(), StartError>> {
        let prepare = self.server.prepare_store();
        let claim = self.is_deployed.then(|| self.server.claim_store());

        Box::pin(async move {
            prepare.await.map_err(StartError::Server)?;
            let Some(claim) = claim else { return Ok(()) };

            claim.await.map_err(|error| match error {
                BindError::Missing(missing) => StartError::Missing(missing),
                error => StartError::Server(error),
            })
        })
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

    /// Sets and returns how the access rules treat a call without an identity.
    pub(crate) fn set_anonymous_calls(&self) -> Result<AnonymousCalls, StartError> {
        let treatment = match self.clients {
            Clients::WithCertificates => AnonymousCalls::Rejected,
            Clients::IdentifiedByHttp => AnonymousCalls::RejectedAfterLayers,
            Clients::AnonymousOnThisHost => AnonymousCalls::Accepted,
            Clients::Anonymous => return Err(StartError::RulesWithoutTls),
        };
        self.server.worker_settings().anonymous_calls = treatment;
        Ok(treatment)
    }

    /// Completes the server without opening its port. Components can call it before that.
    pub(crate) fn start<'a>(
        self,
        node: &'a ClusterMembership,
        http: &'a HttpServer,
        client: &ResilientClient,
        readiness: &Readiness,
        components: &Components,
    ) -> (StartedWorker<'a>, Option<OwnServices>) {
        let owners = components.owners();
        self.complete_settings(node, http, readiness, &owners);

        let Self { server, shares_records, _membership, .. } = self;
        let (handle, services, address) = (server.handle(), server.service_names(), server.local_addr());
        let announce = node.announce_services(&server);
        let (opener, opened) = oneshot::channel();

        let (serving, own): (BoxFuture<'static, ()>, _) = match node.visible_node(node.local_node_id()) {
            Some(own_node) if components.are_used() => {
                let (port, serving) = server.serve_after(async { drop(opened.await) });
                let state =
                    Arc::new(OwnComponents::new(port.calls(), own_node, shares_records, services.clone()));

                client.use_own_components(Arc::clone(&state), node.call_identity());
                (Box::pin(serving), Some(OwnServices { state, owners, handle: handle.clone(), port }))
            }
            _ => (Box::pin(server.serve()), None),
        };

        let announce = async move {
            // In this order, no client sees a worker that accepts calls and has not announced its services.
            announce.await;
            node.remove_tag(DRAINING_TAG).await;
            info!(
                ?services,
                rpc = %address,
                gossip = %if node.has_gossip() { node.local_addr().to_string() } else { "off".to_owned() },
                http = %http.local_addr(),
                page = http.url().map(tracing::field::display),
                "worker is ready"
            );
        };
        (StartedWorker { handle, serving, announce: Box::pin(announce), opener, _membership }, own)
    }

    fn complete_settings(
        &self,
        node: &ClusterMembership,
        http: &HttpServer,
        readiness: &Readiness,
        owners: &Owners,
    ) {
        if !node.has_gossip() && !self.shares_records {
            warn_about_unrouted_keys(&self.server.handle().schema());
        }

        let mut settings = self.server.worker_settings();
        // The app has already rejected a worker that lacks services by mistake.
        settings.may_lack_methods = true;

        // The workers have no identity with which they could vouch for the clients of the application.
        if matches!(self.clients, Clients::AnonymousOnThisHost) && http.has_authenticated_service() {
            settings.trusts_anonymous_workers = true;
        }

        if let Some(node) = settings.durable_host.take() {
            let host = ComponentHost { node, readiness: readiness.clone(), owners: owners.clone() };
            settings.durable_host = Some(Arc::new(host));
        }
    }
}

impl<'a> StartedWorker<'a> {
    /// Leaves the announcement of the services to the caller, so that the port can open before it.
    pub(crate) fn take_announcement(&mut self) -> BoxFuture<'a, ()> {
        std::mem::replace(&mut self.announce, Box::pin(async {}))
    }

    /// Continues the durable requests of the components that are ready, while the future is polled. Only for a worker with
    /// [`OwnServices`]: any other one opens its port at the first poll.
    pub(crate) async fn run_closed(&mut self) -> Infallible {
        // The server cannot stop before its port has opened.
        self.serving.as_mut().await;
        pending().await
    }

    /// Announces the services, and serves while `lifetime` runs. It must stop the server.
    pub(crate) async fn serve_during<F: Future<Output = (DrainReport, T)>, T>(
        self,
        lifetime: impl FnOnce(ServerHandle) -> F,
    ) -> (DrainReport, T) {
        let Self { handle, serving, announce, opener, _membership } = self;
        announce.await;
        let _ = opener.send(());

        let ((), output) = tokio::join!(serving, lifetime(handle));
        info!(calls_aborted = output.0.calls_aborted, "worker has stopped");
        output
    }
}

impl OwnServices {
    /// Allows calls to the components that have started.
    pub(crate) fn allow_started(&self, readiness: &Readiness) {
        self.state.handle_ready(|service| readiness.has_started(self.owners.of(service)));
    }

    /// Rejects new calls to a component, and waits until `deadline` for its running ones.
    pub(crate) async fn stop(&self, index: usize, deadline: Instant) {
        let is_stopped = |service: &str| self.owners.of(service) == index;
        self.finish_calls(is_stopped, deadline).await;
        self.state.handle_stopped(is_stopped);
    }

    /// Like [`stop`](Self::stop), for all components. Then ends the services.
    pub(crate) async fn close(self, deadline: Instant) {
        self.port.announce_drain(deadline.saturating_duration_since(Instant::now()));
        self.finish_calls(|_| true, deadline).await;
        self.state.leave_to_cluster();
    }

    async fn finish_calls(&self, is_stopped: impl Fn(&str) -> bool, deadline: Instant) {
        self.state.handle_stopping(&is_stopped);

        let is_busy = |load: &MethodLoad| {
            load.running + load.queued > 0 && service_of(&load.method).is_some_and(&is_stopped)
        };
        while Instant::now() < deadline && self.handle.load().methods().iter().any(is_busy) {
            sleep(CALLS_POLL_INTERVAL).await;
        }
    }

    /// Returns the components whose tasks can feed a stream that this process follows.
    pub(crate) fn followed_components(&self) -> Vec<usize> {
        if !self.port.has_resumable_streams() {
            return Vec::new();
        }

        let services = self.handle.schema().services.into_iter();
        let resumable =
            services.filter(|(_, service)| service.methods.values().any(|method| method.resume.is_some()));
        resumable.map(|(name, _)| self.owners.of(&name)).collect()
    }

    /// Returns the last time at which a call was running.
    pub(crate) fn last_use(&self) -> Instant {
        if self.handle.load().running() > 0 { Instant::now() } else { self.state.last_call_end() }
    }
}

impl DurableHost for ComponentHost {
    fn cluster_name(&self) -> &str {
        self.node.cluster_name()
    }

    fn may_continue(&self) -> bool {
        self.node.may_continue()
    }

    fn is_ready(&self, method: &str) -> bool {
        self.readiness.is_ready(self.owners.of(service_of(method).unwrap_or_default()))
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

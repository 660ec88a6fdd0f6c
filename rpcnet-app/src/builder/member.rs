//! The start of a worker or another member: its store, its ports and its node.

use std::sync::Arc;

use rpcnet::{
    Address, Server, ServerBuilder,
    transport::{BoxFuture, Transport},
};
use rpcnet_cluster::{ClusterMembership, Security, WorkerRegistry};
use rpcnet_http::{HttpExt, HttpServer};

use super::{AppBuilder, new_client};
use crate::{
    access::Access,
    app::App,
    deployment::StartCheck,
    discovery,
    environment::Environment,
    error::StartError,
    quorum, readiness,
    run::Parts,
    signals::Signals,
    store::{self, TypedStore},
    worker::{Clients, Worker},
};

impl AppBuilder {
    /// Starts a worker: opens the store and the ports, and joins the cluster. The app can call other workers at once. It gets no
    /// calls, and `/readyz` fails, until [`App::run`].
    ///
    /// If the program has no `tracing` subscriber, this installs one that prints to the standard error. `RUST_LOG` sets its
    /// filter; the default is `info`. With the feature `otel`, it also exports traces as the `OTEL_*` variables of the process set.
    /// Install your own subscriber before this call.
    ///
    /// # Errors
    ///
    /// Returns an error if a port or the store cannot be opened, or if clients would reject the certificate.
    /// [`StartError::Missing`] lists the settings that a [deployed](App::from_env) worker lacks.
    pub async fn bind(self) -> Result<App, StartError> {
        // Boxed, so that the crates that await this future do not compile it again.
        fn boxed(builder: AppBuilder) -> BoxFuture<'static, Result<App, StartError>> {
            Box::pin(builder.start_worker())
        }
        boxed(self).await
    }

    async fn start_worker(mut self) -> Result<App, StartError> {
        if self.has_quorum_gate && self.source.is_some() {
            return Err(StartError::QuorumWithoutGossip);
        }
        self.prepare_process();
        let node = self.node_builder()?;
        let mut start_check = StartCheck::new(&node);
        start_check.add(quorum::missing_settings(self.has_quorum_gate, &node));

        // If the HTTP port needs encryption, the same error lists what the store lacks.
        let http = self.bind_http().await;
        let server = self.server_builder().await.inspect(|server| start_check.add_server(server));
        let http = http.map_err(|error| start_check.explain(error))?;
        let server = discovery::announce_cluster(server?, node.configured_cluster_name())?;

        let requires_certificates = server.requires_credentials();
        let store = server.configured_store();
        let server = server.http(&http).bind(&self.environment.rpc_address).await;
        let mut server = server.map_err(|error| start_check.explain(error))?;

        let is_deployed = self.is_deployed(&node, server.is_deployed());
        start_check.check(is_deployed).await?;

        // Such a worker stays silent, so that repeats wait a few seconds for its records instead of running again elsewhere.
        let has_records = store.as_deref().is_some_and(store::has_own_records);
        if !has_records {
            server = server.reply_starting();
        }

        // Before the join, so that a worker that fails at each start does not disturb the cluster.
        if let Some(security) = &self.security {
            check_certificate(security, server.local_addr(), &self.environment, self.source.is_none())
                .await?;
        }

        let node = node.starting(has_records).advertise(server.local_addr());
        let shares_records = store.as_ref().is_some_and(|store| store.renew_interval().is_some());
        let node = node.http(&http).join().await.map_err(|error| start_check.explain(error))?;
        if self.has_quorum_gate {
            node.gate_durable_requests();
        }
        if let Some(security) = self.security.as_ref().filter(|_| node.has_gossip()) {
            discovery::accept_lookups(&server, &node, security);
        }

        let is_local = [server.local_addr(), http.local_addr()].iter().all(Address::is_loopback);
        let clients = if requires_certificates || server.identity().is_some() {
            Clients::WithCertificates
        } else if http.identifies_callers() {
            Clients::IdentifiedByHttp
        } else if is_local && !self.environment.allow_plaintext {
            Clients::AnonymousOnThisHost
        } else {
            Clients::Anonymous
        };

        let limit_overrides = self.environment.method_limits.clone();
        let worker = Worker::new(server, &node, clients, is_deployed, shares_records, limit_overrides);
        let has_fixed_id = self.environment.node_id.is_some();
        let certificate = self.security.as_ref().map(Security::tls);

        let mut app = self.into_app(Some(worker), node.clone(), http, is_deployed)?;
        app.ready_unless_revoked(certificate);
        if has_fixed_id {
            app = app.ready_when("RPCNET_NODE_ID", move || readiness::check_node_id(node.clone()));
        }
        Ok(app)
    }

    /// Starts a member of the cluster that serves no calls: like [`bind`](Self::bind), but without an RPC server and a store. **It
    /// counts for the quorum**, so prefer [`connect`](Self::connect) unless you need the node or the HTTP port.
    ///
    /// The node runs until [`App::run`] ends or it [leaves](ClusterMembership::leave), even if you keep only a client. The HTTP
    /// port forwards no call before `run`.
    ///
    /// # Errors
    ///
    /// Returns an error if a port cannot be opened.
    pub async fn join(self) -> Result<App, StartError> {
        // Boxed, so that the crates that await this future do not compile it again.
        fn boxed(builder: AppBuilder) -> BoxFuture<'static, Result<App, StartError>> {
            Box::pin(builder.start_member())
        }
        boxed(self).await
    }

    async fn start_member(mut self) -> Result<App, StartError> {
        self.prepare_process();
        self.environment.warn_about_unused_limits();
        let node = self.node_builder()?;
        let start_check = StartCheck::new(&node);

        let http = self.bind_http().await.map_err(|error| start_check.explain(error))?;
        let is_deployed = self.is_deployed(&node, http.is_deployed());
        start_check.check_name(is_deployed)?;
        let node = node.http(&http).join().await.map_err(|error| start_check.explain(error))?;

        self.into_app(None, node, http, is_deployed)
    }

    async fn server_builder(&mut self) -> Result<ServerBuilder, StartError> {
        let mut server = Server::builder().serve_schema();
        server.set_in_app();
        if !self.is_simulated {
            server.fit_open_files();
        }

        #[cfg(feature = "otel")]
        if crate::traces::is_started() {
            server = server.layer(rpcnet::layer::TraceLayer::new());
        }

        if let Some(security) = &self.security {
            server = server.transport(security.tls());
        } else if self.environment.allow_plaintext {
            server = server.allow_plaintext();
        }

        if let Some(url) = &self.environment.store_url {
            (server, self.store) = store::add_store(server, url, self.security.is_some()).await?;
        }

        let from_variable = server.configured_store();
        let limits_of_variable = server.configured_cache_limits();
        let mut server =
            self.server_settings.drain(..).fold(server, |server, configure| configure.into_inner()(server));
        let url = self.environment.store_url.as_deref();
        if url.is_some() && store::is_replaced(from_variable, &server) {
            self.store = TypedStore::default();
            tracing::warn!(
                "`with_server` has replaced the store of RPCNET_STORE, so the settings in its URL have no effect; remove one of the \
                 two stores"
            );
        } else if url.is_some_and(|url| store::are_limits_replaced(url, limits_of_variable, &server)) {
            tracing::warn!(
                "`cache_limits` in `with_server` has replaced the settings of RPCNET_STORE; set the limits in one place"
            );
        }

        if self.has_quorum_gate {
            server = server.layer(ClusterMembership::quorum_gate_of(Arc::clone(&self.node)));
        }
        Ok(server)
    }

    fn into_app(
        self,
        worker: Option<Worker>,
        node: ClusterMembership,
        http: HttpServer,
        is_deployed: bool,
    ) -> Result<App, StartError> {
        self.environment.warn_about_unused_seeds();
        let own_node = worker.as_ref().and_then(|_| node.visible_node(node.local_node_id()));
        let balancer = self.balancer.own_server(own_node.and_then(|own| own.rpc_addr));
        let registry = match self.source {
            Some(source) => source.into_inner()(node.call_transport(), balancer),
            None => WorkerRegistry::new(&node, balancer),
        };
        let client = new_client(registry, self.token);
        http.set_client(&client);

        self.node.get_or_init(|| node.clone());
        self.client.get_or_init(|| client.clone());

        let signals = self.handles_signals.then(|| Signals::install(&node).map(Signals::detach));
        let signals = signals.transpose().map_err(StartError::Signal)?;

        let drain_timeout = self.environment.drain_timeout;
        Ok(App::new(
            worker,
            Parts { node, http, client, drain_timeout },
            self.components,
            self.store,
            signals,
            Access::new(self.environment.allow_plaintext, is_deployed),
        ))
    }
}

/// Verifies the certificate of a worker as its clients will. Otherwise it would be ready, and replace working pods in a rollout.
async fn check_certificate(
    security: &Security,
    bound: Address,
    environment: &Environment,
    has_gossip: bool,
) -> Result<(), StartError> {
    let Some(mut addr) = bound.socket_addr() else { return Ok(()) };

    // A node replaces a wildcard by its own IP address. A list can have any address of the host, so the wildcard then stays.
    if addr.ip().is_unspecified() {
        let gossip_ip = async {
            let addrs = Address::from(&environment.gossip_address).resolve().await.ok()?;
            Some(addrs.first()?.ip())
        };
        let ip = match environment.reachable_at {
            None if has_gossip => gossip_ip.await,
            ip => ip,
        };
        addr.set_ip(ip.unwrap_or(addr.ip()));
    }

    security.tls().check_own_certificate(&addr.into()).map_err(|cause| StartError::Certificate { cause })
}

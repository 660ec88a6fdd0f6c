//! The handle of a running HTTP server.

use std::{
    fmt,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use rpcnet::{
    Address,
    workspace::{AccessRules, OpenPort, PortKind},
};
use rpcnet_cluster::ResilientClient;
use tokio::sync::watch;

use crate::{
    HttpService, connection::ShutdownSignal, listener::Port, process::Process, prometheus, routes::Routes,
};

/// A running HTTP server, which one RPC server and one cluster node can share.
///
/// Cloning is cheap. The HTTP server runs until [`shutdown`](Self::shutdown) is called. It also stops when it is no longer used:
/// all handles are dropped, its RPC server has stopped, and its node has left.
///
/// ```
/// use rpcnet::Server;
/// use rpcnet_cluster::prelude::*;
/// use rpcnet_http::{HttpExt, HttpServer};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let http = HttpServer::bind("127.0.0.1:0").await?;
/// let server = Server::builder().http(&http).bind("127.0.0.1:0").await?;
/// let cluster = ClusterMembership::builder().advertise(server.local_addr()).http(&http).join().await?;
///
/// let client = ResilientClient::new(WorkerRegistry::new(&cluster, LoadBalancing::default()));
/// http.set_client(&client);
/// println!("page: http://{}/", http.local_addr());
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use = "the HTTP server stops when it is dropped, unless it has a server or a node"]
pub struct HttpServer {
    pub(crate) process: Arc<Process>,
    routes: Arc<Routes>,
    address: Address,
    url: Option<Arc<str>>,
    /// The grace period, once a shutdown was requested. The port and each running request of a service have a receiver.
    shutdown: watch::Sender<Option<Duration>>,
    /// Its sender is dropped when the port is closed.
    stopped: watch::Receiver<()>,
}

impl HttpServer {
    pub(crate) fn start(routes: Routes, port: Option<Port>) -> Self {
        prometheus::install_recorder();
        let routes = Arc::new(routes);
        let (shutdown, signal) = watch::channel(None);
        let (running, stopped) = watch::channel(());

        let address = port.as_ref().map(|port| port.listener.address());
        let url = port.as_ref().and_then(Port::url);
        let open_port = address.as_ref().map(|address| {
            tracing::info!(%address, url = url.as_ref().map(tracing::field::display), "serving HTTP");
            OpenPort::register(address, PortKind::Http)
        });

        let serve = serve(port, Arc::clone(&routes), ShutdownSignal(signal));
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = serve => drop((open_port, running)),
                never = prometheus::run_upkeep() => match never {},
            }
        });

        let address = address.unwrap_or_else(|| "0.0.0.0:0".into());
        Self {
            process: Arc::clone(&routes.process),
            routes,
            address,
            url: url.map(Arc::from),
            shutdown,
            stopped,
        }
    }

    /// Returns the paths as a tower service, which an axum application can mount under any prefix.
    ///
    /// [`HttpServerBuilder::build`](crate::HttpServerBuilder::build) starts an HTTP server that has no port of its own.
    pub fn service(&self) -> HttpService {
        HttpService::new(Arc::clone(&self.routes), self.shutdown.clone())
    }

    /// Returns the address, with the port that the system chose. Without a port, it is `0.0.0.0:0`.
    pub fn local_addr(&self) -> Address {
        self.address.clone()
    }

    /// Returns the URL of the live page on this host, such as `http://127.0.0.1:9090/`. Returns `None` without a port.
    pub fn url(&self) -> Option<&str> {
        self.url.as_deref()
    }

    /// Returns whether a client has ever requested `/readyz`, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn has_readiness_probes(&self) -> bool {
        self.process.has_readiness_probes.get().is_some()
    }

    /// Returns whether the server has tokens, TLS, or a port that other hosts can reach. Its process is then deployed.
    #[doc(hidden)]
    pub fn is_deployed(&self) -> bool {
        let access = &self.process.access;
        let is_open = self.url.is_some() && !self.address.is_loopback();
        is_open || access.has_tokens() || access.has_tls
    }

    /// Returns whether the port has TLS or tokens for calls, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn identifies_callers(&self) -> bool {
        self.process.access.identifies_callers()
    }

    /// Returns whether the monitoring token is the only way in, although the program has not turned calls off. For `rpcnet-app`.
    #[doc(hidden)]
    pub fn lacks_call_token(&self) -> bool {
        self.process.access.lacks_call_token() && !self.has_authenticated_service()
    }

    /// Returns whether the program has called [`HttpService::authenticated`], for `rpcnet-app`.
    #[doc(hidden)]
    pub fn has_authenticated_service(&self) -> bool {
        self.process.has_authenticated_service.load(Ordering::Relaxed)
    }

    /// Returns whether the port forwards any service, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn forwards_calls(&self) -> bool {
        !self.process.forwarded.services.is_empty()
    }

    /// Returns the names of the methods that the port forwards, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn forwarded_methods(&self) -> impl Iterator<Item = String> {
        let services = self.process.forwarded.services.iter();
        services
            .flat_map(|(service, schema)| schema.methods.keys().map(move |name| format!("{service}/{name}")))
    }

    /// Sets the access rules for forwarded calls, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn set_forwarding_rules(&self, rules: AccessRules) {
        self.process.forwarding_rules.get_or_init(|| rules);
    }

    /// Sets whether `/readyz` fails and forwarded calls are rejected, for the readiness checks of `rpcnet-app`.
    #[doc(hidden)]
    pub fn set_starting(&self, is_starting: bool) {
        self.process.is_starting.store(is_starting, Ordering::Relaxed);
    }

    /// Sets the client that forwards calls, and whose workers the page and the metrics show.
    ///
    /// Pass the client that your program uses, because load, latency and circuit breakers belong to its registry. Without this, a
    /// node has a separate client for all workers of its cluster, which measures only the forwarded calls.
    ///
    /// Forwarded calls have the settings and the metadata of `client`, but their own retry budget and throttle.
    pub fn set_client(&self, client: &ResilientClient) {
        *self.process.client.lock() = Some(client.with_own_budgets());
    }

    /// Makes `/readyz` fail with `reason`, for example while the process has lost its database. Outside of development, only the log
    /// and the clients that may read error texts get the reason. Repeating the same reason logs nothing.
    ///
    /// If this HTTP server has a node, or gets one later, this is the same as
    /// [`ClusterMembership::set_not_ready`](rpcnet_cluster::ClusterMembership::set_not_ready). Without a node, RPC clients do not
    /// get the report.
    pub fn set_not_ready(&self, reason: impl fmt::Display) {
        self.process.set_not_ready_reason(Some(reason.to_string()));
    }

    /// Ends the effect of [`set_not_ready`](Self::set_not_ready).
    pub fn set_ready(&self) {
        self.process.set_not_ready_reason(None);
    }

    /// Closes the port, and waits up to `grace` until the running HTTP requests have their responses. Then closes all connections.
    ///
    /// Call it after the drain of the server or node, before the process exits. A [`service`](Self::service) then rejects new
    /// requests with status 503, except for the health checks.
    pub async fn shutdown(&self, grace: Duration) {
        self.shutdown.send_replace(Some(grace));
        let _ = tokio::time::timeout(grace, self.shutdown.closed()).await;
        let _ = self.stopped.clone().changed().await;
    }
}

async fn serve(port: Option<Port>, routes: Arc<Routes>, shutdown: ShutdownSignal) {
    match port {
        Some(port) => port.serve(routes, shutdown).await,
        None => _ = shutdown.requested().await,
    }
}

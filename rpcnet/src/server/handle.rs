//! The handle of a server: reads its state, calls it from the same process, and shuts it down.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, atomic::Ordering},
    time::Duration,
};

use parking_lot::Mutex;

use super::{
    admission::ServerLoad,
    dispatcher::RequestDispatcher,
    full_limits::{FullLimit, find_full_limits},
    listen::memory_transport::LocalTransport,
    local::acceptor::not_serving,
    routing::{
        method_limits::LimitPatterns,
        router::{MethodCallers, Router},
    },
    settings::ServerSettings,
    shutdown::{DrainChannel, DrainReport, ShutdownSignal},
};
use crate::{
    base::Status,
    call::{Context, Request, Response},
    client::channel::Channel,
    descriptor::ServiceVersion,
    idempotency::KeyedCallMonitor,
    schema::{Schema, ServiceLayout},
    telemetry::errors::ErrorSample,
    transport::{Identity, IdentityPattern, Peer},
};

/// A handle that reads the load of a [`Server`](crate::Server) and shuts it down while it serves. Returned by
/// [`Server::handle`](crate::Server::handle).
///
/// Cloning is cheap. A handle does not keep the server running.
#[derive(Debug, Clone)]
pub struct ServerHandle {
    channel: Arc<DrainChannel>,
    load: ServerLoad,
    keyed_gauge: KeyedCallMonitor,
    services: Arc<Mutex<Vec<ServiceLayout>>>,
    method_callers: Arc<OnceLock<MethodCallers>>,
    limit_patterns: Arc<OnceLock<LimitPatterns>>,
}

impl ServerHandle {
    pub(super) fn new(signal: &ShutdownSignal, router: &Router, settings: &ServerSettings) -> Self {
        Self {
            channel: signal.channel(),
            load: ServerLoad(settings.admission()),
            keyed_gauge: settings.keyed_gauge.clone(),
            services: Arc::clone(&router.services),
            method_callers: Arc::clone(&router.method_callers),
            limit_patterns: Arc::clone(&settings.method_limits.patterns),
        }
    }

    /// Returns the current load of the server.
    pub fn load(&self) -> &ServerLoad {
        &self.load
    }

    /// Returns the handle that reads the records of keyed calls and the health of their store.
    pub fn keyed_gauge(&self) -> &KeyedCallMonitor {
        &self.keyed_gauge
    }

    /// Returns whether the server accepts calls: [`serve`](crate::Server::serve) runs, and no shutdown was requested.
    pub fn is_serving(&self) -> bool {
        self.channel.local_connections.get().is_some() && self.channel.grace.borrow().is_none()
    }

    /// Returns whether the server has shut down or was dropped. For `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn has_stopped(&self) -> bool {
        self.channel.report.borrow().is_some()
    }

    /// Creates the schema of the server's services. It does not change after the server has started to serve.
    pub fn schema(&self) -> Schema {
        Schema::from_layouts(&self.services.lock())
    }

    /// Returns the version of each service by its name. For the diagnosis of `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn service_versions(&self) -> BTreeMap<String, ServiceVersion> {
        let services = self.services.lock();
        services
            .iter()
            .map(|(service, methods)| (service.name.to_owned(), ServiceVersion::new(methods)))
            .collect()
    }

    /// Returns each method with the clients that may call it, or with `None` if it is open to all. Empty until the server serves.
    /// For the diagnosis of `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn method_callers(&self) -> impl Iterator<Item = (&String, &Option<Vec<IdentityPattern>>)> {
        self.method_callers.get().into_iter().flatten()
    }

    /// Returns the patterns that set the limit of a method in `RPCNET_METHOD_LIMITS`, or `None` if the server ignores that variable.
    /// For the diagnosis of `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn limit_patterns(&self, method: &str) -> Option<String> {
        self.limit_patterns.get()?.get(method).cloned()
    }

    /// Returns a channel for a gateway in this process that calls the server on behalf of another client. Returns `None` if the
    /// server does not [serve](Self::is_serving).
    ///
    /// The channel has its own connection in memory, to which all limits, layers and access rules apply. The server treats
    /// `identity` as authenticated.
    pub fn channel_for(&self, peer: Peer, identity: Option<Identity>) -> Option<Channel> {
        let server = self.channel.local_connections.get().filter(|server| !server.is_closed())?.clone();
        let transport = LocalTransport { server, peer, identity };

        // The transport ignores the address.
        self.is_serving().then(|| Channel::builder("unix:@this-process").transport(transport).connect_lazy())
    }

    /// Calls the server on behalf of another client, without a connection. For `rpcnet-http`.
    ///
    /// The layers, the access rules, the drain and the limits of the whole server apply.
    #[doc(hidden)]
    pub async fn invoke_for(
        &self,
        peer: Peer,
        identity: Option<Identity>,
        request: Request,
    ) -> Result<Response, Status> {
        let calls = self.channel.local_calls.get().ok_or_else(not_serving)?;
        let is_listening = || self.channel.local_connections.get().is_some_and(|server| !server.is_closed());

        calls.invoke(peer, identity, request, is_listening).await
    }

    /// Calls the server for its own process, also during a drain, so that its accepted calls can finish. For `rpcnet-cluster`.
    #[doc(hidden)]
    pub async fn invoke_own(
        &self,
        peer: Peer,
        identity: Option<Identity>,
        request: Request,
    ) -> Result<Response, Status> {
        let calls = self.channel.local_calls.get().ok_or_else(not_serving)?;
        calls.invoke_own(peer, identity, request).await
    }

    /// Returns whether an access rule rejects each call of `method` by this client. For `rpcnet-http`, which then reads no body.
    #[doc(hidden)]
    pub fn forbids(&self, method: &str, identity: Option<&Identity>) -> bool {
        self.channel.local_calls.get().is_some_and(|calls| calls.forbids(method, identity))
    }

    /// Returns `None` unless the server serves or drains.
    fn dispatcher(&self) -> Option<Arc<RequestDispatcher>> {
        self.channel.local_calls.get()?.dispatcher.upgrade()
    }

    /// Shuts the server down gracefully, and waits until it has stopped.
    ///
    /// 1. The server tells each client which of its calls was the last to be accepted. It accepts no further connections, except
    ///    for [retries of keyed calls](crate::ServerBuilder::replay_during_shutdown).
    /// 2. It rejects later calls with [`Reason::Draining`](crate::Reason::Draining). They have not run, so a client that knows
    ///    other servers retries them there.
    /// 3. Accepted calls, including the queued ones, may continue for `grace`. Their clients get the responses. A method that
    ///    returns an endless stream should end it when [`Context::draining`](crate::Context::draining) completes; otherwise the
    ///    shutdown takes the whole `grace`.
    /// 4. A queued call is rejected with `Draining` when the usual time of its method no longer fits into `grace`. A resumable stream
    ///    that has not moved ends with it 100 ms before the end of `grace`, which therefore lasts at least that long.
    /// 5. The remaining calls are aborted, and all connections are closed.
    ///
    /// Returns as soon as all calls have finished and all connections are closed.
    ///
    /// Only the first request to shut down counts, including the one of
    /// [`serve_with_shutdown`](crate::Server::serve_with_shutdown): later requests do not change its grace period. Dropping the
    /// future does not cancel the shutdown. If the server does not serve yet, this waits until it is dropped, or until it is
    /// served, which then ends at once.
    ///
    /// For a worker in a cluster, use `ClusterMembership::drain`. It first announces that the worker is leaving, so that clients
    /// stop sending calls before the server rejects them.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use rpcnet::Server;
    ///
    /// let server = Server::builder().register("echo", |bytes| async move { Ok(bytes) }).bind("127.0.0.1:0").await?;
    /// let handle = server.handle();
    /// let serving = tokio::spawn(server.serve());
    /// // When the process is asked to stop:
    /// let report = handle.drain(Duration::from_secs(10)).await;
    /// assert_eq!(report.calls_aborted, 0);
    /// serving.await?;
    /// # Ok(()) }
    /// ```
    pub async fn drain(&self, grace: Duration) -> DrainReport {
        self.channel.request_drain(grace);
        self.stopped().await
    }

    /// Like [`drain`](Self::drain), but answers retries of keyed calls by default. For `rpcnet-cluster`: a node keeps its gossip
    /// address during the drain, so no successor waits for the address of its server.
    #[doc(hidden)]
    pub async fn drain_worker(&self, grace: Duration) -> DrainReport {
        self.channel.is_worker.store(true, Ordering::Release);
        self.drain(grace).await
    }

    /// Returns a future that runs `cleanup` when a shutdown has finished the accepted calls, or when the server has stopped. The
    /// shutdown waits for it within its grace period. For `rpcnet-http`, which must still write the responses.
    #[doc(hidden)]
    pub fn before_stop(self, cleanup: impl Future<Output = ()>) -> impl Future<Output = ()> {
        let mut calls_finished = self.channel.calls_finished.subscribe();
        async move {
            tokio::select! {
                biased;
                _ = calls_finished.wait_for(|finished| *finished) => {}
                _ = self.stopped() => {}
            }
            cleanup.await;
        }
    }

    /// Waits until no resumable stream is open, and none can start. For `rpcnet-app`.
    #[doc(hidden)]
    pub async fn resumable_streams_ended(&self) {
        let schema = self.schema();
        let mut methods = schema.services.values().flat_map(|service| service.methods.values());

        if methods.any(|method| method.resume.is_some()) {
            let _ = self.channel.grace.subscribe().wait_for(Option::is_some).await;
            self.channel.resumable_calls.closed().await;
        }
    }

    /// Waits until the server has shut down or was dropped.
    pub async fn stopped(&self) -> DrainReport {
        let mut report = self.channel.report.subscribe();
        // This cannot fail, because this handle holds the sender.
        report
            .wait_for(Option::is_some)
            .await
            .map_or_else(|_| DrainReport::default(), |report| report.unwrap_or_default())
    }
}

/// The parts of a server's report that can contain the data of its callers. For `rpcnet-cluster`.
#[doc(hidden)]
impl ServerHandle {
    /// Returns whether the caller of the report `method` may read the texts of errors, and the names of other callers.
    pub fn may_read_error_texts(&self, method: &str, call: &Context) -> bool {
        self.dispatcher().is_some_and(|server| server.router.access_rules.may_read_error_texts(method, call))
    }

    /// Returns whether the access rules show the texts of errors in the report `method` to this client. For `rpcnet-http`.
    pub fn shows_error_texts_to(&self, method: &str, caller: &Identity) -> bool {
        self.dispatcher()
            .is_some_and(|server| server.router.access_rules.shows_error_texts_to(method, caller))
    }

    /// Returns the last errors of each method that has any.
    pub fn recent_errors(&self) -> BTreeMap<String, Vec<ErrorSample>> {
        let Some(server) = self.dispatcher() else { return BTreeMap::new() };

        let errors = server.router.errors().map(|errors| (errors.method.to_string(), errors.recent()));
        errors.filter(|(_, errors)| !errors.is_empty()).collect()
    }

    /// Returns the full limits. The search for their holders reads each connection.
    pub fn full_limits(&self, with_holders: bool) -> Vec<FullLimit> {
        let Some(server) = self.dispatcher() else { return Vec::new() };

        find_full_limits(&server.admission, &server.router, &server.connections, with_holders)
    }
}

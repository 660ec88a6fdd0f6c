//! The handle of a server, and the graceful shutdown that it requests.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{
    admission::ServerLoad,
    dispatcher::RequestDispatcher,
    local_calls::{LocalCalls, not_serving},
    local_transport::LocalTransport,
    router::{MethodCallers, Router},
};
use crate::{
    base::{Status, watch},
    call::{AttemptTerms, DrainNotice, GracePeriod, Request, Response},
    client::channel::Channel,
    idempotency::KeyedCallMonitor,
    schema::{Schema, ServiceLayout},
    transport::{AcceptedConnection, Identity, IdentityPattern, Peer},
};

/// The state that a server shares with its handles.
#[derive(Debug, Default)]
struct DrainChannel {
    /// Whether the node of a cluster has requested the shutdown.
    is_worker: AtomicBool,
    /// Passes connections from this process to the server. Set when it starts to serve.
    local_connections: OnceLock<mpsc::Sender<AcceptedConnection>>,
    /// Set before `local_connections`.
    local_calls: OnceLock<LocalCalls>,
    /// The time that accepted calls have to finish. `None` until a shutdown is requested.
    grace: watch::Sender<Option<GracePeriod>>,
    resumable_calls: watch::Sender<()>,
    /// True once a shutdown has finished the accepted calls. The shutdown then waits until all receivers are dropped.
    calls_finished: watch::Sender<bool>,
    /// The report about the shutdown, or `None` until the server has stopped.
    report: watch::Sender<Option<DrainReport>>,
}

impl DrainChannel {
    /// Requests a shutdown. Only the first request counts.
    fn request_drain(&self, grace: Duration) {
        self.grace.send_if_modified(|requested| {
            let is_first = requested.is_none();
            requested.get_or_insert(GracePeriod::from_now(grace));
            is_first
        });
    }
}

/// The server's end of the channel. If it is dropped before [`finish`](Self::finish), waiting handles get an empty report.
#[derive(Debug)]
pub(super) struct ShutdownSignal(Arc<DrainChannel>);

impl ShutdownSignal {
    pub(super) fn new() -> Self {
        Self(Arc::default())
    }

    pub(super) fn handle(
        &self,
        load: ServerLoad,
        keyed_gauge: KeyedCallMonitor,
        router: &Router,
    ) -> ServerHandle {
        ServerHandle {
            channel: Arc::clone(&self.0),
            load,
            keyed_gauge,
            services: Arc::clone(&router.services),
            method_callers: Arc::clone(&router.method_callers),
            limit_patterns: Arc::clone(&router.limit_patterns),
        }
    }

    /// Marks the server as serving. Returns the connections that its handles open.
    pub(super) fn start_serving(
        &self,
        dispatcher: &Arc<RequestDispatcher>,
    ) -> mpsc::Receiver<AcceptedConnection> {
        self.0.local_calls.get_or_init(|| LocalCalls::new(dispatcher, self.notice()));

        let (sender, receiver) = mpsc::channel(1);
        self.0.local_connections.get_or_init(|| sender);
        receiver
    }

    /// Waits until no call of [`ServerHandle::invoke_for`] is running.
    pub(super) async fn local_calls_finished(&self) {
        if let Some(calls) = self.0.local_calls.get() {
            calls.finished().await;
        }
    }

    /// Starts the futures of [`ServerHandle::before_stop`], and waits for them.
    pub(super) async fn run_before_stop(&self) {
        self.0.calls_finished.send_replace(true);
        self.0.calls_finished.closed().await;
    }

    /// Tells running calls that the shutdown starts, if no handle has requested it.
    pub(super) fn start_drain(&self, grace: Duration) {
        self.0.request_drain(grace);
    }

    pub(super) fn notice(&self) -> DrainNotice {
        DrainNotice { grace: self.0.grace.subscribe(), resumable_calls: self.0.resumable_calls.clone() }
    }

    /// Returns whether the shutdown was requested by [`ServerHandle::drain_worker`].
    pub(super) fn is_worker(&self) -> bool {
        self.0.is_worker.load(Ordering::Acquire)
    }

    /// Reports that the server has stopped.
    pub(super) fn finish(self, report: DrainReport) {
        self.0.report.send_replace(Some(report));
    }
}

impl Drop for ShutdownSignal {
    fn drop(&mut self) {
        // Tasks that the handlers have spawned can outlive a server that was dropped.
        self.0.request_drain(Duration::ZERO);
        self.0.local_calls.get().into_iter().for_each(LocalCalls::stop);
        self.0.report.send_if_modified(|report| {
            let is_missing = report.is_none();
            report.get_or_insert_default();
            is_missing
        });
    }
}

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
    limit_patterns: Arc<OnceLock<BTreeMap<String, String>>>,
}

/// The result of a graceful shutdown.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use rpcnet::Server;
///
/// let server = Server::builder().bind("127.0.0.1:0").await?;
/// let handle = server.handle();
/// let serving = tokio::spawn(server.serve());
/// let report = handle.drain(Duration::from_secs(5)).await;
/// assert_eq!(report.calls_aborted, 0, "all calls have finished");
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DrainReport {
    /// The number of calls that were still running or sending a stream at the end of the grace period.
    ///
    /// They were aborted. Their clients get [`Reason::ConnectionLost`](crate::Reason::ConnectionLost) and cannot tell whether
    /// the call ran.
    pub calls_aborted: usize,
}

impl ServerHandle {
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

    /// Creates the schema of the server's services. It does not change after the server has started to serve.
    pub fn schema(&self) -> Schema {
        Schema::from_layouts(&self.services.lock())
    }

    /// Returns each method with the clients that may call it, or with `None` if it has no access rule. Empty until the server serves.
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
        terms: AttemptTerms,
    ) -> Result<Response, Status> {
        let calls = self.channel.local_calls.get().ok_or_else(not_serving)?;
        let is_listening = || self.channel.local_connections.get().is_some_and(|server| !server.is_closed());

        calls.invoke(peer, identity, request, terms, is_listening).await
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
    pub(super) fn dispatcher(&self) -> Option<Arc<RequestDispatcher>> {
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

//! The graceful shutdown of a server: the state in which its handles request it, and its report.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::sync::mpsc;

use super::{dispatcher::RequestDispatcher, local::acceptor::LocalCalls};
use crate::{
    base::watch,
    call::{DrainNotice, GracePeriod},
    transport::AcceptedConnection,
};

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

/// The state that a server shares with its handles.
#[derive(Debug, Default)]
pub(super) struct DrainChannel {
    /// Whether the node of a cluster has requested the shutdown.
    pub(super) is_worker: AtomicBool,
    /// Passes connections from this process to the server. Set when it starts to serve.
    pub(super) local_connections: OnceLock<mpsc::Sender<AcceptedConnection>>,
    /// Set before `local_connections`.
    pub(super) local_calls: OnceLock<LocalCalls>,
    /// The time that accepted calls have to finish. `None` until a shutdown is requested.
    pub(super) grace: watch::Sender<Option<GracePeriod>>,
    pub(super) resumable_calls: watch::Sender<()>,
    /// True once a shutdown has finished the accepted calls. The shutdown then waits until all receivers are dropped.
    pub(super) calls_finished: watch::Sender<bool>,
    /// The report about the shutdown, or `None` until the server has stopped.
    pub(super) report: watch::Sender<Option<DrainReport>>,
}

impl DrainChannel {
    /// Requests a shutdown. Only the first request counts.
    pub(super) fn request_drain(&self, grace: Duration) {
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

    pub(super) fn channel(&self) -> Arc<DrainChannel> {
        Arc::clone(&self.0)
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

    /// Waits until no call of `ServerHandle::invoke_for` is running.
    pub(super) async fn local_calls_finished(&self) {
        if let Some(calls) = self.0.local_calls.get() {
            calls.finished().await;
        }
    }

    /// Starts the futures of `ServerHandle::before_stop`, and waits for them.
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

    /// Returns whether the shutdown was requested by `ServerHandle::drain_worker`.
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

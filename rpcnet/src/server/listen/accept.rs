//! The accept loop of a server, and its graceful shutdown.
//!
//! A full server closes an idle connection instead of rejecting a new one. It sends GOAWAY first, so that a
//! call that the client sends at this moment is known not to have run.
//!
//! A draining worker whose records no other server has still accepts connections, but only for keyed calls:
//! their retries can get the result nowhere else.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    io::{self, ErrorKind},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use tokio::{
    sync::mpsc,
    task::{Id, JoinError, JoinSet},
    time::{Instant, sleep},
};

use super::{
    connection::ConnectionHandle,
    connection_table::{ConnectionTable, Room},
};
use crate::{
    base::{log_limit::warning_due, open_files, task},
    server::{
        dispatcher::RequestDispatcher,
        local::own_port::OwnPort,
        routing::router::Router,
        settings::ServerSettings,
        shutdown::{DrainReport, ShutdownSignal},
    },
    transport::{ACCEPT_RETRY_DELAY, AcceptedConnection, Identity, Listener, Peer},
};

/// A draining server closes its idle connections when none has ended for this time. Until then, the clients can learn of the
/// shutdown and close the connections themselves.
const IDLE_CLOSE_DELAY: Duration = Duration::from_millis(500);

/// The maximum number of connections that are being closed to make room for others, in addition to `connections_max`.
const RETIRING_CONNECTIONS_MAX: usize = 1024;

/// The number of idle connections that are closed each time a port finds no file. It covers the connections that arrive until the next try.
const CLOSED_PER_SHORTAGE: usize = 32;

/// The time between two searches for errors that have ended, whose last counts are not yet in the log.
const LAST_COUNTS_INTERVAL: Duration = Duration::from_secs(60);

/// The accept loop and the connections that it has accepted.
pub(crate) struct AcceptLoop {
    /// `None` after the server has stopped listening.
    listener: Option<Box<dyn Listener>>,
    /// The connections from this process. `None` while the server does not listen.
    local_connections: Option<mpsc::Receiver<AcceptedConnection>>,
    dispatcher: Arc<RequestDispatcher>,
    shutdown_timeout: Duration,
    replay_during_shutdown: Option<bool>,
    tasks: JoinSet<()>,
    connections: BTreeMap<Id, ConnectionHandle>,
    /// The connections that count towards the limits: all except those that are being closed to make room for others.
    table: ConnectionTable<Id>,
}

impl AcceptLoop {
    pub(crate) fn new(listener: Box<dyn Listener>, router: Router, settings: ServerSettings) -> Self {
        let ServerSettings { connections_max, shutdown_timeout, replay_during_shutdown, .. } = settings;
        let table = ConnectionTable::new(connections_max).with_total(settings.total_connections_max());
        let dispatcher = RequestDispatcher::new(router, settings, Instant::now().into_std());
        let (tasks, connections) = (JoinSet::new(), BTreeMap::new());
        Self {
            listener: Some(listener),
            local_connections: None,
            dispatcher,
            shutdown_timeout,
            replay_during_shutdown,
            tasks,
            connections,
            table,
        }
    }

    pub(crate) fn own_port(&self) -> OwnPort {
        OwnPort::new(&self.dispatcher)
    }

    /// Accepts connections from the end of `opened` until `shutdown` completes or a handle requests a drain. Then drains the server.
    pub(crate) async fn run(
        mut self,
        signal: ShutdownSignal,
        opened: impl Future<Output = ()>,
        shutdown: impl Future<Output = ()>,
    ) {
        let (mut shutdown, mut drain_requested) =
            (std::pin::pin!(shutdown), std::pin::pin!(signal.notice().draining()));
        let mut monitor_store = std::pin::pin!(self.dispatcher.monitor_store());
        let mut runner = Box::pin(self.dispatcher.continue_requests(Some(signal.notice())));
        tokio::select! {
            biased;
            () = opened => {}
            never = &mut monitor_store => match never {},
            never = &mut runner => match never {},
        }

        self.dispatcher.keyed.handle_port_opened();
        self.local_connections = Some(signal.start_serving(&self.dispatcher));
        let mut shortage = std::pin::pin!(open_files::shortage());
        let mut last_counts = std::pin::pin!(sleep(LAST_COUNTS_INTERVAL));
        loop {
            tokio::select! {
                // A fixed order keeps simulations reproducible: the same seed always gives the same run.
                biased;
                () = &mut shutdown => break,
                _ = &mut drain_requested => break,
                never = &mut monitor_store => match never {},
                never = &mut runner => match never {},
                () = &mut shortage => {
                    shortage.set(open_files::shortage());
                    self.free_files();
                }
                () = &mut last_counts => {
                    last_counts.set(sleep(LAST_COUNTS_INTERVAL));
                    self.dispatcher.router.log_last_counts(false);
                }
                _ = self.handle_next_event(&signal) => {}
            }
        }

        // Its runs continue as detached calls, for which the drain waits.
        drop(runner);
        signal.start_drain(self.shutdown_timeout);
        let grace = signal.notice().draining().await.length;
        let dispatcher = Arc::clone(&self.dispatcher);
        let report = self.drain(grace, &signal).await;

        dispatcher.router.log_last_counts(true);
        signal.finish(report);
    }

    /// Accepts a connection, or removes one that has ended and returns its id. Cancel safe.
    async fn handle_next_event(&mut self, signal: &ShutdownSignal) -> Option<Id> {
        let Self { listener, local_connections, tasks, .. } = self;
        let local = async { local_connections.as_mut()?.recv().await };
        let remote =
            poll_fn(|cx| listener.as_mut().map_or(Poll::Pending, |listener| listener.poll_accept(cx)));

        let accepted = tokio::select! {
            biased;
            Some(finished) = tasks.join_next_with_id() => return Some(self.remove_finished(finished)),
            Some(accepted) = local => Ok(accepted),
            accepted = remote => accepted,
        };
        self.handle_accepted(accepted, signal).await;
        None
    }

    fn stop_listening(&mut self) {
        self.listener = None;
        self.local_connections = None;
    }

    /// Starts to serve a connection. An error never ends the accept loop, because it concerns one connection or is
    /// temporary.
    async fn handle_accepted(&mut self, accepted: io::Result<AcceptedConnection>, signal: &ShutdownSignal) {
        match accepted {
            Ok(accepted) => {
                let peer = accepted.peer;
                if !self.make_room(peer) {
                    return;
                }
                let identity = accepted.identity.as_ref().map(Identity::as_str);
                tracing::debug!(%peer, identity, "connection accepted");
                let (handle, connection) =
                    ConnectionHandle::start(accepted, Arc::clone(&self.dispatcher), signal.notice());
                let id = task::spawn_in(&mut self.tasks, connection).id();
                self.connections.insert(id, handle);
                self.table.insert(id, peer, Instant::now().into_std());
            }
            // The client has closed the connection before it was accepted.
            Err(error)
                if matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset) =>
            {
                tracing::debug!(%error, "connection closed before it was accepted");
            }
            Err(error) => {
                if let Some(suppressed) = warning_due("failed accept", &error.to_string()) {
                    tracing::warn!(%error, suppressed, "cannot accept a connection");
                }
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                // After the pause, because the report cancels this future.
                open_files::handle_accept_error(&error);
            }
        }
    }

    /// Returns whether a connection from `peer` can be accepted. If necessary, closes the one that has been idle longest.
    fn make_room(&mut self, peer: Peer) -> bool {
        let connections = &self.connections;
        let idle_since = |id| connections.get(&id).and_then(ConnectionHandle::idle_since);
        let limit = match self.table.find_room(peer, Instant::now().into_std(), idle_since) {
            Room::Free => return true,
            Room::AfterClosing(id)
                if connections.len() - self.table.len() < RETIRING_CONNECTIONS_MAX
                    && connections.get(&id).is_some_and(|handle| handle.retire(IDLE_CLOSE_DELAY)) =>
            {
                if let Some(suppressed) = warning_due("retired connection", "") {
                    tracing::info!(%peer, suppressed, "closing the longest idle connection: `connections_max` was reached");
                }
                self.table.remove(id);
                return true;
            }
            Room::AfterClosing(_) => self.table.len(),
            Room::Full { limit } => limit,
        };
        if let Some(suppressed) = peer.line_due("rejected connection", "") {
            tracing::warn!(%peer, limit, suppressed, "connection rejected: too many busy connections (limit: `connections_max`)");
        }
        false
    }

    fn free_files(&mut self) {
        let Self { connections, table, .. } = self;
        let idle_since = |id| connections.get(&id).and_then(ConnectionHandle::idle_since);

        for _ in 0..CLOSED_PER_SHORTAGE {
            let Some(id) = table.longest_idle(None, Instant::now().into_std(), idle_since) else { return };
            // A new connection would lose its first call.
            if idle_since(id).is_none_or(|since| Instant::from_std(since).elapsed() < IDLE_CLOSE_DELAY) {
                return;
            }
            if connections.get(&id).is_some_and(|handle| handle.retire(IDLE_CLOSE_DELAY)) {
                table.remove(id);
            }
        }
    }

    fn remove_finished(&mut self, finished: Result<(Id, ()), JoinError>) -> Id {
        let id = match finished {
            Ok((id, ())) => id,
            Err(error) => {
                tracing::error!(%error, "connection task failed");
                error.id()
            }
        };
        self.connections.remove(&id);
        self.table.remove(id);
        id
    }

    /// Stops accepting calls, and waits up to `grace` for the accepted ones to finish. Aborts the calls that are left.
    async fn drain(mut self, grace: Duration, signal: &ShutdownSignal) -> DrainReport {
        let admission = Arc::clone(&self.dispatcher.admission);
        tracing::debug!(
            connections = self.tasks.len(),
            calls = admission.in_flight(),
            ?grace,
            "drain started"
        );

        // The address is released as early as possible, because another server may wait for it.
        let replays = self.replay_during_shutdown.unwrap_or_else(|| signal.is_worker());
        if !(replays && self.dispatcher.keyed.has_exclusive_records()) {
            self.stop_listening();
        }
        self.connections.values().for_each(ConnectionHandle::drain);

        let finish = async {
            self.finish_connections(signal).await;
            self.accept_until(signal.local_calls_finished(), signal).await;
            // These calls continue without their connection. Their clients may connect again to get the result.
            let dispatcher = Arc::clone(&self.dispatcher);
            self.accept_until(dispatcher.detached.join(), signal).await;

            self.stop_listening();
            self.close_replay_connections().await;
            signal.local_calls_finished().await;
            // A retry may have started a look-up in the store.
            self.dispatcher.detached.join_all().await;
            signal.run_before_stop().await;
        };
        if tokio::time::timeout(grace, finish).await.is_ok() {
            tracing::debug!("drain finished");
            return DrainReport::default();
        }
        let connections = self.tasks.len();
        let calls_aborted = admission.in_flight() + self.dispatcher.router.open_streams();
        if calls_aborted > 0 {
            tracing::warn!(
                connections,
                calls_aborted,
                ?grace,
                "drain timed out: aborting the remaining calls"
            );
        }
        self.stop_listening();
        self.connections.values().for_each(ConnectionHandle::close);
        self.join_connections().await;
        DrainReport { calls_aborted }
    }

    /// Waits until the current connections have ended. Connections that are accepted in the meantime only get recorded results, and
    /// are not waited for.
    async fn finish_connections(&mut self, signal: &ShutdownSignal) {
        let mut remaining: BTreeSet<Id> = self.connections.keys().copied().collect();
        let mut close_idle_at = Instant::now() + IDLE_CLOSE_DELAY;

        while !remaining.is_empty() {
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(close_idle_at) => {
                    let calls = self.dispatcher.admission.in_flight();
                    tracing::debug!(connections = remaining.len(), calls, "drain in progress");
                    remaining.iter().filter_map(|id| self.connections.get(id)).for_each(ConnectionHandle::close_if_idle);
                }
                ended = self.handle_next_event(signal) => {
                    if !ended.is_some_and(|id| remaining.remove(&id)) {
                        continue;
                    }
                }
            }
            close_idle_at = Instant::now() + IDLE_CLOSE_DELAY;
        }
    }

    /// Accepts connections and removes those that have ended, until `finished` completes.
    async fn accept_until(&mut self, finished: impl Future<Output = ()>, signal: &ShutdownSignal) {
        let mut finished = std::pin::pin!(finished);

        loop {
            tokio::select! {
                biased;
                () = &mut finished => return,
                _ = self.handle_next_event(signal) => {}
            }
        }
    }

    /// Closes the connections that were accepted during the shutdown. The requests that their calls wait for have ended, so their
    /// clients need only one round trip to read the responses and close them.
    async fn close_replay_connections(&mut self) {
        self.connections.values().for_each(ConnectionHandle::drain);
        let _ = tokio::time::timeout(IDLE_CLOSE_DELAY, self.join_connections()).await;

        self.connections.values().for_each(ConnectionHandle::close);
        self.join_connections().await;
    }

    async fn join_connections(&mut self) {
        while let Some(finished) = self.tasks.join_next_with_id().await {
            self.remove_finished(finished);
        }
    }
}

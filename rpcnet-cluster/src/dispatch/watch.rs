//! Watches the connection of a running attempt, to tell a silent worker from a busy one.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use rpcnet::workspace::ConnectionProbe;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::endpoint::Endpoint;

/// The connection of an attempt, and the last ping on it.
#[derive(Debug)]
pub(super) struct ConnectionWatch {
    connection: WatchedConnection,
    /// The number of the ping, and when it was sent.
    ping: Option<(u64, Instant)>,
    /// The same for the [reserve](Self::of_reserve), so that a cancellation does not wait for a silent worker again.
    reserve_ping: Option<(u64, Instant)>,
}

#[derive(Debug)]
enum WatchedConnection {
    Open(ConnectionProbe),
    /// The attempt sets the connection when it has connected.
    Opening(Arc<OnceLock<ConnectionProbe>>),
}

/// The state of the connection when an attempt starts.
#[derive(Debug)]
pub(crate) enum ConnectionStart {
    Open { process_id: Uuid },
    Closed { watched: Arc<OnceLock<ConnectionProbe>> },
}

impl ConnectionStart {
    /// Passes the new connection to the watch of the attempt. Returns the id of its server process.
    pub(super) fn handle_connected(&self, endpoint: &Endpoint) -> Option<Uuid> {
        let connection = endpoint.connection()?;
        let process_id = connection.process_id();

        if let Self::Closed { watched } = self {
            watched.get_or_init(|| connection);
        }
        Some(process_id)
    }
}

impl ConnectionWatch {
    /// Watches the connection that the next call to this worker uses.
    #[inline]
    pub(super) fn new(endpoint: &Endpoint) -> Self {
        let connection = endpoint
            .connection()
            .map_or_else(|| WatchedConnection::Opening(Arc::default()), WatchedConnection::Open);
        Self { connection, ping: None, reserve_ping: None }
    }

    #[inline]
    pub(super) fn start(&self) -> ConnectionStart {
        match &self.connection {
            WatchedConnection::Open(connection) => {
                ConnectionStart::Open { process_id: connection.process_id() }
            }
            WatchedConnection::Opening(watched) => ConnectionStart::Closed { watched: Arc::clone(watched) },
        }
    }

    /// Sends a ping, unless the worker has been silent since the last one.
    pub(super) fn ping(&mut self, now: Instant) {
        if self.silent_since().is_none() {
            self.ping = self.connection().map(|connection| (connection.ping(), now));
        }
        if let Some(reserve) = self.of_reserve().filter(|reserve| reserve.silent_since().is_none()) {
            self.reserve_ping = reserve.connection().map(|connection| (connection.ping(), now));
        }
    }

    /// Returns when the last ping was sent, if the worker has been silent since then.
    pub(super) fn silent_since(&self) -> Option<Instant> {
        let (number, sent_at) = self.ping?;
        let connection = self.connection()?;
        (connection.awaits_pong(number) && !connection.has_received_since(sent_at)).then_some(sent_at)
    }

    /// Returns a watch of the further connection that the attempt uses if other callers have filled this one.
    pub(super) fn of_reserve(&self) -> Option<Self> {
        let connection = WatchedConnection::Open(self.connection()?.reserve()?);
        Some(Self { connection, ping: self.reserve_ping, reserve_ping: None })
    }

    /// Keeps the connection to a draining worker open for the confirmation. Call it before the attempt is cancelled.
    pub(super) fn prepare_cancellation(&self) {
        if let Some(connection) = self.connection() {
            connection.keep_open();
        }
    }

    /// Waits until the worker has handled the cancellation of the attempt, whose future must have been dropped. Gives up at
    /// `deadline`, and when the worker has been silent for `ping_timeout`.
    pub(super) async fn confirm_cancellation(&self, ping_timeout: Duration, deadline: Instant) {
        let mut since = self.silent_since().unwrap_or_else(Instant::now);
        let Some(connection) = self.connection() else { return };
        let ping = connection.ping();

        while timeout_at((since + ping_timeout).min(deadline), connection.pong(ping)).await.is_err()
            && connection.has_received_since(since)
            && Instant::now() < deadline
        {
            since = Instant::now();
        }
    }

    /// Returns whether the process that got the attempt accepts a connection until `deadline`.
    pub(super) async fn is_reachable(&self, endpoint: &Arc<Endpoint>, deadline: Instant) -> bool {
        let process_id = self.connection().map(ConnectionProbe::process_id);
        endpoint.ready(deadline).await.is_ok()
            && process_id.is_none_or(|id| endpoint.connected_process() == Some(id))
    }

    fn connection(&self) -> Option<&ConnectionProbe> {
        match &self.connection {
            WatchedConnection::Open(connection) => Some(connection),
            WatchedConnection::Opening(watched) => watched.get(),
        }
    }
}

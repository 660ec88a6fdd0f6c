//! Watches the connection of a running attempt, to tell a silent worker from a busy one.

use rpcnet::private::ConnectionProbe;
use tokio::time::Instant;
use uuid::Uuid;

use crate::endpoint::Endpoint;

/// The connection of an attempt, and the last ping on it.
#[derive(Debug)]
pub(super) struct ConnectionWatch {
    /// `None` if the attempt had to connect, until the first ping.
    connection: Option<ConnectionProbe>,
    /// The number of the ping, and when it was sent.
    ping: Option<(u64, Instant)>,
}

impl ConnectionWatch {
    /// Watches the connection that the next call to this worker uses.
    #[inline]
    pub(super) fn new(endpoint: &Endpoint) -> Self {
        Self { connection: endpoint.connection(), ping: None }
    }

    pub(super) fn process_id(&self) -> Option<Uuid> {
        self.connection.as_ref().map(ConnectionProbe::process_id)
    }

    /// Sends a ping, unless the last one is unanswered.
    pub(super) fn ping(&mut self, now: Instant, endpoint: &Endpoint) {
        if self.silent_since().is_none() {
            self.ping = self.connection(endpoint).map(|connection| (connection.ping(), now));
        }
    }

    /// Returns when the last ping was sent, if it is unanswered.
    pub(super) fn silent_since(&self) -> Option<Instant> {
        let (number, sent_at) = self.ping?;
        self.connection.as_ref()?.awaits_pong(number).then_some(sent_at)
    }

    fn connection(&mut self, endpoint: &Endpoint) -> Option<&ConnectionProbe> {
        self.connection = self.connection.take().or_else(|| endpoint.connection());
        self.connection.as_ref()
    }
}

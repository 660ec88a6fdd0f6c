//! Watches the connection of a running attempt, to tell a silent worker from a busy one.

use std::{sync::Arc, time::Duration};

use rpcnet::private::ConnectionProbe;
use tokio::time::{Instant, timeout_at};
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

    /// Waits until the worker has handled the cancellation of the attempt, whose future must have been dropped. Gives up at
    /// `deadline`, and when a ping has been unanswered for `ping_timeout`.
    pub(super) async fn confirm_cancellation(
        &mut self,
        endpoint: &Endpoint,
        ping_timeout: Duration,
        deadline: Instant,
    ) {
        let give_up_at = self.silent_since().unwrap_or_else(Instant::now) + ping_timeout;
        if let Some(connection) = self.connection(endpoint) {
            let _ = timeout_at(give_up_at.min(deadline), connection.pong(connection.ping())).await;
        }
    }

    /// Returns whether the process that got the attempt accepts a connection until `deadline`.
    pub(super) async fn is_reachable(&self, endpoint: &Arc<Endpoint>, deadline: Instant) -> bool {
        endpoint.ready(deadline).await.is_ok()
            && self.process_id().is_none_or(|id| endpoint.connected_process() == Some(id))
    }

    fn connection(&mut self, endpoint: &Endpoint) -> Option<&ConnectionProbe> {
        self.connection = self.connection.take().or_else(|| endpoint.connection());
        self.connection.as_ref()
    }
}

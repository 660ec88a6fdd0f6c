//! Pings on the connection of a running call, for `rpcnet-cluster`.

use std::{
    future::poll_fn,
    sync::{Arc, OnceLock},
    task::Poll,
};

use tokio::time::Instant;
use uuid::Uuid;

use super::connection::ClientConnection;
use crate::driver::streams::ConnectionRef;

/// One connection of a channel, even after the channel has replaced it.
#[derive(Debug)]
pub struct ConnectionProbe {
    connection: Arc<ClientConnection>,
    hold: OnceLock<Arc<()>>,
}

impl ConnectionProbe {
    pub(super) fn new(connection: Arc<ClientConnection>) -> Self {
        Self { connection, hold: OnceLock::new() }
    }

    /// Keeps the connection open until the probe is dropped, even if the server is draining and the last call has ended.
    pub fn keep_open(&self) {
        self.hold.get_or_init(|| Arc::clone(&self.connection.holds));
    }

    /// Returns the connection that has taken calls for which this one had no room.
    pub fn reserve(&self) -> Option<Self> {
        self.connection.reserve.lock().upgrade().map(Self::new)
    }

    /// Returns the id of the server process, also after the connection was closed.
    pub fn process_id(&self) -> Uuid {
        self.connection.server_ids().process
    }

    pub(super) fn is_server_draining(&self) -> bool {
        self.connection.shared().lock().role_state.is_peer_draining
    }

    /// Sends a ping, and returns its number. Other calls keep using the connection.
    ///
    /// The server handles frames in order, so its reply shows that it has handled each earlier cancellation.
    pub fn ping(&self) -> u64 {
        self.connection.shared().update(|state| state.connection.send_numbered_ping())
    }

    /// Returns whether the server can still reply to this ping, and has not done so.
    pub fn awaits_pong(&self, ping: u64) -> bool {
        self.connection.shared().lock().connection.awaits_pong(ping)
    }

    /// Returns whether any bytes have arrived after this time. A server holds its pong back while many responses wait.
    pub fn has_received_since(&self, since: Instant) -> bool {
        self.connection.shared().lock().connection.has_received_since(since.into_std())
    }

    /// Makes new calls use another connection until the server replies, unless it has sent anything after `since`.
    pub(super) fn avoid_if_silent_since(&self, since: Instant) {
        self.connection.ping_if_silent_since(since);
    }

    /// Waits until the server has replied to this ping, or the connection has closed.
    pub async fn pong(&self, ping: u64) {
        poll_fn(|cx| {
            let mut state = self.connection.shared().lock();
            if !state.connection.awaits_pong(ping) {
                return Poll::Ready(());
            }

            let wakers = &mut state.role_state.pong_wakers;
            if !wakers.iter().any(|waker| waker.will_wake(cx.waker())) {
                wakers.push(cx.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }
}

impl Drop for ConnectionProbe {
    fn drop(&mut self) {
        if self.hold.take().is_some() {
            self.connection.shared().wake_driver();
        }
    }
}

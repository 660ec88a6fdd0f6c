//! A connection of the port and its running requests.
//!
//! `activity` decides when a connection ends, from the progress that `watched` reports. `capacity` decides when a request waits.

mod activity;
mod capacity;
mod watched;

use std::sync::{
    Arc, OnceLock, Weak,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use parking_lot::Mutex;
use rpcnet::{Executed, Identity, Reason, Server, Status, transport::Peer};
use tokio::{
    sync::{Notify, watch},
    time::{Duration, Instant, timeout},
};

use self::{activity::Activity, capacity::Turn};
pub(crate) use self::{
    capacity::Capacity,
    watched::{WatchedBody, WatchedStream},
};
use crate::access::Origin;

/// The interval at which a connection checks its timeouts. Requests then need no timers of their own.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone)]
pub(crate) struct ShutdownSignal(pub(crate) watch::Receiver<Option<Duration>>);

impl ShutdownSignal {
    /// Waits until a shutdown is requested or all handles are dropped. Returns the grace period.
    pub(crate) async fn requested(mut self) -> Duration {
        let grace = self.0.wait_for(Option::is_some).await.ok().and_then(|grace| *grace);
        grace.unwrap_or(Server::SHUTDOWN_TIMEOUT_DEFAULT)
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Returns the error for a request that the shutdown prevents or ends.
    pub(crate) fn rejection() -> Status {
        Status::new(Reason::Draining, Executed::No, "the HTTP server is shutting down; retry on another node")
    }
}

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) peer: Peer,
    /// The identity in the client's certificate.
    pub(crate) identity: OnceLock<Identity>,
    pub(crate) shutdown: ShutdownSignal,
    pub(crate) capacity: Arc<Capacity>,
    activity: Mutex<Activity>,
    /// The permit that the running requests share. It is locked while one of them waits for it.
    turn: tokio::sync::Mutex<Weak<Turn>>,
    is_evicted: AtomicBool,
    wake: Notify,
}

impl Connection {
    pub(crate) fn new(peer: Peer, capacity: Arc<Capacity>, shutdown: ShutdownSignal) -> Self {
        Self {
            peer,
            identity: OnceLock::new(),
            shutdown,
            activity: Mutex::new(Activity::new(capacity.limits, Instant::now())),
            capacity,
            turn: tokio::sync::Mutex::default(),
            is_evicted: AtomicBool::new(false),
            wake: Notify::new(),
        }
    }

    /// Returns since when the connection can be closed to make room for another one.
    pub(crate) fn evictable_since(&self, now: Instant) -> Option<Instant> {
        self.activity.lock().evictable_since(now).filter(|_| !self.is_evicted.load(Relaxed))
    }

    /// Closes the connection, unless its task finds that a request has arrived meanwhile.
    pub(crate) fn evict(&self) {
        self.is_evicted.store(true, Relaxed);
        self.wake.notify_one();
    }

    /// Closes the connection after its running requests.
    pub(crate) fn close(&self) {
        self.activity.lock().close(Instant::now());
        self.wake.notify_one();
    }

    /// Waits until the connection must accept no further requests. The caller must read from the socket before each poll.
    pub(crate) async fn closing(&self) {
        loop {
            let _ = timeout(CHECK_INTERVAL, self.wake.notified()).await;
            let is_evicted = self.is_evicted.swap(false, Relaxed);

            // Lets the runtime poll the socket, so that bytes that have already arrived are seen.
            tokio::task::yield_now().await;

            let now = Instant::now();
            let mut activity = self.activity.lock();
            let eviction = activity.evictable_since(now).filter(|_| is_evicted);
            let eviction = eviction.map(|_| "the port is full (limit: `HttpServerBuilder::connections_max`)");

            if let Some(reason) = eviction.or_else(|| activity.close_reason(now)) {
                tracing::debug!(peer = %self.peer, reason, "closing an HTTP connection");
                return activity.close(now);
            }
        }
    }

    /// Waits until a closing connection has nothing left to wait for.
    pub(crate) async fn expired(&self) {
        while !self.activity.lock().has_expired(Instant::now()) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

/// A request and its response. It is dropped when the last byte of the response is written.
#[derive(Debug)]
pub(crate) struct Exchange {
    pub(crate) connection: Arc<Connection>,
    pub(crate) arrived_at: Instant,
    id: u64,
    turn: OnceLock<Arc<Turn>>,
}

impl Exchange {
    pub(crate) fn start(connection: Arc<Connection>) -> Arc<Self> {
        let arrived_at = Instant::now();
        let id = connection.activity.lock().handle_request(arrived_at);
        Arc::new(Self { connection, arrived_at, id, turn: OnceLock::new() })
    }

    /// Records that the client is accepted. The connection is then not evicted during this request.
    pub(crate) fn accept(&self) {
        self.connection.activity.lock().handle_accepted(self.id);
    }

    /// Waits until the connection counts towards `connections_max`.
    pub(crate) async fn wait_for_turn(&self, client: Origin) -> Result<(), Status> {
        let mut shared = self.connection.turn.lock().await;
        let turn = match shared.upgrade() {
            Some(turn) => turn,
            None => Arc::new(self.connection.capacity.wait_for_turn(client).await?),
        };

        *shared = Arc::downgrade(&turn);
        self.turn.get_or_init(|| turn);
        Ok(())
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.connection.activity.lock().handle_request_end(self.id, Instant::now());
    }
}

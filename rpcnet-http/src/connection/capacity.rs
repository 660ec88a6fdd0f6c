//! Lets the requests of further connections wait for their turn, and rejects them during a lasting overload.
//!
//! While the port is full, new connections wait in the backlog of the operating system, and so do health checks. This is right for
//! a burst, which the port works off in a few rounds of `connections_max` requests. If a round takes longer than `queue_timeout`, or
//! the rounds do not end, requests are rejected without waiting. That empties the backlog.

use std::{pin::pin, sync::Arc};

use parking_lot::Mutex;
use rpcnet::{Executed, Reason, Status};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};

use crate::{
    access::Origin,
    limits::{HttpLimits, OVERLOAD_PAUSE},
    reserve::{Holding, Reserve},
};

/// The multiple of `queue_timeout` for which a port can be full. With the defaults, it is less than three liveness probes take.
const FULL_TIMEOUTS_MAX: u32 = 4;

/// The state that all connections of a port share.
#[derive(Debug)]
pub(crate) struct Capacity {
    pub(crate) limits: HttpLimits,
    /// One permit per connection that runs requests.
    turns: Arc<Semaphore>,
    reserve: Arc<Reserve>,
    load: Mutex<Load>,
}

/// Lets a connection run requests.
#[derive(Debug)]
pub(super) struct Turn {
    /// `None` in the reserve.
    _permit: Option<OwnedSemaphorePermit>,
    _holding: Holding,
}

#[derive(Debug, Default)]
struct Load {
    backlog: Option<Backlog>,
    rejected_at: Option<Instant>,
}

/// A period in which connections may be waiting in the backlog.
#[derive(Debug)]
struct Backlog {
    started_at: Instant,
    round_started_at: Instant,
    round_turns: usize,
}

impl Capacity {
    pub(crate) fn new(limits: HttpLimits) -> Self {
        Self {
            limits,
            turns: Arc::new(Semaphore::new(limits.connections_max)),
            reserve: Arc::new(Reserve::new(limits.reserved_connections())),
            load: Mutex::default(),
        }
    }

    /// Only the used part of the reserve counts. The waiting requests of a single client would otherwise take its files.
    pub(crate) fn open_connections_max(&self) -> usize {
        self.limits.open_connections_max() + (self.limits.reserved_connections() - self.reserve.free())
    }

    /// Records that the listener has no room for another connection.
    pub(crate) fn set_full(&self) {
        let now = Instant::now();
        self.load.lock().backlog.get_or_insert(Backlog {
            started_at: now,
            round_started_at: now,
            round_turns: 0,
        });
    }

    /// Records that the listener has room, and that the backlog is empty.
    pub(crate) fn clear_full(&self) {
        self.load.lock().backlog = None;
    }

    pub(crate) fn is_full(&self) -> bool {
        self.load.lock().backlog.is_some()
    }

    pub(super) async fn wait_for_turn(&self, client: Origin) -> Result<Turn, Status> {
        let mut holding = self.reserve.holding(client);
        let permit = match Arc::clone(&self.turns).try_acquire_owned() {
            Ok(permit) => Some(permit),
            Err(_) => Box::pin(self.take_reserve_or_queue(&mut holding)).await?,
        };

        if permit.is_some() {
            holding.resize(1);
            self.count_turn();
        }
        Ok(Turn { _permit: permit, _holding: holding })
    }

    async fn take_reserve_or_queue(
        &self,
        holding: &mut Holding,
    ) -> Result<Option<OwnedSemaphorePermit>, Status> {
        tokio::select! {
            biased;
            () = holding.take(0, 1) => Ok(None),
            permit = self.queue() => permit.map(Some),
        }
    }

    fn count_turn(&self) {
        if let Some(backlog) = &mut self.load.lock().backlog {
            backlog.round_turns = (backlog.round_turns + 1) % self.limits.connections_max;
            if backlog.round_turns == 0 {
                backlog.round_started_at = Instant::now();
            }
        }
    }

    async fn queue(&self) -> Result<OwnedSemaphorePermit, Status> {
        let arrived_at = Instant::now();
        let is_overloaded = self.load.lock().rejected_at.is_some_and(|at| arrived_at < at + OVERLOAD_PAUSE);

        // A new round moves the deadline.
        let mut acquire = pin!(Arc::clone(&self.turns).acquire_owned());
        while !is_overloaded && Instant::now() < self.deadline(arrived_at) {
            if let Ok(Ok(turn)) = timeout_at(self.deadline(arrived_at), &mut acquire).await {
                return Ok(turn);
            }
        }

        self.load.lock().rejected_at = Some(Instant::now());
        let HttpLimits { connections_max, queue_timeout, .. } = self.limits;
        let message = format!(
            "request rejected: {connections_max} HTTP connections are running requests, and further ones have waited for \
             {queue_timeout:?} (limits: `HttpServerBuilder::connections_max`, `queue_timeout`); retry later"
        );
        Err(Status::new(Reason::Overloaded, Executed::No, message).with_retry_after(OVERLOAD_PAUSE))
    }

    fn deadline(&self, arrived_at: Instant) -> Instant {
        let timeout = self.limits.queue_timeout;
        match &self.load.lock().backlog {
            Some(backlog) => {
                let round_deadline = arrived_at.min(backlog.round_started_at) + timeout;
                round_deadline.min(backlog.started_at + timeout * FULL_TIMEOUTS_MAX)
            }
            None => arrived_at + timeout,
        }
    }
}

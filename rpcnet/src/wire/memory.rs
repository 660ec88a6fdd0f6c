//! Limits the memory of the requests that a server holds, per connection and in total.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use super::limits::Limits;
use crate::status::{Executed, Reason, Status};

/// The memory that a server needs for a call besides its head and arguments: the context, a task and a small future.
const CALL_OVERHEAD_BYTES: usize = 1 << 10;

/// The maximum [size](call_size) of a small call. Part of the protocol: small calls do not count towards
/// [`Limits::buffered_bytes_max`], so that they never wait for large ones. [`Limits::calls_max`] limits them.
pub(super) const SMALL_CALL_BYTES_MAX: usize = 4 << 10;

/// Returns the number of bytes with which a call counts. Part of the protocol.
pub(super) fn call_size(head_len: usize, payload_len: usize) -> usize {
    CALL_OVERHEAD_BYTES + head_len + payload_len
}

/// The memory of the requests of all connections of a server.
#[derive(Debug)]
pub(crate) struct ServerMemory {
    used: AtomicUsize,
    max: usize,
}

impl ServerMemory {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { used: AtomicUsize::new(0), max })
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }
}

/// The memory budgets of a connection. When the server's memory fills up, it first rejects large calls, then aborts streams, and
/// rejects small calls last.
#[derive(Debug)]
pub(super) struct ConnectionMemory {
    pub(super) large_calls: Arc<MemoryBudget>,
    pub(super) items: Arc<MemoryBudget>,
    pub(super) small_calls: Arc<MemoryBudget>,
}

impl ConnectionMemory {
    pub(super) fn new(server: &Arc<ServerMemory>, limits: &Limits) -> Self {
        let budget = |max, server_eighths: usize| {
            let (server, server_max) = (Arc::clone(server), server.max / 8 * server_eighths);
            Arc::new(MemoryBudget { used: AtomicUsize::new(0), max, server, server_max })
        };
        let windows = (limits.streams_max as usize).saturating_mul(limits.stream_window as usize);
        Self {
            large_calls: budget(limits.buffered_bytes_max, 6),
            items: budget(limits.buffered_bytes_max.saturating_add(windows), 7),
            small_calls: budget(usize::MAX, 8),
        }
    }
}

/// The memory for one kind of data of a connection.
#[derive(Debug)]
pub(super) struct MemoryBudget {
    used: AtomicUsize,
    max: usize,
    server: Arc<ServerMemory>,
    /// The use of the server's memory above which this budget grants nothing.
    server_max: usize,
}

/// Counts bytes towards a budget until it is dropped. The default has no budget and no limit.
#[derive(Debug, Default)]
pub(crate) struct Reservation {
    budget: Option<Arc<MemoryBudget>>,
    bytes: usize,
}

impl Reservation {
    pub(super) fn new(budget: &Arc<MemoryBudget>) -> Self {
        Self { budget: Some(Arc::clone(budget)), bytes: 0 }
    }

    /// Reserves more bytes. The only user of a budget can exceed it, so that each message within
    /// [`Limits::message_bytes_max`] can arrive.
    #[inline]
    pub(super) fn grow(&mut self, bytes: usize) -> Result<(), Status> {
        let Some(budget) = &self.budget else { return Ok(()) };
        let (connection, server) =
            (budget.used.fetch_add(bytes, Relaxed), budget.server.used.fetch_add(bytes, Relaxed));
        let own = self.bytes;
        self.bytes += bytes;
        let status = if connection > own && connection + bytes > budget.max {
            overloaded(connection, "this connection", "Limits::buffered_bytes_max")
        } else if server > own && server + bytes > budget.server_max {
            overloaded(server, "all clients", "ServerBuilder::request_bytes_max")
        } else {
            return Ok(());
        };
        self.shrink(bytes);
        Err(status)
    }

    /// Releases a part of the reserved bytes.
    #[inline]
    pub(super) fn shrink(&mut self, bytes: usize) {
        if let Some(budget) = &self.budget {
            self.bytes -= bytes;
            budget.used.fetch_sub(bytes, Relaxed);
            budget.server.used.fetch_sub(bytes, Relaxed);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}

#[cold]
fn overloaded(used: usize, owner: &str, limit: &str) -> Status {
    let message = format!(
        "the server already holds {used} bytes of requests of {owner} (limit: the server's `{limit}`); retry later"
    );
    Status::new(Reason::Overloaded, Executed::No, message)
}

#[cfg(any(test, fuzzing))]
impl Reservation {
    /// Checks that a reservation with a budget counts `bytes`.
    pub(super) fn audit(&self, bytes: usize) {
        assert!(self.budget.is_none() || self.bytes == bytes, "{self:?} must count {bytes} bytes");
    }
}

//! Limits the memory of the requests and responses that a server holds, per connection and in total.
//!
//! Received data holds a [`Reservation`] of the server's memory, which is released when it is dropped. A part
//! of the memory is kept for small calls, so that large ones cannot block health checks.
//!
//! Unread responses have their own total, so that clients which do not read cannot make the server reject the
//! small calls of other clients.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use super::{
    head::CallHead,
    limits::Limits,
    stream_memory::{StreamMemory, StreamTotals},
};
use crate::base::{Executed, Reason, Status};

/// The memory that a server needs for a call besides its head and arguments: the context, a task and a small future.
const CALL_OVERHEAD_BYTES: usize = 1 << 10;

/// The maximum [size](call_size) of a small call. Part of the protocol: small calls do not count towards
/// [`Limits::buffered_bytes_max`], so that they never wait for large ones. [`Limits::calls_max`] limits them.
pub(super) const SMALL_CALL_BYTES_MAX: usize = 4 << 10;

/// The memory of a decoded pair of metadata besides its text: two allocations and an entry in a map.
const METADATA_PAIR_BYTES: usize = 128;

/// The use of the server's memory above which it rejects large calls, in eighths.
const LARGE_CALLS_EIGHTHS: usize = 6;

/// The bytes of unread responses per connection that do not count towards the total: about two ordinary writes.
pub(super) const UNCOUNTED_RESPONSE_BYTES: usize = 512 << 10;

/// A response of up to this size takes no more memory than the status that would replace it.
const SHORT_RESPONSE_BYTES_MAX: usize = 256;

/// The number of attachments that the unsent responses of a server can have. An attachment counts with its length, but it can be a
/// slice of a buffer of any size.
const ATTACHMENTS_MAX: usize = 32;

/// Returns the number of bytes with which a call counts. Part of the protocol.
pub(super) fn call_size(head_len: usize, payload_len: usize) -> usize {
    CALL_OVERHEAD_BYTES + head_len + payload_len
}

/// Returns whether a call counts towards [`Limits::buffered_bytes_max`].
pub(crate) fn is_large_call(head_len: usize, payload_len: usize) -> bool {
    call_size(head_len, payload_len) > SMALL_CALL_BYTES_MAX
}

/// The memory of the requests and responses of all connections of a server.
#[derive(Debug)]
pub(crate) struct ServerMemory {
    used: AtomicUsize,
    max: usize,
    /// The memory that each call needs for the server's layers.
    layer_bytes: usize,
    /// The number of rejections because of `max`.
    rejections: AtomicUsize,
    /// The total of all [`UnreadResponses`]. It is not part of `used`, because it would make the server reject all clients.
    unread: AtomicUsize,
    /// The total of all [`AttachmentPermit`]s.
    attachments: AtomicUsize,
    pub(super) streams: StreamTotals,
}

impl ServerMemory {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Self::with_layer_bytes(max, 0)
    }

    pub(crate) fn with_layer_bytes(max: usize, layer_bytes: usize) -> Arc<Self> {
        let (used, rejections, unread, attachments, streams) = Default::default();
        Arc::new(Self { used, max, layer_bytes, rejections, unread, attachments, streams })
    }

    #[cold]
    fn reject(&self, used: usize) -> Status {
        self.rejections.fetch_add(1, Relaxed);
        overloaded(used, "all clients", "ServerBuilder::request_bytes_max")
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    pub(crate) fn max(&self) -> usize {
        self.max
    }

    /// Returns whether large calls have at most an eighth of the memory left. Their rejections keep the use below their limit.
    pub(crate) fn is_almost_full(&self) -> bool {
        self.used() > self.max / 8 * (LARGE_CALLS_EIGHTHS - 1)
    }
}

/// The memory budgets of a connection. When the server's memory fills up, it first rejects large calls, then aborts streams, and
/// rejects small calls last.
#[derive(Debug)]
pub(crate) struct ConnectionMemory {
    pub(super) large_calls: Arc<MemoryBudget>,
    pub(super) items: Arc<MemoryBudget>,
    pub(super) small_calls: Arc<MemoryBudget>,
    pub(super) unread: UnreadResponses,
    /// Created when a stream needs it.
    pub(super) streams: Option<Arc<StreamMemory>>,
}

impl ConnectionMemory {
    pub(crate) fn new(server: &Arc<ServerMemory>, limits: &Limits) -> Self {
        let budget = |max, server_eighths: usize| {
            let (server, server_max) = (Arc::clone(server), server.max / 8 * server_eighths);
            Arc::new(MemoryBudget {
                used: AtomicUsize::new(0),
                decoded: AtomicUsize::new(0),
                max,
                server,
                server_max,
            })
        };
        let windows = (limits.streams_max as usize).saturating_mul(limits.stream_window as usize);
        let growth = if limits.has_growing_windows() { limits.window_growth_max() } else { 0 };
        let windows = windows.saturating_add(growth);
        let large_calls = budget(limits.buffered_bytes_max, LARGE_CALLS_EIGHTHS);
        // An end that accepts no streams, such as a client, saves the allocation.
        let items = match limits.streams_max {
            0 => Arc::clone(&large_calls),
            _ => budget(limits.buffered_bytes_max.saturating_add(windows), 7),
        };
        Self {
            large_calls,
            items,
            small_calls: budget(usize::MAX, 8),
            streams: None,
            unread: UnreadResponses {
                server: Arc::clone(server),
                server_max: server.max.max(limits.queued_bytes_max),
                queued_max: limits.queued_bytes_max,
                bytes: 0,
            },
        }
    }

    /// Reserves the memory of a new call. `is_complete` is false if further arguments follow.
    #[inline]
    pub(crate) fn reserve_call(
        &self,
        head: &CallHead,
        head_len: usize,
        payload_len: usize,
        is_complete: bool,
    ) -> Result<Reservation, Status> {
        let size = call_size(head_len, payload_len);
        let is_small = size <= SMALL_CALL_BYTES_MAX && is_complete;

        let mut memory = Reservation::new(if is_small { &self.small_calls } else { &self.large_calls });
        memory.grow(size)?;
        memory.grow_overhead(head.metadata.as_ref().map_or(0, |metadata| metadata.iter().count()))?;
        Ok(memory)
    }

    /// Returns the bytes of this connection that count towards the server.
    pub(super) fn used(&self) -> usize {
        let items = Some(&self.items).filter(|items| !Arc::ptr_eq(items, &self.large_calls));
        let budgets = [&self.large_calls, &self.small_calls].into_iter().chain(items);
        budgets.map(|budget| budget.used.load(Relaxed) + budget.decoded.load(Relaxed)).sum()
    }

    /// Frees the budgets of streams if no stream uses them.
    pub(super) fn release_buffers(&mut self) {
        self.streams.take_if(|streams| Arc::strong_count(streams) == 1);
    }

    pub(super) fn streams(&mut self, limits: &Limits) -> Arc<StreamMemory> {
        Arc::clone(self.streams.get_or_insert_with(|| StreamMemory::new(&self.unread.server, limits)))
    }

    /// Returns how often the server has rejected data of any connection for lack of memory.
    pub(super) fn server_rejections(&self) -> usize {
        self.large_calls.server.rejections.load(Relaxed)
    }
}

/// Counts the responses that wait for the client of one connection towards the total of the server.
#[derive(Debug)]
pub(super) struct UnreadResponses {
    server: Arc<ServerMemory>,
    server_max: usize,
    queued_max: usize,
    bytes: usize,
}

impl UnreadResponses {
    /// Sets the number of bytes that the outbox holds.
    #[inline]
    pub(super) fn set(&mut self, held: usize) {
        let bytes = held.saturating_sub(UNCOUNTED_RESPONSE_BYTES);
        if bytes != self.bytes {
            self.server.unread.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            self.bytes = bytes;
        }
    }

    /// Returns whether the connection must start no calls. The other half of the limit is for the responses of running calls.
    #[inline]
    pub(super) fn needs_backpressure(&self) -> bool {
        self.bytes > 0 && self.server.unread.load(Relaxed) > self.server_max / 2
    }

    /// Returns whether an outbox with `held` bytes can take a response of `len` bytes.
    ///
    /// The last quarter of the limit is for connections within `queued_bytes_max`, so that one client cannot use up all of it.
    #[inline]
    pub(super) fn has_room(&self, held: usize, len: usize) -> bool {
        let max = if held <= self.queued_max { self.server_max } else { self.server_max / 4 * 3 };

        len <= SHORT_RESPONSE_BYTES_MAX
            || held + len <= UNCOUNTED_RESPONSE_BYTES
            || self.server.unread.load(Relaxed) <= max
    }

    /// Returns `None` if a response must not have this number of attachments now.
    pub(super) fn permit_attachments(&self, count: usize) -> Option<AttachmentPermit> {
        let add = |used| Some(used + count).filter(|total| *total <= ATTACHMENTS_MAX);
        self.server.attachments.fetch_update(Relaxed, Relaxed, add).ok()?;
        Some(AttachmentPermit { server: Arc::clone(&self.server), count })
    }
}

impl Drop for UnreadResponses {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Counts the attachments of a response until it is dropped.
#[derive(Debug)]
pub(crate) struct AttachmentPermit {
    server: Arc<ServerMemory>,
    count: usize,
}

impl Drop for AttachmentPermit {
    fn drop(&mut self) {
        self.server.attachments.fetch_sub(self.count, Relaxed);
    }
}

/// The memory for one kind of data of a connection.
#[derive(Debug)]
pub(super) struct MemoryBudget {
    used: AtomicUsize,
    /// The decoded bytes of the reservations, which do not count towards `max`.
    decoded: AtomicUsize,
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
    /// Counts only towards the server, because a client has to compute the use of its connection itself.
    decoded_bytes: usize,
}

impl Reservation {
    pub(super) fn new(budget: &Arc<MemoryBudget>) -> Self {
        Self { budget: Some(Arc::clone(budget)), bytes: 0, decoded_bytes: 0 }
    }

    /// Returns the bytes that count towards the server.
    pub(super) fn server_bytes(&self) -> usize {
        self.bytes + self.decoded_bytes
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
        } else if server > own + self.decoded_bytes && server + bytes > budget.server_max {
            budget.server.reject(server)
        } else {
            return Ok(());
        };
        self.shrink(bytes);
        Err(status)
    }

    /// Reserves the memory that decoded data takes in addition to its encoded form. A call that is no longer small with it cannot
    /// use the reserve of small calls.
    pub(crate) fn grow_decoded(&mut self, bytes: usize) -> Result<(), Status> {
        let Some(budget) = self.budget.as_ref().filter(|_| bytes > 0) else { return Ok(()) };
        let (server, own) = (&budget.server, self.bytes + self.decoded_bytes);
        let max = if own + bytes <= SMALL_CALL_BYTES_MAX + server.layer_bytes {
            budget.server_max
        } else {
            server.max / 8 * LARGE_CALLS_EIGHTHS
        };
        // A rejected amount can be large. If it counted even for a moment, other calls would be rejected too.
        let add = |used| (used <= own || used + bytes <= max).then_some(used + bytes);
        server.used.fetch_update(Relaxed, Relaxed, add).map_err(|used| server.reject(used))?;
        budget.decoded.fetch_add(bytes, Relaxed);
        self.decoded_bytes += bytes;
        Ok(())
    }

    /// Reserves the memory of a new call's layers and decoded metadata.
    #[inline]
    pub(super) fn grow_overhead(&mut self, metadata_pairs: usize) -> Result<(), Status> {
        let layer_bytes = self.budget.as_ref().map_or(0, |budget| budget.server.layer_bytes);
        match layer_bytes + metadata_pairs * METADATA_PAIR_BYTES {
            0 => Ok(()),
            bytes => self.grow_decoded(bytes),
        }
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
        if self.decoded_bytes > 0
            && let Some(budget) = &self.budget
        {
            budget.decoded.fetch_sub(self.decoded_bytes, Relaxed);
            budget.server.used.fetch_sub(self.decoded_bytes, Relaxed);
        }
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

//! Limits the memory that streams take beyond their initial windows, and that of announced messages, per connection and in total.
//!
//! These totals of the server are separate from its memory for requests. Otherwise clients that only keep streams open could make it
//! reject the calls of other clients.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use super::{
    limits::Limits,
    memory::{ServerMemory, UNCOUNTED_RESPONSE_BYTES},
};
use crate::base::{Executed, Reason, Status, reserve};

/// A window takes at most a quarter of the free budget of its connection. By default, five windows can have their full size.
const CONNECTION_SHARES: usize = 4;

/// A window takes at most half of the free budget of its server. A smaller share would slow down single streams of small servers.
const SERVER_SHARES: usize = 2;

/// The totals of all connections of a server.
#[derive(Debug, Default)]
pub(super) struct StreamTotals {
    pub(super) window_growth: AtomicUsize,
    pub(super) unsent_items: AtomicUsize,
    pub(super) announced: AtomicUsize,
}

/// The budgets for the streams of one connection.
#[derive(Debug)]
pub(super) struct StreamMemory {
    server: Arc<ServerMemory>,
    connection: StreamTotals,
    window_growth_max: usize,
    server_unsent_items_max: usize,
}

impl StreamMemory {
    pub(super) fn new(server: &Arc<ServerMemory>, limits: &Limits) -> Arc<Self> {
        Arc::new(Self {
            server: Arc::clone(server),
            connection: StreamTotals::default(),
            window_growth_max: limits.window_growth_max(),
            server_unsent_items_max: server.max().max(limits.queued_bytes_max),
        })
    }

    /// Returns the number of bytes by which the windows of the connection have grown.
    pub(super) fn window_growth(&self) -> usize {
        self.connection.window_growth.load(Relaxed)
    }
}

/// The bytes by which one window has grown. They return to the budgets when it is dropped.
#[derive(Debug)]
pub(super) struct WindowGrowth {
    memory: Arc<StreamMemory>,
    bytes: usize,
}

impl WindowGrowth {
    pub(super) fn new(memory: Arc<StreamMemory>) -> Self {
        Self { memory, bytes: 0 }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes as many of `bytes` as the budgets allow, and returns their number.
    ///
    /// Items that arrive count as requests, and a server rejects data when three quarters of that memory are in use. Windows
    /// therefore get one quarter, and only while the requests take at most one half.
    pub(super) fn grow_up_to(&mut self, bytes: usize) -> usize {
        let StreamMemory { server, connection, window_growth_max, .. } = &*self.memory;
        if server.used() > server.max() / 2 {
            return 0;
        }

        let allowed =
            self.take_share(&connection.window_growth, *window_growth_max, CONNECTION_SHARES, bytes);
        let taken = self.take_share(&server.streams.window_growth, server.max() / 4, SERVER_SHARES, allowed);
        connection.window_growth.fetch_sub(allowed - taken, Relaxed);

        self.bytes += taken;
        taken
    }

    /// Adds up to `bytes` to `used`, and returns their number. The window gets at most one of `shares` equal parts of what the
    /// other windows leave of `max`.
    ///
    /// Credit cannot be taken back, so a paused stream keeps its window. With this rule, the windows of later streams become
    /// smaller gradually (the "dynamic thresholds" of Choudhury and Hahne).
    fn take_share(&self, used: &AtomicUsize, max: usize, shares: usize, bytes: usize) -> usize {
        let fitting = |used: usize| {
            let share = max.saturating_sub(used.saturating_sub(self.bytes)) / shares;
            bytes.min(share.saturating_sub(self.bytes))
        };

        let (Ok(before) | Err(before)) =
            used.fetch_update(Relaxed, Relaxed, |used| Some(used + fitting(used)));
        fitting(before)
    }

    pub(super) fn shrink(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.memory.connection.window_growth.fetch_sub(bytes, Relaxed);
        self.memory.server.streams.window_growth.fetch_sub(bytes, Relaxed);
    }
}

impl Drop for WindowGrowth {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}

/// Counts a buffer that was allocated before its bytes have arrived, until it is dropped.
///
/// A message that gets none still arrives, with copies. A peer that announces messages and stalls so causes no rejections.
#[derive(Debug)]
pub(super) struct AnnouncedBytes {
    memory: Arc<StreamMemory>,
    bytes: usize,
}

impl AnnouncedBytes {
    pub(super) fn reserve(memory: Arc<StreamMemory>, bytes: usize, limits: &Limits) -> Option<Self> {
        if bytes > limits.message_bytes_max as usize {
            return None;
        }

        let connection = memory.connection.announced.fetch_add(bytes, Relaxed);
        let server = memory.server.streams.announced.fetch_add(bytes, Relaxed);
        let free = reserve::size(memory.server.max()).saturating_sub(server);
        let fits =
            connection + bytes <= limits.buffered_bytes_max && reserve::admits(connection, bytes, free);
        let reserved = Self { memory, bytes };
        fits.then_some(reserved)
    }
}

impl Drop for AnnouncedBytes {
    fn drop(&mut self) {
        self.memory.connection.announced.fetch_sub(self.bytes, Relaxed);
        self.memory.server.streams.announced.fetch_sub(self.bytes, Relaxed);
    }
}

/// Counts the items that a response stream holds while it waits for its client, until it is dropped.
#[derive(Debug)]
pub(super) struct UnsentItems {
    memory: Arc<StreamMemory>,
    bytes: usize,
}

impl UnsentItems {
    /// Fails if the server's total is exceeded. This spares a connection that holds little, so that clients which do not read cannot
    /// abort the streams of the others. It also spares the only waiting stream, so that an item of any size can be sent.
    pub(super) fn reserve(memory: Arc<StreamMemory>, bytes: usize) -> Result<Self, Status> {
        let connection = memory.connection.unsent_items.fetch_add(bytes, Relaxed);
        let server = memory.server.streams.unsent_items.fetch_add(bytes, Relaxed);
        let max = memory.server_unsent_items_max;
        let reserved = Self { memory, bytes };

        if server == 0 || server + bytes <= max || connection + bytes <= UNCOUNTED_RESPONSE_BYTES {
            return Ok(reserved);
        }

        let message = format!(
            "stream aborted: the server already holds {server} bytes of items that its clients have not read (limit: the server's \
             `ServerBuilder::request_bytes_max`)"
        );
        Err(Status::new(Reason::Overloaded, Executed::Yes, message))
    }
}

impl Drop for UnsentItems {
    fn drop(&mut self) {
        self.memory.connection.unsent_items.fetch_sub(self.bytes, Relaxed);
        self.memory.server.streams.unsent_items.fetch_sub(self.bytes, Relaxed);
    }
}

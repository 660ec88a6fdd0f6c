//! Counts the memory that a connection uses. Tests compare the result with the counters of the connection.

use super::{Connection, ConnectionState};
use crate::wire::limits::Limits;

/// The resources that one end of a connection uses. Sizes are those of payloads unless stated otherwise.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConnectionUsage {
    /// Calls of this end that are not closed.
    pub(crate) outbound_calls: usize,
    /// Calls of the peer that have not ended.
    pub(crate) inbound_calls: usize,
    /// Incomplete arguments of the peer's calls.
    pub(crate) incomplete_bytes: usize,
    /// Incomplete responses to calls of this end.
    pub(crate) response_bytes: usize,
    /// Unread items and incomplete items, including their frame headers.
    pub(crate) unread_bytes: usize,
    /// The bytes by which the windows of all streams have grown.
    pub(crate) window_growth: usize,
    /// Data that waits to be sent.
    pub(crate) unsent_bytes: usize,
    /// Events that the driver has not polled yet.
    pub(crate) pending_outputs: usize,
}

impl ConnectionUsage {
    fn assert_within_limits(&self, limits: &Limits) {
        let window = limits.stream_window as usize;
        assert!(self.inbound_calls <= limits.calls_max as usize, "`calls_max` exceeded: {self:?}");
        assert!(
            self.incomplete_bytes <= limits.buffered_bytes_max.max(limits.message_bytes_max as usize),
            "`buffered_bytes_max` exceeded: {self:?}"
        );
        // `streams_max` limits the streams of inbound calls. The streams of outbound calls are limited by the peer.
        let streams_max = limits.streams_max as usize + self.outbound_calls;
        let windows = streams_max * window + self.window_growth;
        assert!(self.unread_bytes <= windows, "a stream exceeds its window: {self:?}");
        assert!(
            self.window_growth <= limits.window_growth_max(),
            "the windows exceed their budget: {self:?}"
        );
        let response_bytes_max = self.outbound_calls * limits.message_bytes_max as usize;
        assert!(self.response_bytes <= response_bytes_max, "a response is too large: {self:?}");
    }
}

impl Connection {
    /// Lets windows of any initial size grow, so that short tests reach their limits.
    pub(crate) fn let_windows_grow(&mut self) {
        self.all_windows_grow = true;
    }

    /// Counts the resources in use.
    ///
    /// # Panics
    ///
    /// Panics if a counter of the connection is wrong or a limit is exceeded.
    pub(crate) fn audit(&self) -> ConnectionUsage {
        let closed = matches!(self.state, ConnectionState::Closed);
        let mut usage = ConnectionUsage {
            unsent_bytes: self.outbox.audit(),
            pending_outputs: self.outputs.len()
                + self.outbound_calls.closed_stream_count()
                + self.inbound_calls.closed_stream_count(),
            ..ConnectionUsage::default()
        };
        self.outbound_calls.audit(&mut usage);
        // Closing a connection aborts the peer's calls but does not update their counters.
        if !closed {
            self.inbound_calls.audit(&mut usage);
            usage.assert_within_limits(&self.limits);

            let reserved =
                self.inbound_calls.memory.streams.as_ref().map_or(0, |memory| memory.window_growth());
            assert_eq!(usage.window_growth, reserved, "growth of the windows");
            assert!(self.windows_grow() || reserved == 0, "a fixed window has grown");
        }
        usage
    }
}

//! Holds back the calls of a client whose responses are not sent yet, because a small request can cause a large response.
//!
//! | unsent responses | the server reads | calls start |
//! |---|---|---|
//! | up to `unsent_bytes_max` | yes | yes |
//! | up to `queued_bytes_max` | while the client reads | while the client reads |
//! | more | while the client reads | no |
//!
//! The server continues to read, so that cancellations, credit and items do not wait for large responses.

use std::time::Instant;

use super::{Connection, Role};
use crate::wire::{memory::UNCOUNTED_RESPONSE_BYTES, stream_id::StreamId};

impl Connection {
    /// Records that the transport accepts bytes again after it was blocked, which shows that the peer reads.
    pub(crate) fn handle_write_progress(&mut self, now: Instant) {
        self.keepalive.record_unblocked(now);
        self.is_peer_reading = true;
    }

    /// Returns whether the driver should read from the transport.
    ///
    /// Clients always read. If both ends stopped reading, they would deadlock.
    #[inline]
    pub(crate) fn wants_read(&self) -> bool {
        // Short responses and rejections do not reset `is_peer_reading`, so they need a limit of their own.
        !self.has_backlog() || self.is_peer_reading && self.outbox.ready_len() <= self.limits.unsent_bytes_max
    }

    /// Returns whether received calls can start. Otherwise they wait until more responses are written.
    #[inline]
    pub(crate) fn can_start_calls(&self) -> bool {
        if self.role == Role::Connector {
            return true;
        }

        self.wants_read()
            && self.unsent_bytes() <= self.limits.queued_bytes_max
            && !self.inbound_calls.memory.unread.needs_backpressure()
    }

    /// Returns whether the unsent responses exceed the amount from which the client has to show that it reads them.
    #[inline]
    pub(super) fn has_backlog(&self) -> bool {
        self.role == Role::Acceptor
            && (self.unsent_bytes() > self.limits.unsent_bytes_max
                || self.inbound_calls.memory.unread.needs_backpressure())
    }

    /// Includes the current write if it is unusually large, because one write takes all short responses.
    #[inline]
    fn unsent_bytes(&self) -> usize {
        self.outbox.len() + self.outbox.last_write_len().saturating_sub(UNCOUNTED_RESPONSE_BYTES)
    }

    /// Holds back a ping together with the calls before it. An uploading client treats the pong as proof that its call was not
    /// rejected.
    pub(super) fn handle_ping(&mut self, id: StreamId) {
        if self.held_ping.is_none() && self.can_start_calls() {
            self.pending_pong = Some(id);
        } else {
            self.held_ping = Some(id);
        }
    }

    #[inline]
    pub(super) fn can_release_ping(&self) -> bool {
        self.held_ping.is_some() && !self.is_closed() && self.can_start_calls()
    }
}

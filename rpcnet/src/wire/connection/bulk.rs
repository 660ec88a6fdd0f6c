//! Receives the bytes that follow a BULK frame, if possible directly in the buffer of their message.
//!
//! Each read is handled like a DATA frame of its own. Limits, credit and the check for stalls so count what has arrived, and not what
//! the peer has announced.

use std::time::Instant;

use super::{Connection, ConnectionState};
use crate::wire::{
    frame::{BulkHead, Frame, FrameHeader},
    output::CloseReason,
    partial_message::PartialMessage,
    stream_memory::AnnouncedBytes,
};

impl Connection {
    /// Returns the buffer to which the next read should append, and the number of bytes that belong there. The driver reads without
    /// the lock, and must call `return_buffer` before any other input.
    #[inline]
    pub(crate) fn lend_buffer(&mut self) -> Option<(Vec<u8>, usize)> {
        let missing = self.bulk?.payload_len;
        Some((self.bulk_message()?.lend_buffer(missing)?, missing))
    }

    /// Takes back the buffer of `lend_buffer`, which has grown by `count` bytes. Its call can have ended in the meantime.
    pub(crate) fn return_buffer(&mut self, now: Instant, buffer: Vec<u8>, count: usize) {
        if let Some(message) = self.bulk_message() {
            message.return_buffer(buffer);
        }

        if count > 0
            && !self.is_closed()
            && let Some(header) = self.take_bulk_bytes(count)
            && let Err(reason) = self.handle_frame(now, &Frame { header, head: &[], payload: &[] })
        {
            self.fail(reason);
        }
    }

    /// Handles a BULK frame. Without room for the announced message, its buffer grows with the received bytes.
    pub(super) fn start_bulk(&mut self, frame: &Frame<'_>) -> Result<(), CloseReason> {
        // For any other peer, the kind is an unknown one.
        if !matches!(self.state, ConnectionState::Open(peer) if peer.hello.offers_bulk) {
            return Ok(());
        }
        if !self.outbox.uses_bulk || !frame.payload.is_empty() {
            return Err(CloseReason::violation(format_args!("BULK with a payload or with compression")));
        }

        let head = BulkHead::decode(frame.head)?;
        self.bulk = Some(FrameHeader { head_len: 0, payload_len: head.len, ..frame.header });

        let (limits, memory) = (self.limits, self.inbound_calls.memory.streams(&self.limits));
        if let Some(message) = self.bulk_message() {
            message.allocate(head, |length| AnnouncedBytes::reserve(memory, length, &limits));
        }
        Ok(())
    }

    /// Returns the header for up to `available` bytes, if they belong to a BULK frame.
    #[inline]
    pub(super) fn take_bulk_bytes(&mut self, available: usize) -> Option<FrameHeader> {
        let bulk = self.bulk.as_mut()?;
        if available >= bulk.payload_len {
            return self.bulk.take();
        }

        bulk.payload_len -= available;
        Some(FrameHeader { flags: 0, payload_len: available, ..*bulk })
    }

    fn bulk_message(&mut self) -> Option<&mut PartialMessage> {
        let id = self.bulk?.stream_id;
        if self.outbound_calls.owns(id) {
            self.outbound_calls.partial_message(id)
        } else {
            self.inbound_calls.partial_message(id)
        }
    }
}

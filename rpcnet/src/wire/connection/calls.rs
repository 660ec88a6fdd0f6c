//! The commands of a connection that open, close and answer calls.

use std::time::Instant;

use bytes::Bytes;
use tracing::trace;

use super::{Connection, ConnectionState, PeerState};
use crate::{
    base::{Attachment, Executed, Payload, Reason, ResponseKind, Status, time::saturating_add},
    wire::{
        AttachmentPermit, InboundUsage,
        flow_control::CallStreams,
        frame::FrameKind,
        head::{CallHead, ReplyHead, WireResponse},
        limits::{FRAME_PAYLOAD_MAX, Limits, too_many_streams},
        memory::{SMALL_CALL_BYTES_MAX, call_size},
        outbound_calls::OpenError,
        output::CloseReason,
        shares::LimitUse,
        stream_id::StreamId,
    },
};

impl Connection {
    /// Opens a call. Its result arrives as [`ConnectionOutput::ResponseReceived`](crate::wire::ConnectionOutput::ResponseReceived).
    ///
    /// Each opened call must be closed with `close_call`, with or without a result. After an error, nothing was sent and nothing
    /// has to be closed.
    pub(crate) fn open_call<'m>(
        &mut self,
        now: Instant,
        head: &CallHead,
        payload: impl Into<Payload<'m>>,
    ) -> Result<StreamId, Status> {
        let payload = payload.into();
        let ConnectionState::Open(peer) = &self.state else {
            return Err(Status::new(Reason::ConnectionLost, Executed::No, "the connection is not open"));
        };
        check_peer_accepts(peer, head, payload.len(), self.outbound_calls.stream_count())?;
        if self.outbox.ready_len() > self.limits.queued_bytes_max {
            return Err(self.queue_full_status());
        }
        let large_size = self.check_peer_can_buffer(call_size(head.encoded_len(), payload.len()))?;
        let window = peer.hello.stream_window;
        let calls_max = peer.hello.calls_max;
        let id = match self.outbound_calls.next_id(calls_max) {
            Ok(id) => id,
            Err(error) => return Err(self.open_error_status(error, calls_max)),
        };
        self.keepalive.expect_reply(now, self.calls_in_flight());
        let call_streams = head
            .streaming
            .then(|| Box::new(CallStreams::for_outbound_call(head.items_follow.then_some(window))));
        let deadline = head.timeout.map(|timeout| saturating_add(now, timeout));
        let queued_at = self.outbox.send_call(id, head, payload);
        self.outbound_calls.open(id, head.queue.origin, deadline, queued_at, large_size, call_streams);
        Ok(id)
    }

    /// Returns whether the streams of this connection are used up, and the server has not lowered their limit. A server that has
    /// lowered it relies on it as the limit of a client.
    pub(crate) fn needs_room_for_streams(&self) -> bool {
        let ConnectionState::Open(peer) = &self.state else { return false };
        (Limits::default().streams_max..=self.outbound_calls.stream_count()).contains(&peer.hello.streams_max)
    }

    /// Returns the use of `calls_max` and of `buffered_bytes_max` for a new call, or `None` if the connection is not open.
    pub(crate) fn limit_uses(&mut self, head: &CallHead, payload_len: usize) -> Option<[LimitUse; 2]> {
        let ConnectionState::Open(peer) = &self.state else { return None };
        let defaults = Limits::default();
        let share = self.outbound_calls.share_of(head.queue.origin);

        let calls = LimitUse {
            max: peer.hello.calls_max as usize,
            // A further connection would also have room for further streams.
            is_lowered: peer.hello.calls_max < defaults.calls_max
                || head.streaming && peer.hello.streams_max < defaults.streams_max,
            total: self.outbound_calls.used_slots(),
            held: share.calls,
            needed: 1,
        };

        let size = call_size(head.encoded_len(), payload_len);
        let bytes = LimitUse {
            max: self.peer_buffered_bytes_max(),
            is_lowered: self.peer_buffered_bytes_max() < defaults.buffered_bytes_max,
            total: self.outbound_calls.large_calls_bytes(),
            held: share.bytes,
            needed: if size > SMALL_CALL_BYTES_MAX { size } else { 0 },
        };
        Some([calls, bytes])
    }

    pub(crate) fn inbound_usage(&self) -> InboundUsage {
        self.inbound_calls.usage()
    }

    /// Frees the slot of a call. Sends CANCEL if its response or response stream is incomplete.
    pub(crate) fn close_call(&mut self, id: StreamId) {
        if self.outbound_calls.close(id) {
            self.cancel_call(id);
        }
    }

    /// Sends the response to a call of the peer. Does nothing if the peer has cancelled the call.
    ///
    /// `items_follow` announces a response stream. Returns true if that stream can be sent.
    #[inline]
    #[cfg(any(test, fuzzing, feature = "__internals"))]
    pub(crate) fn send_response(
        &mut self,
        id: StreamId,
        result: Result<WireResponse, Status>,
        items_follow: bool,
    ) -> bool {
        self.send_response_with(id, result, &[], None, items_follow)
    }

    /// Returns `None` if a response with this number of attachments must be copied.
    pub(crate) fn permit_attachments(&self, count: usize) -> Option<AttachmentPermit> {
        self.inbound_calls.memory.unread.permit_attachments(count)
    }

    /// Like `send_response`, for a response with attachments, or an error with its source.
    #[inline]
    pub(crate) fn send_response_with(
        &mut self,
        id: StreamId,
        result: Result<WireResponse, Status>,
        attachments: &[Attachment],
        source: Option<&str>,
        items_follow: bool,
    ) -> bool {
        let ConnectionState::Open(peer) = &self.state else { return false };
        let window = peer.hello.stream_window;

        let (head, copied) = self.enforce_response_limits(id, result, attachments);
        let is_value = head == ReplyHead::Response(ResponseKind::Ok, None);
        let payload = Payload { copied: &copied, attachments: if is_value { attachments } else { &[] } };

        let items_follow = items_follow && is_value;
        if !self.inbound_calls.start_response(id, items_follow.then_some(window)) {
            return false;
        }
        self.outbox.send_reply(id, head, source, payload, items_follow);
        self.is_peer_reading &= payload.len() <= FRAME_PAYLOAD_MAX;
        self.count_unread();
        items_follow
    }

    /// Frees the incomplete arguments of a closed connection, which exists until its last handler has stopped. Returns its unsent data.
    pub(crate) fn discard_transfers(&mut self) -> impl Sized + use<> {
        let unsent = std::mem::take(&mut self.outbox);
        self.count_unread();
        self.inbound_calls.discard_incomplete_calls();
        unsent
    }

    /// Sends CANCEL and discards the unsent arguments of a call.
    pub(super) fn cancel_call(&mut self, id: StreamId) {
        self.outbox.drop_pending_data(id);
        self.outbox.send_control_frame(FrameKind::Cancel, id);
    }

    /// Sends a status as the response to a call.
    pub(super) fn send_error(&mut self, id: StreamId, status: Status) {
        let (head, text) = ReplyHead::split_result(Err(status));
        self.outbox.send_reply(id, head, None, Payload::from(&text), false);
        self.count_unread();
    }

    #[inline]
    pub(super) fn count_unread(&mut self) {
        self.inbound_calls.memory.unread.set(self.outbox.held_len());
    }

    /// Replaces a response by a status if it is too large for the client or for the memory of the server.
    #[inline]
    fn enforce_response_limits(
        &self,
        id: StreamId,
        result: Result<WireResponse, Status>,
        attachments: &[Attachment],
    ) -> (ReplyHead, Bytes) {
        let replace = |reason, message| {
            let status = Status::new(reason, Executed::Yes, message);
            trace!(call = ?id, %status, "response discarded");
            ReplyHead::split_result(Err(status))
        };
        let (mut head, mut payload) = ReplyHead::split_result(result);
        let len = Payload { copied: &payload, attachments }.len();
        let max = self.peer_message_bytes_max();
        if len > max as usize && !head.has_status_message() {
            let message = format!(
                "the response has {len} bytes, but the client accepts at most {max} (limit: the client's \
                 `Limits::message_bytes_max`)"
            );
            (head, payload) = replace(Reason::MessageTooLarge, message);
        }
        // A status is short, and its replacement would claim that the call has run.
        if !head.has_status_message()
            && !self.inbound_calls.memory.unread.has_room(self.outbox.held_len(), len)
        {
            let message = format!(
                "response of {len} bytes discarded: the server holds too many responses that its clients have not read yet (limit: the \
                 server's `ServerBuilder::request_bytes_max`)"
            );
            (head, payload) = replace(Reason::Overloaded, message);
        }
        (head, payload)
    }

    fn open_error_status(&mut self, error: OpenError, calls_max: u32) -> Status {
        match error {
            OpenError::TooManyCalls => {
                let message = format!(
                    "call rejected: {calls_max} calls are already running on this connection (limit: the server's \
                     `Limits::calls_max`)"
                );
                Status::new(Reason::TooManyCalls, Executed::No, message)
            }
            OpenError::IdsExhausted => {
                self.fail(CloseReason::StreamIdsExhausted);
                Status::new(Reason::ConnectionLost, Executed::No, CloseReason::StreamIdsExhausted.to_string())
            }
        }
    }

    fn queue_full_status(&self) -> Status {
        let message = format!(
            "call rejected: {} bytes are queued because the server does not read them (limit: \
             `Limits::queued_bytes_max`, {} bytes)",
            self.outbox.ready_len(),
            self.limits.queued_bytes_max
        );
        Status::new(Reason::TooManyCalls, Executed::No, message)
    }

    fn peer_buffered_bytes_max(&self) -> usize {
        self.peer_server_info().map_or(u32::MAX, |server| server.buffered_bytes_max) as usize
    }

    /// Rejects a call if the server could not hold it together with the open calls. Returns the bytes with which it counts.
    fn check_peer_can_buffer(&self, size: usize) -> Result<usize, Status> {
        if size <= SMALL_CALL_BYTES_MAX {
            return Ok(0);
        }
        let max = self.peer_buffered_bytes_max();
        let open = self.outbound_calls.large_calls_bytes();
        if open == 0 || open + size <= max {
            return Ok(size);
        }
        let message = format!(
            "call rejected: calls with {open} bytes of arguments are already running on this connection (limit: the server's \
             `Limits::buffered_bytes_max`, {max} bytes)"
        );
        Err(Status::new(Reason::TooManyCalls, Executed::No, message))
    }
}

/// Checks a call against the state and the limits of the peer.
fn check_peer_accepts(
    peer: &PeerState,
    head: &CallHead,
    payload_len: usize,
    stream_count: u32,
) -> Result<(), Status> {
    if peer.draining {
        let message = "the server is draining and accepts no new calls";
        return Err(Status::new(Reason::Draining, Executed::No, message));
    }
    let max = peer.hello.message_bytes_max;
    if payload_len > max as usize {
        let message = format!(
            "the arguments have {payload_len} bytes, but the server accepts at most {max} (limit: the server's \
             `Limits::message_bytes_max`)"
        );
        return Err(Status::new(Reason::MessageTooLarge, Executed::No, message));
    }
    if head.streaming && stream_count >= peer.hello.streams_max {
        return Err(too_many_streams(stream_count));
    }
    Ok(())
}

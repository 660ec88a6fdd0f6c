//! The commands and frames of a connection that concern streams.

use std::time::Instant;

use bytes::Bytes;
use tracing::trace;

use super::{Connection, Role};
use crate::{
    base::{Executed, Reason, Status, text::Printable},
    wire::{
        flow_control::{CallStreams, ItemQueue, ReadStatus},
        frame::{Frame, FrameKind},
        head::ReplyHead,
        inbound_calls::{InboundAction, InboundCalls},
        outbound_calls::OutboundCalls,
        output::{CloseReason, ConnectionOutput},
        stream_id::StreamId,
        stream_memory::{UnsentItems, WindowGrowth},
    },
};

/// The result of writing items to a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteStatus {
    /// All items have been queued for sending.
    Done,
    /// The window of the stream or the outbox is full. [`ConnectionOutput::StreamWritable`] reports when to continue.
    Blocked,
    /// The stream has ended: the peer does not read it any more, or the call is over.
    Closed,
}

impl Connection {
    /// Queues items of a stream for sending, as many as the window and the outbox allow. Removes them from the front of
    /// `items`.
    pub(crate) fn write_items(&mut self, id: StreamId, items: &mut ItemQueue) -> WriteStatus {
        let batch_bytes = items.byte_len();
        let status = self.queue_items(id, items);
        if self.role == Role::Connector {
            return status;
        }

        match self.count_unsent_items(id, status, batch_bytes) {
            Ok(()) => status,
            Err(overloaded) => {
                self.finish_stream(id, Err(overloaded));
                WriteStatus::Closed
            }
        }
    }

    /// Counts the batch of a response stream towards the total of the server while its writer waits. The whole batch stays in
    /// memory until its last byte is queued, and the writer takes no further items before that.
    fn count_unsent_items(
        &mut self,
        id: StreamId,
        status: WriteStatus,
        batch_bytes: usize,
    ) -> Result<(), Status> {
        let Some(streams) = self.inbound_calls.streams_mut(id) else { return Ok(()) };
        if status != WriteStatus::Blocked {
            streams.sending.unsent_items = None;
            return Ok(());
        }
        if streams.sending.unsent_items.is_some() || batch_bytes == 0 {
            return Ok(());
        }

        let unsent = UnsentItems::reserve(self.inbound_calls.memory.streams(&self.limits), batch_bytes)?;
        if let Some(streams) = self.inbound_calls.streams_mut(id) {
            streams.sending.unsent_items = Some(unsent);
        }
        Ok(())
    }

    fn queue_items(&mut self, id: StreamId, items: &mut ItemQueue) -> WriteStatus {
        let max = self.peer_message_bytes_max() as usize;
        let Some(streams) = call_streams_mut(&mut self.outbound_calls, &mut self.inbound_calls, id) else {
            return WriteStatus::Closed;
        };
        if !streams.sending.is_open() {
            return WriteStatus::Closed;
        }
        if self.outbox.has_pending_data(id) {
            // The items must not overtake the message that precedes them.
            self.park_writer(id);
            return WriteStatus::Blocked;
        }
        loop {
            streams.sending.continue_item(id, &mut self.outbox);
            if !streams.sending.can_start_item() || self.outbox.is_full() {
                break;
            }
            match items.first_len() {
                Some(length) if length > max => return self.abort_oversized_item(id, max),
                Some(_) => streams.sending.start_next_items(id, items, max, &mut self.outbox),
                None => return WriteStatus::Done,
            }
        }
        if items.is_empty() && streams.sending.is_flushed() {
            return WriteStatus::Done;
        }
        if self.outbox.is_full() {
            self.park_writer(id);
        }
        WriteStatus::Blocked
    }

    /// Waits until the peer has received the arguments of a call and has not rejected it at once. Sends a ping after the arguments,
    /// and keeps its number in `ping`.
    pub(crate) fn await_acceptance(&mut self, id: StreamId, ping: &mut Option<u64>) -> WriteStatus {
        let status = self.write_items(id, &mut ItemQueue::default());
        if status != WriteStatus::Done {
            return status;
        }
        let ping = *ping.get_or_insert_with(|| self.send_numbered_ping());
        if self.pong_number >= ping {
            return WriteStatus::Done;
        }
        self.park_writer(id);
        WriteStatus::Blocked
    }

    /// Ends the stream that this end sends, as complete or with an error. The end of a response stream also ends its
    /// call.
    pub(crate) fn finish_stream(&mut self, id: StreamId, end: Result<(), Status>) {
        let Some(streams) = call_streams_mut(&mut self.outbound_calls, &mut self.inbound_calls, id) else {
            return;
        };
        if !streams.sending.is_open() {
            return;
        }
        streams.sending.close();
        if let Err(status) = &end {
            trace!(stream = ?id, status = %Printable(status.error_text()), "outbound stream aborted");
        }
        self.outbox.send_stream_end(id, end);
        self.inbound_calls.finish_response_stream(id);
    }

    /// Moves received items of the peer's stream into `items`, and grants the peer credit for the items that were read
    /// before.
    pub(crate) fn read_items(&mut self, id: StreamId, items: &mut ItemQueue) -> ReadStatus {
        let Some(streams) = call_streams_mut(&mut self.outbound_calls, &mut self.inbound_calls, id) else {
            return ReadStatus::Ended(Err(call_ended_status()));
        };
        let status = streams.receiving.read(items);

        if streams.receiving.take_jump(self.learned_window.size()) {
            self.jump_to_learned_window(id);
        }
        self.grant_credit(id);
        status
    }

    /// Sends CREDIT if enough items have been read.
    pub(super) fn grant_credit(&mut self, id: StreamId) {
        let streams = call_streams_mut(&mut self.outbound_calls, &mut self.inbound_calls, id);
        if let Some(grant) = streams.and_then(|streams| streams.receiving.take_credit_grant()) {
            self.outbox.send_credit(id, grant);
        }
    }

    /// Returns whether the windows of received streams follow the bandwidth-delay product.
    pub(super) fn windows_grow(&self) -> bool {
        #[cfg(any(test, fuzzing))]
        if self.all_windows_grow {
            return true;
        }
        self.limits.has_growing_windows()
    }

    /// Adapts the window of the peer's stream to the bandwidth-delay product, after a frame of the stream has arrived.
    pub(super) fn adapt_window(&mut self, now: Instant, id: StreamId) {
        if !self.windows_grow() {
            return;
        }

        let streams = call_streams_mut(&mut self.outbound_calls, &mut self.inbound_calls, id);
        let Some(streams) = streams.filter(|streams| streams.receiving.is_open()) else {
            return;
        };

        if streams.receiving.take_probe_request() && self.round_trip.start_probe(now, self.ping_number + 1) {
            self.ping_number += 1;
            self.outbox.send_control_frame(FrameKind::Ping, StreamId::from_bits(self.ping_number));
        }

        // The parts of a large item do not wake the reader.
        if streams.receiving.take_jump(self.learned_window.size()) {
            self.jump_to_learned_window(id);
            return self.grant_credit(id);
        }

        let Some(round_trip) = self.round_trip.shortest() else { return };
        let Some(needed) = streams.receiving.measure_window(now, round_trip) else { return };

        self.learned_window.record(needed);
        self.grow_window(id, needed);
        self.grant_credit(id);
    }

    /// The learned size is that of the link, so the streams share it. Otherwise, streams that start fast and then become idle would
    /// use up the budget.
    fn jump_to_learned_window(&mut self, id: StreamId) {
        let growth = self.inbound_calls.memory.streams(&self.limits).window_growth();
        self.grow_window(id, self.learned_window.size().saturating_sub(growth));
    }

    fn grow_window(&mut self, id: StreamId, size: usize) {
        let budget = WindowGrowth::new(self.inbound_calls.memory.streams(&self.limits));
        if let Some(streams) = call_streams_mut(&mut self.outbound_calls, &mut self.inbound_calls, id) {
            streams.receiving.grow_window(size, budget);
        }
    }

    /// Discards the stream that the peer sends with a call, and tells the peer to stop.
    pub(crate) fn stop_reading(&mut self, id: StreamId) {
        if self.inbound_calls.stop_reading(id) {
            self.outbox.send_control_frame(FrameKind::Stop, id);
        }
    }

    /// Handles FINISH and RESET.
    pub(super) fn handle_stream_end(&mut self, frame: &Frame<'_>) -> Result<InboundAction, CloseReason> {
        let id = frame.header.stream_id;
        let end = match frame.header.kind {
            FrameKind::Finish => Ok(()),
            _ => {
                let status = decode_reset_status(frame)?;
                trace!(stream = ?id, status = %Printable(status.error_text()), "inbound stream aborted by the peer");
                Err(status)
            }
        };
        if !self.outbound_calls.owns(id) {
            return Ok(self.inbound_calls.handle_stream_end(id, end));
        }
        if self.outbound_calls.handle_stream_end(id, end) {
            self.outputs.push_back(ConnectionOutput::StreamReadable(id));
        }
        Ok(InboundAction::Nothing)
    }

    /// Handles CREDIT and STOP.
    pub(super) fn handle_flow_control(&mut self, frame: &Frame<'_>) -> Result<(), CloseReason> {
        let id = frame.header.stream_id;
        let credit = match frame.header.kind {
            FrameKind::Credit => Some(decode_credit(frame)?),
            _ => None,
        };
        let Some(streams) = call_streams_mut(&mut self.outbound_calls, &mut self.inbound_calls, id) else {
            return Ok(());
        };
        match credit {
            Some(bytes) => streams.sending.handle_credit(id, bytes)?,
            None => {
                trace!(stream = ?id, "outbound stream stopped by the peer");
                streams.sending.close();
            }
        }
        self.outputs.push_back(ConnectionOutput::StreamWritable(id));
        Ok(())
    }

    /// Resumes the writer when the outbox has room.
    fn park_writer(&mut self, id: StreamId) {
        // An earlier call of the slot has ended. Such calls would accumulate while the peer does not read.
        match self.parked_writers.iter_mut().find(|parked| parked.slot() == id.slot()) {
            Some(parked) => *parked = id,
            None => self.parked_writers.push(id),
        }
    }

    /// Wakes the writers that wait for room in the outbox.
    ///
    /// They take turns at being first. A writer with a large item and much credit fills the outbox alone, so it would also be the
    /// first to wait again.
    pub(super) fn resume_writers(&mut self) {
        if !self.parked_writers.is_empty() && !self.outbox.is_full() {
            self.writer_turn = self.writer_turn.wrapping_add(1);
            let first = usize::from(self.writer_turn) % self.parked_writers.len();
            self.parked_writers.sort_unstable();
            self.parked_writers.rotate_left(first);

            self.outputs.extend(self.parked_writers.drain(..).map(ConnectionOutput::StreamWritable));
        }
    }

    fn abort_oversized_item(&mut self, id: StreamId, max: usize) -> WriteStatus {
        let message = format!(
            "an item exceeds the {max} bytes that the peer accepts (limit: the peer's `Limits::message_bytes_max`)"
        );
        self.finish_stream(id, Err(Status::new(Reason::MessageTooLarge, Executed::Yes, message)));
        WriteStatus::Closed
    }
}

/// Returns the streams of a call that either end has opened.
fn call_streams_mut<'c>(
    outbound_calls: &'c mut OutboundCalls,
    inbound_calls: &'c mut InboundCalls,
    id: StreamId,
) -> Option<&'c mut CallStreams> {
    if outbound_calls.owns(id) { outbound_calls.streams_mut(id) } else { inbound_calls.streams_mut(id) }
}

fn call_ended_status() -> Status {
    Status::new(Reason::StreamAborted, Executed::Yes, "the call of this stream has ended")
}

fn decode_reset_status(frame: &Frame<'_>) -> Result<Status, CloseReason> {
    let status = ReplyHead::decode(frame.head).filter(|head| head.has_status_message());
    match status.map(|head| head.into_result(Bytes::copy_from_slice(frame.payload))) {
        Some(Err(status)) => Ok(status),
        _ => Err(CloseReason::violation(format_args!(
            "RESET of stream {:?} without a status",
            frame.header.stream_id
        ))),
    }
}

fn decode_credit(frame: &Frame<'_>) -> Result<u32, CloseReason> {
    let bytes = frame.head.first_chunk().map(|bytes| u32::from_le_bytes(*bytes));
    bytes.ok_or_else(|| {
        CloseReason::violation(format_args!(
            "CREDIT for stream {:?} without a number",
            frame.header.stream_id
        ))
    })
}

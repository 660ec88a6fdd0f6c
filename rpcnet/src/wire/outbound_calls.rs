//! The calls that this end has opened.

use std::time::Instant;

use bytes::Bytes;
use tracing::trace;

use super::{
    flow_control::{CallStreams, ReceivingStream},
    frame::{Frame, FrameKind, flags},
    head::{ReplyHead, WireResponse},
    limits::{Limits, STATUS_MESSAGE_MAX},
    memory::Reservation,
    outbox::OutboxPosition,
    output::{CloseReason, ConnectionOutput},
    partial_message::PartialMessage,
    shares::{Origin, Share, Shares},
    stream_id::StreamId,
};
use crate::base::{Executed, Reason, Status, text::Printable};

/// The state of the calls that this end has opened, by slot.
///
/// ```text
///          open             response, end of its stream, deadline, connection lost
/// Free ───────────▶ Open ──────────────────────────────────────────────────────▶ Done
///   ▲                 │ close: CANCEL is sent                                     │ close
///   └─────────────────┴──────────────────────────────────────────────────────────┘
/// ```
///
/// The received items of a stream can be read until `close`.
#[derive(Debug, Default)]
pub(super) struct OutboundCalls {
    opened_by_acceptor: bool,
    slots: Vec<OutboundSlot>,
    free_slots: Vec<u32>,
    last_sequence: u64,
    open_count: usize,
    /// The number of open calls with streams.
    stream_count: u32,
    /// The total of [`OpenCall::large_size`].
    large_calls_bytes: usize,
    /// Counted only after a call has had to wait, so that other connections do not pay for it.
    shares: Option<Shares>,
    /// The earliest deadline of all open calls, or an earlier one of a call that has ended.
    ///
    /// Most calls end long before their deadline. Instead of a timer per call, all open calls are scanned when this
    /// time is reached.
    earliest_deadline: Option<Instant>,
    /// Calls that ended while this end was sending a stream. Their writers must be notified.
    closed_streams: Vec<StreamId>,
}

#[derive(Debug)]
enum OutboundSlot {
    Free,
    Open(OpenCall),
    Done { id: StreamId, origin: Origin, streams: Option<Box<CallStreams>> },
}

#[derive(Debug)]
pub(super) struct OpenCall {
    pub(super) id: StreamId,
    origin: Origin,
    deadline: Option<Instant>,
    pub(super) queued_at: OutboxPosition,
    /// The bytes with which the call counts towards the server's `buffered_bytes_max`.
    large_size: usize,
    /// The received part of a response with several frames. Boxed because most responses have a single frame.
    partial_response: Option<Box<(ReplyHead, PartialMessage)>>,
    /// The response has been received, and its stream follows.
    response_received: bool,
    /// Present if the call has streams.
    streams: Option<Box<CallStreams>>,
}

/// A call that failed, or whose response stream failed.
#[derive(Debug)]
pub(super) enum EndedCall {
    Completed(StreamId, Result<WireResponse, Status>),
    StreamAborted(StreamId),
}

impl EndedCall {
    pub(super) fn id(&self) -> StreamId {
        match self {
            EndedCall::Completed(id, _) | EndedCall::StreamAborted(id) => *id,
        }
    }

    pub(super) fn into_output(self) -> ConnectionOutput {
        match self {
            EndedCall::Completed(id, result) => {
                ConnectionOutput::ResponseReceived { id, result, items_follow: false, source: None }
            }
            EndedCall::StreamAborted(id) => ConnectionOutput::StreamReadable(id),
        }
    }
}

/// The result of handling a frame of a response or of its stream.
#[derive(Debug)]
pub(super) enum FrameOutcome {
    /// More frames are needed.
    Incomplete,
    /// The response is complete or invalid. If `items_follow`, its stream begins.
    Response { id: StreamId, result: Result<WireResponse, Status>, items_follow: bool },
    /// Items or the end of the stream can be read.
    StreamReadable(StreamId),
    /// This end has aborted the stream because of an invalid item.
    StreamAborted(StreamId),
}

impl OutboundCalls {
    pub(super) fn new(opened_by_acceptor: bool) -> Self {
        Self { opened_by_acceptor, ..Self::default() }
    }

    /// Frees the table if all calls are closed.
    pub(super) fn release_buffers(&mut self) {
        if self.free_slots.len() == self.slots.len() {
            (self.slots, self.free_slots, self.shares) = Default::default();
        }
    }

    pub(super) fn large_calls_bytes(&self) -> usize {
        self.large_calls_bytes
    }

    /// Returns the number of calls that are not closed.
    pub(super) fn used_slots(&self) -> usize {
        self.slots.len() - self.free_slots.len()
    }

    pub(super) fn share_of(&mut self, origin: Origin) -> Share {
        self.shares.get_or_insert_with(|| count_shares(&self.slots)).get(origin)
    }

    pub(super) fn owns(&self, id: StreamId) -> bool {
        id.is_opened_by_acceptor() == self.opened_by_acceptor
    }

    pub(super) fn open_count(&self) -> usize {
        self.open_count
    }

    /// Returns the id for the next call.
    pub(super) fn next_id(&mut self, calls_max: u32) -> Result<StreamId, OpenError> {
        let slot = match self.free_slots.last() {
            Some(slot) => *slot,
            None if self.slots.len() < calls_max as usize => self.slots.len() as u32,
            None => return Err(OpenError::TooManyCalls),
        };
        StreamId::new(self.last_sequence + 1, slot, self.opened_by_acceptor).ok_or(OpenError::IdsExhausted)
    }

    /// Returns a call that ended while this end was sending a stream.
    pub(super) fn take_closed_stream(&mut self) -> Option<StreamId> {
        self.closed_streams.pop()
    }

    pub(super) fn has_closed_streams(&self) -> bool {
        !self.closed_streams.is_empty()
    }

    /// Returns the number of open calls with streams.
    pub(super) fn stream_count(&self) -> u32 {
        self.stream_count
    }

    /// Opens a call with an id from `next_id`.
    pub(super) fn open(
        &mut self,
        id: StreamId,
        origin: Origin,
        deadline: Option<Instant>,
        queued_at: OutboxPosition,
        large_size: usize,
        streams: Option<Box<CallStreams>>,
    ) {
        self.stream_count += u32::from(streams.is_some());
        let call = OutboundSlot::Open(OpenCall {
            id,
            origin,
            deadline,
            queued_at,
            large_size,
            partial_response: None,
            response_received: false,
            streams,
        });
        if id.slot() == self.slots.len() {
            self.slots.push(call);
        } else {
            self.free_slots.pop();
            self.slots[id.slot()] = call;
        }
        self.last_sequence = id.sequence();
        self.open_count += 1;
        self.large_calls_bytes += large_size;
        if let Some(shares) = &mut self.shares {
            shares.add_call(origin, large_size);
        }
        self.earliest_deadline = self.earliest_deadline.into_iter().chain(deadline).min();
    }

    /// Frees the slot of a call. Returns true if the call was still open and has to be cancelled at the peer.
    pub(super) fn close(&mut self, id: StreamId) -> bool {
        let (was_open, origin) = match self.slots.get(id.slot()) {
            Some(OutboundSlot::Open(call)) if call.id == id => (true, call.origin),
            Some(OutboundSlot::Done { id: done, origin, .. }) if *done == id => (false, *origin),
            _ => return false,
        };
        if was_open {
            self.mark_done(id);
        }
        if let Some(shares) = &mut self.shares {
            shares.release(origin, Share { calls: 1, bytes: 0 });
        }
        self.slots[id.slot()] = OutboundSlot::Free;
        self.free_slots.push(id.slot() as u32);
        was_open
    }

    /// Returns the streams of a call that is not closed.
    pub(super) fn streams_mut(&mut self, id: StreamId) -> Option<&mut CallStreams> {
        match self.slots.get_mut(id.slot())? {
            OutboundSlot::Open(call) if call.id == id => call.streams.as_deref_mut(),
            OutboundSlot::Done { id: done, streams, .. } if *done == id => streams.as_deref_mut(),
            _ => None,
        }
    }

    /// Returns the response or the item that the next bytes of a call continue.
    pub(super) fn partial_message(&mut self, id: StreamId) -> Option<&mut PartialMessage> {
        match self.slots.get_mut(id.slot()).filter(|slot| slot.is_open(id))? {
            OutboundSlot::Open(OpenCall { partial_response: Some(partial), .. }) => Some(&mut partial.1),
            OutboundSlot::Open(call) => call.streams.as_mut()?.receiving.partial_item(),
            OutboundSlot::Free | OutboundSlot::Done { .. } => None,
        }
    }

    /// Handles a frame of a response or of the stream that follows it. Ignores frames of calls that have ended.
    pub(super) fn handle_response_frame(
        &mut self,
        frame: &Frame<'_>,
        limits: &Limits,
    ) -> Result<FrameOutcome, CloseReason> {
        let id = frame.header.stream_id;
        let Some(OutboundSlot::Open(call)) = self.slots.get_mut(id.slot()).filter(|slot| slot.is_open(id))
        else {
            return Ok(FrameOutcome::Incomplete);
        };
        if call.response_received {
            return self.handle_item_frame(frame, limits);
        }
        if frame.header.kind == FrameKind::Pack {
            return Err(CloseReason::violation(format_args!("PACK for call {id:?} before its response")));
        }
        let items_follow = call.response_has_stream(frame);
        let result = match call.handle_response_frame(frame, limits.message_bytes_max) {
            Ok(None) => return Ok(FrameOutcome::Incomplete),
            Ok(Some((head, payload))) => head.into_result(payload),
            Err(status) => Err(status),
        };
        let is_unmarked = matches!(result, Ok((_, _, None)));
        let items_follow = items_follow && is_unmarked && call.start_response_stream(limits.stream_window);
        if !items_follow {
            self.mark_done(id);
        }
        Ok(FrameOutcome::Response { id, result, items_follow })
    }

    fn handle_item_frame(&mut self, frame: &Frame<'_>, limits: &Limits) -> Result<FrameOutcome, CloseReason> {
        let (id, last) = (frame.header.stream_id, frame.ends_item());
        let Some(streams) = self.streams_mut(id) else { return Ok(FrameOutcome::Incomplete) };
        match streams.receiving.handle_item_frame(frame, limits.message_bytes_max)? {
            None if last => Ok(FrameOutcome::StreamReadable(id)),
            None => Ok(FrameOutcome::Incomplete),
            Some(status) => {
                trace!(stream = ?id, status = %Printable(status.error_text()), "inbound stream aborted");
                streams.receiving.end(Err(status));
                self.mark_done(id);
                Ok(FrameOutcome::StreamAborted(id))
            }
        }
    }

    /// Ends a call with the response stream of the peer. Returns false if no such stream is open.
    pub(super) fn handle_stream_end(&mut self, id: StreamId, end: Result<(), Status>) -> bool {
        let Some(OutboundSlot::Open(call)) = self.slots.get_mut(id.slot()).filter(|slot| slot.is_open(id))
        else {
            return false;
        };
        if !call.response_received {
            return false;
        }
        call.streams.iter_mut().for_each(|streams| streams.receiving.end(end.clone()));
        self.mark_done(id);
        true
    }

    /// Ends the calls whose deadline has passed.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<EndedCall> {
        if self.earliest_deadline.is_none_or(|earliest| now < earliest) {
            return Vec::new();
        }
        let expired = self.fail_calls(|call| {
            call.deadline.filter(|deadline| *deadline <= now)?;
            let message = if call.response_received {
                "the deadline passed before the stream was complete"
            } else {
                "the deadline passed before the response arrived"
            };
            Some(Status::new(Reason::DeadlineExceeded, Executed::Unknown, message))
        });
        self.earliest_deadline = self.open_calls().filter_map(|call| call.deadline).min();
        expired
    }

    /// Ends each open call for which `status_for` returns a status.
    pub(super) fn fail_calls(
        &mut self,
        mut status_for: impl FnMut(&OpenCall) -> Option<Status>,
    ) -> Vec<EndedCall> {
        let failed: Vec<_> =
            self.open_calls().filter_map(|call| Some((call.id, status_for(call)?))).collect();
        failed.into_iter().map(|(id, status)| self.fail_call(id, status)).collect()
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        if self.open_count == 0 { None } else { self.earliest_deadline }
    }

    fn open_calls(&self) -> impl Iterator<Item = &OpenCall> {
        self.slots.iter().filter_map(|slot| match slot {
            OutboundSlot::Open(call) => Some(call),
            OutboundSlot::Free | OutboundSlot::Done { .. } => None,
        })
    }

    fn fail_call(&mut self, id: StreamId, status: Status) -> EndedCall {
        let ended = match &mut self.slots[id.slot()] {
            OutboundSlot::Open(OpenCall { response_received: true, streams: Some(streams), .. }) => {
                // The response has arrived, so the method has run.
                streams.receiving.end(Err(status.with_executed(Executed::Yes)));
                EndedCall::StreamAborted(id)
            }
            _ => EndedCall::Completed(id, Err(status)),
        };
        self.mark_done(id);
        ended
    }

    /// Ends a call. The received items of its stream remain readable.
    fn mark_done(&mut self, id: StreamId) {
        if let OutboundSlot::Open(call) = std::mem::replace(&mut self.slots[id.slot()], OutboundSlot::Free) {
            let mut streams = call.streams;
            self.stream_count -= u32::from(streams.is_some());
            if let Some(streams) = &mut streams
                && streams.sending.is_open()
            {
                streams.sending.close();
                self.closed_streams.push(id);
            }
            self.slots[id.slot()] = OutboundSlot::Done { id, origin: call.origin, streams };
            self.open_count -= 1;
            self.large_calls_bytes -= call.large_size;
            if let Some(shares) = &mut self.shares {
                shares.release(call.origin, Share { calls: 0, bytes: call.large_size });
            }
        }
    }
}

fn count_shares(slots: &[OutboundSlot]) -> Shares {
    let mut shares = Shares::default();
    for slot in slots {
        match slot {
            OutboundSlot::Free => {}
            OutboundSlot::Open(call) => shares.add_call(call.origin, call.large_size),
            OutboundSlot::Done { origin, .. } => shares.add_call(*origin, 0),
        }
    }
    shares
}

/// The reason why no further call can be opened.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum OpenError {
    TooManyCalls,
    IdsExhausted,
}

impl OutboundSlot {
    fn is_open(&self, id: StreamId) -> bool {
        matches!(self, OutboundSlot::Open(call) if call.id == id)
    }
}

impl OpenCall {
    /// Returns whether a stream follows the response. Only the first frame of the response announces it.
    fn response_has_stream(&mut self, frame: &Frame<'_>) -> bool {
        if self.partial_response.is_none() && frame.header.has_flag(flags::ITEMS) {
            self.streams.iter_mut().for_each(|streams| streams.response_stream_announced = true);
        }
        self.streams.as_ref().is_some_and(|streams| streams.response_stream_announced)
    }

    /// Starts to treat the frames of the call as items of its response stream.
    fn start_response_stream(&mut self, window: u32) -> bool {
        let Some(streams) = &mut self.streams else { return false };
        streams.receiving = ReceivingStream::new(window, Reservation::default());
        self.response_received = true;
        true
    }

    /// Adds a frame to the response. Returns the response when it is complete, and an error if it is invalid or too
    /// large.
    fn handle_response_frame(
        &mut self,
        frame: &Frame<'_>,
        message_bytes_max: u32,
    ) -> Result<Option<(ReplyHead, Bytes)>, Status> {
        let head = match &self.partial_response {
            Some(partial) => partial.0,
            None => ReplyHead::decode(frame.head).ok_or_else(|| {
                let message = "malformed response header: truncated or unknown outcome";
                Status::new(Reason::UndecodableResponse, Executed::Unknown, message)
            })?,
        };
        let length =
            self.partial_response.as_ref().map_or(0, |partial| partial.1.len()) + frame.header.payload_len;
        if !head.has_status_message() && length > message_bytes_max as usize {
            let message = format!(
                "the response exceeds the {message_bytes_max} bytes that this client accepts (limit: the client's \
                 `Limits::message_bytes_max`)"
            );
            return Err(Status::new(Reason::MessageTooLarge, Executed::Yes, message));
        }
        // The rest of a long status message is ignored, because it would be truncated.
        let is_truncated = head.has_status_message() && length >= STATUS_MESSAGE_MAX;
        let last = frame.header.has_flag(flags::END) || is_truncated;
        if last && self.partial_response.is_none() {
            return Ok(Some((head, Bytes::copy_from_slice(frame.payload))));
        }
        let partial =
            self.partial_response.get_or_insert_with(|| Box::new((head, PartialMessage::default())));
        partial.1.push(frame);
        let complete = if last { self.partial_response.take() } else { None };
        Ok(complete.map(|partial| (partial.0, partial.1.finish())))
    }
}

#[cfg(any(test, fuzzing))]
impl OutboundCalls {
    pub(in crate::wire) fn closed_stream_count(&self) -> usize {
        self.closed_streams.len()
    }

    /// Adds the resources of these calls to `usage`, and checks the counters.
    pub(in crate::wire) fn audit(&self, usage: &mut super::ConnectionUsage) {
        let free = self.slots.iter().filter(|slot| matches!(slot, OutboundSlot::Free)).count();
        let with_streams = self.open_calls().filter(|call| call.streams.is_some()).count();
        assert_eq!(self.open_count, self.open_calls().count(), "open calls");
        assert_eq!(self.free_slots.len(), free, "free slots");
        assert_eq!(self.stream_count as usize, with_streams, "calls with streams");
        assert_eq!(self.large_calls_bytes, self.open_calls().map(|call| call.large_size).sum::<usize>());
        usage.outbound_calls += self.slots.len() - free;
        for slot in &self.slots {
            let streams = match slot {
                OutboundSlot::Free => None,
                OutboundSlot::Done { streams, .. } => streams.as_deref(),
                OutboundSlot::Open(call) => {
                    usage.response_bytes +=
                        call.partial_response.as_ref().map_or(0, |partial| partial.1.len());
                    call.streams.as_deref()
                }
            };
            if let Some(streams) = streams {
                streams.receiving.audit(usage);
            }
        }
    }
}

//! The calls that the peer has opened.

mod slot;
mod stalls;
pub(super) mod usage;

use std::time::Instant;

use bytes::Bytes;
use tracing::trace;

use self::slot::{ExpiredCall, InboundSlot, RunningCall};
use super::{
    flow_control::{CallStreams, ReceivingStream, SendingStream},
    frame::{Frame, FrameKind, flags},
    head::CallHead,
    limits::{Limits, too_many_streams},
    memory::{ConnectionMemory, Reservation},
    output::{CloseReason, IncomingCall},
    partial_message::PartialMessage,
    stream_id::StreamId,
};
use crate::base::{Executed, Reason, Status, text::Printable, time::saturating_add};

/// The state of the calls that the peer has opened, by slot.
///
/// ```text
///        CALL              END              response, end of its stream, deadline
/// Free ───────▶ Receiving ──────▶ Running ─────────────────────────▶ Free
///                   │ rejected, deadline                             ▲
///                   └──────────────────▶ Discarding ─────────────────┘
///                                                   END or CANCEL
/// ```
///
/// CANCEL frees a slot in any state.
#[derive(Debug)]
pub(super) struct InboundCalls {
    opened_by_acceptor: bool,
    slots: Vec<InboundSlot>,
    /// The number of slots that the peer has ever used. `slots` is shorter after its memory was released.
    slots_used: usize,
    last_accepted: StreamId,
    live_count: usize,
    /// The number of calls with streams.
    stream_count: u32,
    pub(super) memory: ConnectionMemory,
    /// The next time to check the calls: the earliest of their deadlines and `stall_check`. It can be too early, because it is not
    /// updated when a call ends.
    earliest_deadline: Option<Instant>,
    /// Boxed, because an idle connection has none.
    stall_check: Option<Box<stalls::StallCheck>>,
    /// Ended calls with streams. Their readers and writers must be notified.
    closed_streams: Vec<StreamId>,
}

/// The action that a frame of the peer requires.
#[derive(Debug)]
pub(super) enum InboundAction {
    /// No action.
    Nothing,
    /// The arguments are complete: run the method.
    Run(IncomingCall),
    /// Respond with this status. The method does not run.
    Reject(StreamId, Status),
    /// Stop the handler.
    Cancel(StreamId),
    /// Items or the end of the peer's stream can be read.
    StreamReadable(StreamId),
    /// This end has aborted the peer's stream: tell the peer to stop.
    StopReading(StreamId),
}

impl InboundCalls {
    pub(super) fn new(opened_by_acceptor: bool, memory: ConnectionMemory) -> Self {
        let last_accepted = StreamId::from_bits(0);
        Self {
            opened_by_acceptor,
            slots: Vec::new(),
            last_accepted,
            live_count: 0,
            stream_count: 0,
            slots_used: 0,
            memory,
            earliest_deadline: None,
            stall_check: None,
            closed_streams: Vec::new(),
        }
    }

    /// Frees the table if there are no calls.
    pub(super) fn release_buffers(&mut self) {
        if self.live_count == 0 {
            self.slots = Vec::new();
            self.stall_check = None;
        }
        self.memory.release_buffers();
    }

    pub(super) fn last_accepted(&self) -> StreamId {
        self.last_accepted
    }

    pub(super) fn live_count(&self) -> usize {
        self.live_count
    }

    /// Returns an ended call with streams.
    pub(super) fn take_closed_stream(&mut self) -> Option<StreamId> {
        self.closed_streams.pop()
    }

    pub(super) fn has_closed_streams(&self) -> bool {
        !self.closed_streams.is_empty()
    }

    /// Handles the first frame of a call. Rejects the call if `admit` is false, because this end is draining.
    #[inline]
    pub(super) fn handle_call(
        &mut self,
        now: Instant,
        frame: &Frame<'_>,
        limits: &Limits,
        admit: bool,
    ) -> Result<InboundAction, CloseReason> {
        let (id, end) = (frame.header.stream_id, frame.header.has_flag(flags::END));
        self.check_new_id(id, limits)?;
        self.last_accepted = id;
        if id.slot() >= self.slots.len() {
            self.slots.resize_with(id.slot() + 1, || InboundSlot::Free);
            self.slots_used = self.slots_used.max(self.slots.len());
        }
        self.live_count += 1;
        let checked = decode_call_head(frame, admit)
            .and_then(|head| Ok((self.check_limits(frame, &head, limits)?, head)));
        let (memory, head) = match checked {
            Ok(checked) => checked,
            Err(status) => return Ok(self.reject_call(id, end, status)),
        };
        let deadline = head.timeout.map(|timeout| saturating_add(now, timeout));
        self.earliest_deadline = self.earliest_deadline.into_iter().chain(deadline).min();
        self.stream_count += u32::from(head.streaming);
        let payload = if end { Bytes::copy_from_slice(frame.payload) } else { Bytes::new() };
        let call = IncomingCall { id, head, deadline, payload, memory };
        if end {
            return Ok(self.start_call(call, limits));
        }
        self.slots[id.slot()] =
            InboundSlot::Receiving(Box::new(call), PartialMessage::new(frame.payload).into());
        self.schedule_stall_check(now);
        Ok(InboundAction::Nothing)
    }

    /// Handles a further frame of the arguments, or a frame of the stream after them.
    pub(super) fn handle_data(
        &mut self,
        frame: &Frame<'_>,
        limits: &Limits,
    ) -> Result<InboundAction, CloseReason> {
        let (id, end) = (frame.header.stream_id, frame.header.has_flag(flags::END));
        match self.slots.get_mut(id.slot()) {
            Some(InboundSlot::Receiving(call, arguments))
                if call.id == id && frame.header.kind != FrameKind::Pack =>
            {
                let fits = check_arguments_len(arguments.len() + frame.header.payload_len, limits);
                if let Err(status) = fits.and_then(|()| call.memory.grow(frame.header.payload_len)) {
                    return Ok(self.reject_call(id, end, status));
                }
                arguments.push(frame);
                self.record_progress(frame.header.payload_len);
                if end
                    && let InboundSlot::Receiving(call, arguments) =
                        std::mem::replace(&mut self.slots[id.slot()], InboundSlot::Free)
                {
                    return Ok(self.start_call(IncomingCall { payload: arguments.finish(), ..*call }, limits));
                }
                Ok(InboundAction::Nothing)
            }
            Some(InboundSlot::Running(RunningCall { id: running, streams: Some(_), .. }))
                if *running == id =>
            {
                self.handle_item_frame(frame, limits)
            }
            Some(InboundSlot::Discarding(discarding)) if *discarding == id => {
                if end {
                    self.free_slot(id);
                }
                Ok(InboundAction::Nothing)
            }
            // The frame was sent before the peer received the response.
            Some(slot) if id.sequence() <= self.last_accepted.sequence() && !slot.has_id(id) => {
                Ok(InboundAction::Nothing)
            }
            None if id.sequence() <= self.last_accepted.sequence() && id.slot() < self.slots_used => {
                Ok(InboundAction::Nothing)
            }
            _ => Err(CloseReason::violation(format_args!("unexpected data for call {id:?}"))),
        }
    }

    /// Handles a frame that carries whole items of the peer's stream, or a fragment of one item.
    fn handle_item_frame(
        &mut self,
        frame: &Frame<'_>,
        limits: &Limits,
    ) -> Result<InboundAction, CloseReason> {
        let (id, last) = (frame.header.stream_id, frame.ends_item());
        let Some(streams) = self.streams_mut(id) else { return Ok(InboundAction::Nothing) };
        Ok(match streams.receiving.handle_item_frame(frame, limits.message_bytes_max)? {
            Some(status) => {
                trace!(stream = ?id, status = %Printable(&status), "inbound stream aborted");
                streams.receiving.end(Err(status));
                InboundAction::StopReading(id)
            }
            None if last => InboundAction::StreamReadable(id),
            None => InboundAction::Nothing,
        })
    }

    /// Ends the peer's stream, as complete or with an error.
    pub(super) fn handle_stream_end(&mut self, id: StreamId, end: Result<(), Status>) -> InboundAction {
        let Some(streams) = self.streams_mut(id) else { return InboundAction::Nothing };
        streams.receiving.end(end);
        InboundAction::StreamReadable(id)
    }

    /// Returns the streams of a running call.
    pub(super) fn streams_mut(&mut self, id: StreamId) -> Option<&mut CallStreams> {
        match self.slots.get_mut(id.slot())? {
            InboundSlot::Running(running) if running.id == id => running.streams.as_deref_mut(),
            _ => None,
        }
    }

    /// Returns the arguments or the item that the next bytes of a call continue.
    pub(super) fn partial_message(&mut self, id: StreamId) -> Option<&mut PartialMessage> {
        match self.slots.get_mut(id.slot()).filter(|slot| slot.has_id(id))? {
            InboundSlot::Receiving(_, arguments) => Some(arguments),
            InboundSlot::Running(call) => call.streams.as_mut()?.receiving.partial_item(),
            InboundSlot::Free | InboundSlot::Discarding(_) => None,
        }
    }

    /// Discards the peer's stream. Returns true if the peer has to be told to stop.
    pub(super) fn stop_reading(&mut self, id: StreamId) -> bool {
        let Some(streams) = self.streams_mut(id) else { return false };
        let open = streams.receiving.is_open();
        streams.receiving.discard();
        open
    }

    /// Aborts the streams of all calls because the connection is closed. Returns the calls that have streams.
    pub(super) fn abort_streams(&mut self, status: &Status) -> Vec<StreamId> {
        let calls_with_streams = self.slots.iter_mut().filter_map(|slot| match slot {
            InboundSlot::Running(RunningCall { id, streams: Some(streams), .. }) => Some((*id, streams)),
            _ => None,
        });
        calls_with_streams
            .map(|(id, streams)| {
                streams.receiving.end(Err(status.clone()));
                streams.sending.close();
                id
            })
            .collect()
    }

    /// Handles CANCEL. Ignores it if the call has already ended.
    pub(super) fn handle_cancel(&mut self, id: StreamId) -> InboundAction {
        match self.slots.get(id.slot()).filter(|slot| slot.has_id(id)) {
            None => InboundAction::Nothing,
            Some(InboundSlot::Running(_)) => {
                self.free_slot(id);
                InboundAction::Cancel(id)
            }
            Some(InboundSlot::Receiving(..) | InboundSlot::Discarding(_) | InboundSlot::Free) => {
                self.free_slot(id);
                InboundAction::Nothing
            }
        }
    }

    /// Returns whether the handler of the call has to run and the peer waits for the response.
    pub(super) fn is_running(&self, id: StreamId) -> bool {
        matches!(self.slots.get(id.slot()), Some(InboundSlot::Running(running)) if running.id == id)
    }

    /// Records that the response is being sent. Returns false if the peer has cancelled the call or already has a
    /// response.
    ///
    /// A response stream follows if `window` is present. It is the number of bytes that can be sent before the first
    /// CREDIT.
    pub(super) fn start_response(&mut self, id: StreamId, window: Option<u32>) -> bool {
        let Some(InboundSlot::Running(running)) =
            self.slots.get_mut(id.slot()).filter(|slot| slot.has_id(id))
        else {
            return false;
        };
        if running.response_sent {
            return false;
        }
        match (window, &mut running.streams) {
            (Some(window), Some(streams)) => {
                streams.sending = SendingStream::with_window(window);
                running.response_sent = true;
            }
            _ => self.free_slot(id),
        }
        true
    }

    /// Ends a call with its response stream. Returns false if no such stream is open.
    pub(super) fn finish_response_stream(&mut self, id: StreamId) -> bool {
        let replied = matches!(
            self.slots.get(id.slot()),
            Some(InboundSlot::Running(RunningCall { id: running, response_sent: true, .. })) if *running == id
        );
        if replied {
            self.free_slot(id);
        }
        replied
    }

    /// Ends the calls whose deadline has passed, and stalled ones.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<ExpiredCall> {
        if self.earliest_deadline.is_none_or(|earliest| now < earliest) {
            return Vec::new();
        }
        let mut expired: Vec<_> = self.slots.iter().filter_map(|slot| slot.expired_call(now)).collect();
        for call in &expired {
            if call.was_running {
                self.free_slot(call.id);
            } else {
                self.discard_arguments(call.id);
            }
        }
        self.earliest_deadline = self.slots.iter().filter_map(InboundSlot::deadline).min();
        self.reject_stalled_calls(now, &mut expired);
        expired
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        if self.live_count == 0 { None } else { self.earliest_deadline }
    }

    fn check_new_id(&self, id: StreamId, limits: &Limits) -> Result<(), CloseReason> {
        let violation = if id.is_opened_by_acceptor() != self.opened_by_acceptor {
            "has the role bit of the other end"
        } else if id.sequence() <= self.last_accepted.sequence() {
            "has a sequence number that is not higher than the last one"
        } else if id.slot() >= limits.calls_max as usize {
            "has a slot above the limit `calls_max`"
        } else if id.slot() > self.slots_used {
            // Without this rule, a peer could choose a high slot number and make this end allocate a large table.
            "skips a slot"
        } else if !matches!(self.slots.get(id.slot()), None | Some(InboundSlot::Free)) {
            "has a slot that is in use"
        } else {
            return Ok(());
        };
        Err(CloseReason::violation(format_args!("new call with an invalid id: {id:?} {violation}")))
    }

    /// Checks the first frame of a call against the limits, and reserves memory for it.
    #[inline]
    fn check_limits(
        &self,
        frame: &Frame<'_>,
        head: &CallHead,
        limits: &Limits,
    ) -> Result<Reservation, Status> {
        if frame.header.has_flag(flags::STREAMING) && self.stream_count >= limits.streams_max {
            return Err(too_many_streams(self.stream_count));
        }
        check_arguments_len(frame.payload.len(), limits)?;
        self.memory.reserve_call(
            head,
            frame.head.len(),
            frame.payload.len(),
            frame.header.has_flag(flags::END),
        )
    }

    /// Marks a call with complete arguments as running.
    #[inline]
    fn start_call(&mut self, call: IncomingCall, limits: &Limits) -> InboundAction {
        let streams = call.head.streaming.then(|| {
            let receiving =
                || ReceivingStream::new(limits.stream_window, Reservation::new(&self.memory.items));
            Box::new(CallStreams {
                receiving: call.head.items_follow.then(receiving).unwrap_or_default(),
                ..CallStreams::default()
            })
        });
        let IncomingCall { id, deadline, .. } = call;
        self.slots[id.slot()] = InboundSlot::Running(RunningCall {
            id,
            method: call.head.method,
            deadline,
            response_sent: false,
            streams,
        });
        InboundAction::Run(call)
    }

    /// Rejects a call and discards the arguments that are still to arrive.
    fn reject_call(&mut self, id: StreamId, end: bool, status: Status) -> InboundAction {
        if end {
            self.free_slot(id);
        } else {
            self.discard_arguments(id);
        }
        InboundAction::Reject(id, status)
    }

    fn discard_arguments(&mut self, id: StreamId) {
        self.replace_slot(id, InboundSlot::Discarding(id));
    }

    fn free_slot(&mut self, id: StreamId) {
        self.replace_slot(id, InboundSlot::Free);
        self.live_count -= 1;
    }

    /// Replaces a slot and updates the counters.
    fn replace_slot(&mut self, id: StreamId, slot: InboundSlot) {
        match std::mem::replace(&mut self.slots[id.slot()], slot) {
            InboundSlot::Receiving(call, _) => {
                self.stream_count -= u32::from(call.head.streaming);
            }
            InboundSlot::Running(RunningCall { id, streams: Some(_), .. }) => {
                self.stream_count -= 1;
                self.closed_streams.push(id);
            }
            InboundSlot::Running(_) | InboundSlot::Discarding(_) | InboundSlot::Free => {}
        }
    }
}

pub(crate) fn check_arguments_len(length: usize, limits: &Limits) -> Result<(), Status> {
    let max = limits.message_bytes_max;
    if length <= max as usize {
        return Ok(());
    }
    let message = format!(
        "the arguments exceed the {max} bytes that the server accepts (limit: the server's `Limits::message_bytes_max`)"
    );
    Err(Status::new(Reason::MessageTooLarge, Executed::No, message))
}

/// Decodes the head of a call. Returns an error if the call must not run.
#[inline]
fn decode_call_head(frame: &Frame<'_>, admit: bool) -> Result<CallHead, Status> {
    if !admit {
        let message = "the server is shutting down and accepts no new calls";
        return Err(Status::new(Reason::Draining, Executed::No, message));
    }
    let head = CallHead::decode(frame.head, frame.header.flags).ok_or_else(|| {
        let message = "malformed call header: truncated or invalid field";
        Status::new(Reason::UndecodableArguments, Executed::No, message)
    })?;
    if head.timeout.is_some_and(|timeout| timeout.is_zero()) {
        return Err(Status::new(
            Reason::DeadlineExceeded,
            Executed::No,
            "the deadline had passed when the call arrived",
        ));
    }
    Ok(head)
}

#[cfg(any(test, fuzzing))]
impl InboundCalls {
    pub(in crate::wire) fn closed_stream_count(&self) -> usize {
        self.closed_streams.len()
    }

    /// Adds the resources of these calls to `usage`, and checks the counters.
    pub(in crate::wire) fn audit(&self, usage: &mut super::ConnectionUsage) {
        let (mut live, mut with_streams, mut incomplete) = (0, 0, 0);
        for slot in &self.slots {
            live += usize::from(!matches!(slot, InboundSlot::Free));
            match slot {
                InboundSlot::Receiving(call, arguments) => {
                    with_streams += u32::from(call.head.streaming);
                    incomplete += arguments.len();
                }
                InboundSlot::Running(RunningCall { streams: Some(streams), .. }) => {
                    with_streams += 1;
                    streams.receiving.audit(usage);
                }
                InboundSlot::Running(_) | InboundSlot::Discarding(_) | InboundSlot::Free => {}
            }
        }
        assert_eq!(self.live_count, live, "calls that have not ended");
        assert_eq!(self.stream_count, with_streams, "calls with streams");
        usage.inbound_calls += live;
        usage.incomplete_bytes += incomplete;
    }
}

//! The state of one call that the peer has opened.

use std::time::Instant;

use crate::{
    base::{Executed, MethodId, Reason, Status},
    wire::{
        flow_control::CallStreams, output::IncomingCall, partial_message::PartialMessage, stream_id::StreamId,
    },
};

/// See the diagram of [`InboundCalls`](super::InboundCalls).
#[derive(Debug)]
pub(super) enum InboundSlot {
    Free,
    /// The call and the received part of its arguments. Boxed because most calls have a single frame and are never in this state.
    Receiving(Box<IncomingCall>, Box<PartialMessage>),
    Running(RunningCall),
    Discarding(StreamId),
}

/// A call with complete arguments.
#[derive(Debug)]
pub(super) struct RunningCall {
    pub(super) id: StreamId,
    pub(super) method: MethodId,
    pub(super) deadline: Option<Instant>,
    /// The response has been sent, and its stream follows.
    pub(super) response_sent: bool,
    /// Present if the call has streams.
    pub(super) streams: Option<Box<CallStreams>>,
}

/// A call whose deadline has passed, or whose arguments have stalled.
#[derive(Debug)]
pub(in crate::wire) struct ExpiredCall {
    pub(in crate::wire) id: StreamId,
    pub(in crate::wire) status: Status,
    pub(in crate::wire) was_running: bool,
    /// The response has been sent, so only its stream is aborted.
    pub(in crate::wire) response_sent: bool,
}

impl InboundSlot {
    pub(super) fn id(&self) -> Option<StreamId> {
        match self {
            InboundSlot::Free => None,
            InboundSlot::Receiving(call, _) => Some(call.id),
            InboundSlot::Running(RunningCall { id, .. }) | InboundSlot::Discarding(id) => Some(*id),
        }
    }

    pub(super) fn has_id(&self, id: StreamId) -> bool {
        self.id() == Some(id)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match self {
            InboundSlot::Receiving(call, _) => call.deadline,
            InboundSlot::Running(RunningCall { deadline, .. }) => *deadline,
            InboundSlot::Free | InboundSlot::Discarding(_) => None,
        }
    }

    pub(super) fn expired_call(&self, now: Instant) -> Option<ExpiredCall> {
        self.deadline().filter(|deadline| *deadline <= now)?;
        let (was_running, response_sent) = match self {
            InboundSlot::Running(call) => (true, call.response_sent),
            _ => (false, false),
        };
        let (executed, when) = match (was_running, response_sent) {
            (true, true) => (Executed::Yes, "before the stream was complete"),
            (true, false) => (Executed::Unknown, "while the method ran"),
            (false, _) => (Executed::No, "before the arguments were complete"),
        };
        let status = Status::new(Reason::DeadlineExceeded, executed, format!("the deadline passed {when}"));
        Some(ExpiredCall { id: self.id()?, status, was_running, response_sent })
    }
}

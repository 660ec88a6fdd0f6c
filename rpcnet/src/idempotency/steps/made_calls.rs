//! The calls that the function of a step makes, and which of them belong to the step. Pure.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::journal::{CallId, CallIndex, CallKind};

/// The method of the handler that runs a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StepKind {
    /// `Context::step`: the journal has only the responses of its calls.
    Calls,
    /// `Context::record_step`: the journal also has the value of its future.
    Future,
}

/// The calls that the function of a step has made since its last start.
#[derive(Debug, Default)]
pub(super) struct MadeCalls {
    pub(super) has_call: bool,
    pub(super) has_effect: bool,
    /// The method of the first keyed call, and the request id that the function has given to it.
    keyed_call: Option<(u64, Option<Uuid>)>,
    pub(super) sent_keyed_call: Option<CallIndex>,
    pub(super) lacks_keyed_response: bool,
    /// The calls whose last attempt has ended without a final response.
    failed: BTreeSet<CallId>,
    /// Whether a method has marked its error as not executed.
    pub(super) was_rejected: bool,
    /// The last error that a method has returned.
    pub(super) error: Option<String>,
}

/// How a step handles a call.
#[derive(Debug, Clone, Copy)]
pub(super) enum Handling {
    /// Replays it from the journal, or sends and records it.
    Record(CallId),
    /// Sends it as the handler would outside of a step.
    PassThrough,
    Refuse,
}

impl MadeCalls {
    /// `id` is `None` if the method is neither keyed nor idempotent.
    pub(super) fn add(&mut self, step: StepKind, id: Option<CallId>, request_id: Option<Uuid>) -> Handling {
        self.has_call = true;

        match (id, step) {
            (Some(id), _) if id.kind == CallKind::Keyed => self.add_keyed(step, id, request_id),
            (Some(id), _) => Handling::Record(id),
            (None, StepKind::Future) => Handling::PassThrough,
            (None, StepKind::Calls) => Handling::Refuse,
        }
    }

    fn add_keyed(&mut self, step: StepKind, id: CallId, request_id: Option<Uuid>) -> Handling {
        let call = (id.method, request_id);

        match (self.keyed_call, step) {
            (None, _) => self.keyed_call = Some(call),
            (Some(_), StepKind::Calls) => return Handling::Refuse,
            // The future retries its call. Outside of the step, its server would look for another record, and run it again.
            (Some(first), StepKind::Future) if first == call => {}
            // A rerun repeats the failed call, and a fallback would take effect beside it.
            (Some(_), StepKind::Future) if self.failed.iter().any(|id| id.kind == CallKind::Keyed) => {
                return Handling::Refuse;
            }
            (Some(_), StepKind::Future) => return Handling::PassThrough,
        }

        self.lacks_keyed_response = true;
        Handling::Record(id)
    }

    pub(super) fn handle_response(&mut self, id: CallId) {
        self.failed.remove(&id);
        if id.kind == CallKind::Keyed {
            self.lacks_keyed_response = false;
        }
    }

    pub(super) fn handle_failure(&mut self, id: CallId) {
        self.failed.insert(id);
    }

    pub(super) fn has_failure(&self) -> bool {
        !self.failed.is_empty()
    }
}

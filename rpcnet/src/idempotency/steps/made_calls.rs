//! The calls that the function of a step makes, and which of them belong to the step. Pure.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::journal::{CallId, CallIndex, CallKind, Journal};
use crate::base::Status;

const UNREPEATABLE: &str = "a step can call one keyed method, and methods with `read` or `idempotent`";

/// The method of the handler that runs a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StepKind {
    /// `Context::step`: the journal has only the responses of its calls.
    Calls,
    /// `Context::record_step`: the journal also has the value of its future.
    Future,
    /// `Context::run_step`: the journal has the value of its future, and the response of its keyed call.
    Value,
}

/// The calls that the function of a step has made since its last start.
#[derive(Debug, Default)]
pub(super) struct MadeCalls {
    pub(super) has_call: bool,
    pub(super) has_effect: bool,
    keyed_call: Option<KeyedCall>,
    pub(super) sent_keyed_call: Option<CallIndex>,
    pub(super) lacks_keyed_response: bool,
    /// Whether a call has got [`Handling::Reordered`].
    pub(super) is_reordered: bool,
    /// The calls whose last attempt has ended without a final response.
    failed: BTreeSet<CallId>,
    /// Whether a method has marked its error as not executed.
    pub(super) was_rejected: bool,
    /// The last error that a method has returned.
    pub(super) error: Option<String>,
    /// Whether the final response of the keyed call is an error.
    pub(super) has_keyed_error: bool,
    /// Whether a call that is not recorded has ended without a final response.
    pub(super) lacks_other_response: bool,
    /// Why the last attempt of the keyed call has no response.
    pub(super) keyed_failure: Option<Status>,
    /// The reason for which a call was refused.
    pub(super) refusal: Option<&'static str>,
}

/// The first keyed call of a function, which gets the id of the step.
#[derive(Debug, Clone, Copy)]
struct KeyedCall {
    id: CallId,
    given_id: Option<Uuid>,
    /// Its place in the journal. `None` if the journal has refused it.
    index: Option<CallIndex>,
    /// Whether another call of the function may have come first in an earlier run.
    may_be_reordered: bool,
}

/// How a step handles a call.
#[derive(Debug, Clone, Copy)]
pub(super) enum Handling {
    /// Replays it from the journal, or sends and records it.
    Record(CallId),
    /// Sends it as the handler would outside of a step.
    PassThrough,
    /// Fails it with this message.
    Refuse(&'static str),
    /// Fails it and the whole run, because its first keyed call may have got the result of this one.
    Reordered,
}

impl MadeCalls {
    /// `id` is `None` if the method is neither keyed nor idempotent. `given_id` is the request id, unless the client has generated it.
    pub(super) fn add(&mut self, step: StepKind, id: Option<CallId>, given_id: Option<Uuid>) -> Handling {
        self.has_call = true;

        match (id, step) {
            (Some(id), _) if id.kind == CallKind::Keyed => self.add_keyed(step, id, given_id),
            (_, StepKind::Value) => Handling::PassThrough,
            (Some(id), _) => Handling::Record(id),
            (None, StepKind::Future) => Handling::PassThrough,
            (None, StepKind::Calls) => Handling::Refuse(UNREPEATABLE),
        }
    }

    fn add_keyed(&mut self, step: StepKind, id: CallId, given_id: Option<Uuid>) -> Handling {
        let Some(first) = self.keyed_call else {
            self.keyed_call = Some(KeyedCall { id, given_id, index: None, may_be_reordered: false });
            self.lacks_keyed_response = true;
            return Handling::Record(id);
        };
        if step == StepKind::Calls {
            return Handling::Refuse(UNREPEATABLE);
        }

        // The future retries its call. Outside of the step, its server would look for another record, and run it again.
        let has_same_id = first.id.method == id.method && given_id.is_some() && first.given_id == given_id;
        if has_same_id && first.id == id && first.index.is_some() {
            return Handling::Record(id);
        }

        if step == StepKind::Value {
            return Handling::Refuse("makes a second keyed call; give each one its own step");
        }

        // This call may have run under the id of the step, and would run again under its own.
        if first.may_be_reordered {
            self.is_reordered = true;
            return Handling::Reordered;
        }
        // A rerun repeats the failed call, and a fallback would take effect beside it.
        if self.lacks_keyed_response {
            return Handling::Refuse(
                "the first keyed call of the step has no response, so a further one must not start",
            );
        }
        if has_same_id {
            return Handling::Refuse(
                "the step has used this request id with other arguments; give each call its own step",
            );
        }
        Handling::PassThrough
    }

    /// Returns the place of the first keyed call in the journal, once it has one.
    pub(super) fn keyed_index(&self) -> Option<CallIndex> {
        self.keyed_call?.index
    }

    pub(super) fn has_keyed_call(&self) -> bool {
        self.keyed_call.is_some()
    }

    /// Notes the place of the first keyed call, and compares it with the call that the journal has there.
    pub(super) fn handle_keyed_index(&mut self, journal: &mut Journal, index: CallIndex, step_id: Uuid) {
        let Some(call) = &mut self.keyed_call else { return };
        let (recorded, has_step_id) = (journal.call(index), call.given_id == Some(step_id));

        let differs = match (recorded.given_id, call.given_id) {
            (Some(recorded), Some(given)) => recorded != given,
            _ => recorded.id != call.id,
        };
        // The journal does not show the first call of a run in its gap.
        call.may_be_reordered = differs || journal.header.gap_since.is_some() && !has_step_id;
        call.index = Some(index);

        if !differs && recorded.given_id.is_none() && call.given_id.is_some() {
            journal.call_mut(index).given_id = call.given_id;
        }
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

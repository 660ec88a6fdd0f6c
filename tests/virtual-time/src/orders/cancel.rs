//! The notes of the operator about the cancels of one order.

use rpcnet::{
    prelude::Uuid,
    requests::{RequestInfo, RequestState, StepInfo, StepState, UndoState},
};
use tokio::time::Instant;

/// An order that the operator has cancelled, or may have cancelled.
#[derive(Debug)]
pub(super) struct Cancel {
    pub(super) key: Uuid,
    /// The time of the first call that may have cancelled it.
    pub(super) sent_at: Instant,
    /// The time of the first response, and the request in it.
    pub(super) response: Option<(Instant, RequestInfo)>,
    /// Whether the operator may have ended it without its undo.
    pub(super) skips_undo: bool,
    /// Whether it has waited for a version with an undo.
    pub(super) has_lacked_undo: bool,
    /// Whether it has waited for a version that fits its steps or fields.
    pub(super) has_lacked_fit: bool,
    /// The request after the end of all orders, unless it has expired.
    pub(super) last_state: Option<RequestInfo>,
}

impl Cancel {
    pub(super) fn new(key: Uuid, sent_at: Instant) -> Self {
        Self {
            key,
            sent_at,
            response: None,
            skips_undo: false,
            has_lacked_undo: false,
            has_lacked_fit: false,
            last_state: None,
        }
    }

    fn request(&self) -> Option<&RequestInfo> {
        self.response.as_ref().map(|(_, request)| request)
    }

    /// Returns whether the response has announced an undo.
    pub(super) fn has_undo(&self) -> bool {
        self.request().is_some_and(|request| request.undo.is_some())
    }

    /// Returns whether the response allows an effect of the handler's step with this id. Without a response, each effect is possible.
    pub(super) fn allows(&self, step_id: Option<Uuid>) -> bool {
        let may_have_effect = |step: &StepInfo| step.id == step_id && step.state != StepState::NotExecuted;
        self.request().is_none_or(|request| step_id.is_some() && handler_steps(request).any(may_have_effect))
    }

    /// Returns whether the step with this id had no value at the time of the response.
    pub(super) fn was_in_doubt(&self, step_id: Option<Uuid>) -> bool {
        let mut steps = self.request().into_iter().flat_map(handler_steps);
        steps.any(|step| step_id.is_some() && step.id == step_id && step.value.is_none())
    }

    /// Compares the last state with the response, and returns the rule that it breaks.
    pub(super) fn check_last_state(&self) -> Result<(), &'static str> {
        let (Some(first), Some(last)) = (self.request(), &self.last_state) else { return Ok(()) };

        if last.state != RequestState::Cancelled {
            Err("it is not shown as cancelled")
        } else if handler_steps(last).count() != handler_steps(first).count() {
            Err("it has begun a step after its cancel")
        } else if self.has_undo() && !self.skips_undo && last.undo != Some(UndoState::Done) {
            Err("its undo is not shown as done")
        } else {
            Ok(())
        }
    }
}

fn handler_steps(request: &RequestInfo) -> impl Iterator<Item = &StepInfo> {
    request.steps.iter().filter(|step| !step.is_undo)
}

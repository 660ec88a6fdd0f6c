//! The outcomes of the calls that a handler makes. `CallError::App` cannot show whether its method has run, so the context keeps this.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Instant,
};

use uuid::Uuid;

use super::{Context, Request, Response};
use crate::{
    base::{Executed, OnBehalfOf, Reason, ResponseKind, Status},
    descriptor::Idempotency,
};

tokio::task_local! {
    /// Set while the function of a step runs.
    pub(crate) static STEP: Arc<NestedOutcome>;
}

/// Collects the ends of all attempts of a nested call. It travels in the options, because layers can move a call to another task.
#[derive(Debug, Default)]
pub(crate) struct NestedOutcome {
    pub(crate) step: Option<StepTerms>,
    /// Whether a method has marked its error as not executed.
    pub(crate) was_rejected: AtomicBool,
    pub(crate) may_have_run: AtomicBool,
    /// Whether the function of a step has made a call.
    pub(crate) has_call: AtomicBool,
    /// Whether it has made a keyed one.
    pub(crate) is_keyed: AtomicBool,
    pub(crate) has_keyed_response: AtomicBool,
}

/// The terms that a step adds to its keyed call.
#[derive(Debug, Clone)]
pub(crate) struct StepTerms {
    pub(crate) request_id: Uuid,
    /// The caller in whose share the record counts. Empty for an anonymous one.
    pub(crate) caller: OnBehalfOf,
    /// `Some` if an earlier run of the handler may have made the call.
    pub(crate) first_sent_at: Option<Instant>,
}

/// The failures of a handler's nested calls outside of steps.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct NestedFailures {
    /// A call has ended with a status, or with an error that was marked as not executed.
    pub(crate) lacks_response: bool,
    /// A call has ended with such an error, and none of its attempts has run.
    pub(super) has_rejected_error: bool,
    /// A write has returned an error, and may have run.
    pub(super) has_executed_error: bool,
}

impl NestedOutcome {
    /// Prepares a call of a handler. Returns an error if the current step must not repeat it.
    pub(crate) fn attach_to(request: &mut Request) -> Result<Arc<Self>, Status> {
        let outcome = STEP.try_with(Arc::clone).unwrap_or_default();
        outcome.has_call.store(true, Relaxed);

        if let Some(step) = outcome.step.as_ref().filter(|_| !request.idempotency.is_idempotent()) {
            if request.request_id.is_none() || outcome.is_keyed.swap(true, Relaxed) {
                let message = "a step can call one keyed method, and methods with `read` or `idempotent`";
                return Err(
                    Status::new(Reason::Unencodable, Executed::No, message).with_context(&request.name)
                );
            }

            request.request_id = Some(step.request_id);
            if let Some(time) =
                step.first_sent_at.into_iter().chain(request.options.get_first_sent_at()).min()
            {
                request.options = std::mem::take(&mut request.options).first_sent_at(time);
            }
        }

        request.options.set_nested_outcome(Arc::clone(&outcome));
        Ok(outcome)
    }

    /// Records the end of an attempt. `status` is `None` for a response.
    pub(crate) fn record_attempt(&self, is_rejected: bool, status: Option<&Status>) {
        let may_have_run = !is_rejected && status.is_none_or(|status| status.executed() != Executed::No);
        self.was_rejected.fetch_or(is_rejected, Relaxed);
        self.may_have_run.fetch_or(may_have_run, Relaxed);
    }

    /// Adds the result of the call to the context of its handler.
    pub(crate) fn report(&self, parent: &Context, method: Idempotency, result: &Result<Response, Status>) {
        let is_ok = result.as_ref().is_ok_and(|response| response.kind == ResponseKind::Ok);
        let has_response = is_ok || result.is_ok() && !self.was_rejected.load(Relaxed);
        self.has_keyed_response.fetch_or(has_response && method == Idempotency::Keyed, Relaxed);
        if is_ok || self.step.is_some() {
            return;
        }

        let is_rejected = self.was_rejected.load(Relaxed) && !self.may_have_run.load(Relaxed);
        let failures = &mut parent.response_extras().nested_failures;
        failures.lacks_response |= !has_response;
        failures.has_rejected_error |= result.is_ok() && is_rejected;
        failures.has_executed_error |= result.is_ok() && !is_rejected && method != Idempotency::Read;
    }
}

impl PartialEq for NestedOutcome {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for NestedOutcome {}

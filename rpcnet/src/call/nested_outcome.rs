//! The outcomes of the calls that a handler makes. `CallError::App` cannot show whether its method has run, so the context keeps this.

use std::{cell::Cell, sync::Arc, time::Instant};

use parking_lot::Mutex;
use uuid::Uuid;

use super::{CallOptions, Context, Request, Response};
use crate::{
    base::{Executed, OnBehalfOf, Reason, ResponseKind, Status},
    descriptor::Idempotency,
};

tokio::task_local! {
    /// Set while the function of a step runs.
    pub(crate) static STEP: Arc<StepCalls>;

    /// Set while a nested call is polled. Unlike an option of the call, it needs no allocation.
    static ATTEMPTS: Cell<Attempts>;
}

/// The ends of the attempts of a nested call.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Attempts {
    /// Whether a method has marked its error as not executed.
    pub(crate) was_rejected: bool,
    pub(crate) may_have_run: bool,
}

/// The calls that the function of a step makes. It travels in their options, because layers can move a call to another task.
#[derive(Debug)]
pub(crate) struct StepCalls {
    pub(crate) terms: StepTerms,
    pub(crate) outcome: Mutex<StepOutcome>,
}

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct StepOutcome {
    pub(crate) attempts: Attempts,
    pub(crate) has_call: bool,
    /// Whether one of the calls is keyed.
    pub(crate) is_keyed: bool,
    pub(crate) has_keyed_response: bool,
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

impl StepCalls {
    pub(crate) fn new(terms: StepTerms) -> Self {
        Self { terms, outcome: Mutex::default() }
    }

    /// Adds a call to the current step, if there is one. Returns an error if a step must not repeat it.
    pub(crate) fn attach_to(request: &mut Request) -> Result<(), Status> {
        let Ok(calls) = STEP.try_with(Arc::clone) else { return Ok(()) };
        let step = &calls.terms;
        calls.outcome.lock().has_call = true;

        if !request.idempotency.is_idempotent() {
            if request.request_id.is_none() || std::mem::replace(&mut calls.outcome.lock().is_keyed, true) {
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

        request.options.set_step(calls);
        Ok(())
    }
}

impl Attempts {
    /// Collects the attempts that end during one poll of their call.
    pub(crate) fn collect<T>(&mut self, poll: impl FnOnce() -> T) -> T {
        let result;
        (result, *self) = ATTEMPTS.sync_scope(Cell::new(*self), || (poll(), ATTEMPTS.with(Cell::get)));
        result
    }

    /// Records the end of an attempt. `status` is `None` for a response.
    #[inline]
    pub(crate) fn record(options: &CallOptions, is_rejected: bool, status: Option<&Status>) {
        let may_have_run = !is_rejected && status.is_none_or(|status| status.executed() != Executed::No);
        let add = |earlier: Self| Self {
            was_rejected: earlier.was_rejected || is_rejected,
            may_have_run: earlier.may_have_run || may_have_run,
        };

        match options.step().map(|calls| calls.outcome.lock()) {
            Some(mut outcome) => outcome.attempts = add(outcome.attempts),
            None => _ = ATTEMPTS.try_with(|attempts| attempts.update(add)),
        }
    }

    /// Adds the result of the call to its step, or else to the context of its handler.
    pub(crate) fn report(self, method: Idempotency, result: &Result<Response, Status>) {
        let is_ok = result.as_ref().is_ok_and(|response| response.kind == ResponseKind::Ok);
        let has_response = |attempts: Self| is_ok || result.is_ok() && !attempts.was_rejected;

        let in_step = STEP.try_with(|calls| {
            let outcome = &mut *calls.outcome.lock();
            outcome.has_keyed_response |= has_response(outcome.attempts) && method == Idempotency::Keyed;
        });
        if is_ok || in_step.is_ok() {
            return;
        }

        let Some(parent) = Context::current() else { return };
        let is_rejected = self.was_rejected && !self.may_have_run;
        let failures = &mut parent.response_extras().nested_failures;
        failures.lacks_response |= !has_response(self);
        failures.has_rejected_error |= result.is_ok() && is_rejected;
        failures.has_executed_error |= result.is_ok() && !is_rejected && method != Idempotency::Read;
    }
}

impl PartialEq for StepCalls {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for StepCalls {}

// `CallOptions` has this trait. No code panics while it holds the lock.
impl std::panic::RefUnwindSafe for StepCalls {}

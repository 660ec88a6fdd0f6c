//! The outcomes of the calls that a handler makes. `CallError::App` cannot show whether its method has run, so the context keeps this.

use std::cell::Cell;

use super::{CallOptions, Context, Response};
use crate::{
    base::{Code, Executed, ResponseKind, Status},
    descriptor::Idempotency,
};

tokio::task_local! {
    /// Set while a nested call is polled. Unlike an option of the call, it needs no allocation.
    static ATTEMPTS: Cell<Attempts>;
}

/// The ends of the attempts of a nested call.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Attempts {
    /// Whether a method has marked its error as not executed.
    pub(crate) was_rejected: bool,
    pub(crate) may_have_run: bool,
    /// Whether a method has returned a response without that mark.
    pub(crate) has_result: bool,
}

/// The failures of a handler's nested calls outside of steps.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct NestedFailures {
    /// A call has ended with a status, or with an error that was marked as not executed.
    pub(crate) lacks_response: bool,
    /// A call has ended with such an error, and none of its attempts has run.
    pub(super) has_rejected_error: bool,
    /// A write has returned an error, and may have run.
    pub(crate) has_executed_error: bool,
    /// The last call of a `resume` method has failed in a way that can pass.
    pub(crate) stream_may_open_later: bool,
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
            has_result: earlier.has_result || !is_rejected && status.is_none(),
        };

        match options.step().map(|call| call.attempts.lock()) {
            Some(mut attempts) => *attempts = add(*attempts),
            None => _ = ATTEMPTS.try_with(|attempts| attempts.update(add)),
        }
    }

    /// Like `report`, for a resumable stream.
    pub(crate) fn report_stream(self, method: Idempotency, result: &Result<Response, Status>) {
        self.report(method, result);

        let is_passing = match result {
            Ok(response) => response.kind != ResponseKind::Ok && self.was_rejected,
            Err(status) => matches!(status.code(), Code::Unavailable | Code::ResourceExhausted),
        };
        if let Some(relay) = Context::current() {
            relay.response_extras().nested_failures.stream_may_open_later = is_passing;
        }
    }

    /// Adds the result of a call outside of a step to the context of its handler.
    pub(crate) fn report(self, method: Idempotency, result: &Result<Response, Status>) {
        let is_ok = result.as_ref().is_ok_and(|response| response.kind == ResponseKind::Ok);
        if is_ok {
            return;
        }

        let Some(parent) = Context::current() else { return };
        let is_rejected = self.was_rejected && !self.may_have_run;
        let failures = &mut parent.response_extras().nested_failures;
        failures.lacks_response |= result.is_err() || self.was_rejected;
        failures.has_rejected_error |= result.is_ok() && is_rejected;
        failures.has_executed_error |= result.is_ok() && !is_rejected && method != Idempotency::Read;
    }
}

//! Decides whether the error of a keyed handler is the result of its request.
//!
//! A recorded error stays for the whole window, and its caller takes it for a definite failure. So the method must have decided it.

use std::time::Duration;

use crate::{
    base::{Code, Executed, Reason, ResponseKind, Status, error_text},
    call::{Context, Response, missing_results::MissingResult},
    idempotency::RunEnd,
    server::routing::route::Route,
};

/// The delay before a retry. HTTP clients retry status 503 themselves, and each retry runs the handler.
const RERUN_DELAY: Duration = Duration::from_secs(1);

/// Returns how a run ends with an error that its handler has not committed. A status replaces an error that would mislead the caller.
#[cold]
pub(super) fn end_with_error(route: &Route, context: &Context, error: Response) -> RunEnd {
    if context.is_marked_as_final(route.method, &error) {
        return RunEnd::Responded(error);
    }

    let is_not_executed = context.response_extras().is_not_executed;
    let is_step = context.head().step_of.is_some();
    let missing = context.missing_result();

    let cause = match missing {
        Some(MissingResult::UnansweredWrite) => "a nested call that may have run has no response",
        _ if is_not_executed => return RunEnd::NotExecuted(error),
        Some(MissingResult::EarlierCall) => "a nested call may have run in an earlier attempt",
        _ if is_decided(route, &error, missing) => return RunEnd::Responded(error),

        // A step would store the error as its result, and never call again.
        _ if is_step => "the method has failed with an error that is not final",
        _ if passes_on_refusal(context, missing) => return RunEnd::Undecided(error),
        // Suppose that the first run has charged, and this one fails before it gets that receipt.
        _ if context.is_rerun() => {
            "an earlier run may have taken effect, and this one has failed without `Context::final_error`"
        }
        _ => return RunEnd::Undecided(error),
    };
    RunEnd::Unknown(without_result(route, is_step, cause, &error))
}

/// Returns whether an unmarked error is the result of a request whose nested writes all have a known outcome.
fn is_decided(route: &Route, error: &Response, missing: Option<MissingResult>) -> bool {
    // A retry cannot run, so the error is the only result that it can get.
    if !route.rerun_on_unknown {
        return true;
    }

    // `?` converts the failure of a nested call into a typed error too.
    error.kind == ResponseKind::TypedError && missing.is_none()
}

/// Returns whether each nested call has a result, and that of a write is an error, such as a declined card.
fn passes_on_refusal(context: &Context, missing: Option<MissingResult>) -> bool {
    missing.is_none() && context.response_extras().nested_failures.has_executed_error
}

/// With these reasons, a cluster client neither retries the call nor counts it against the worker.
fn without_result(route: &Route, is_step: bool, cause: &str, error: &Response) -> Status {
    // The message of `StepIncomplete` is logged even after `hide_error_texts`.
    let text = if is_step { error.error_text(route.method) } else { error.print_error(route.method).text };
    let text = error_text::shorten(text);
    let status = |code, reason, advice: &str| {
        let message =
            format!("{cause}, so the request has no result; {advice}; the method has returned: {text}");
        Status::with_code(code, reason, Executed::Unknown, message)
    };

    if !route.rerun_on_unknown {
        let advice = "check the data that the method changes before you send a new request id";
        return status(Code::Unknown, Reason::OutcomeUnknown, advice);
    }

    // After `OutcomeUnknown`, a step waits for an operator.
    let (reason, advice) = match is_step {
        true => (Reason::StepIncomplete, "the next run of its step calls it again"),
        false => (Reason::OutcomeUnknown, "a retry with the same request id runs the method again"),
    };
    status(Code::Unavailable, reason, advice).with_retry_after(RERUN_DELAY)
}

//! The errors of requests whose steps have not completed.

use std::time::Duration;

use crate::base::{Code, Executed, Reason, Status};

const RETRY_ADVICE: &str = ", so the request is incomplete; retry with the same request id";
const NO_NEW_ID_ADVICE: &str = "; the request may have run in part: do not send a new request id";

/// Removes the advice for the caller from a message of this file. An operator must not follow it.
pub(super) fn without_advice(text: &str) -> &str {
    text.trim_end_matches(RETRY_ADVICE).trim_end_matches(NO_NEW_ID_ADVICE)
}

/// The error for a request with steps that a retry continues.
pub(super) fn request_incomplete(problem: &str) -> Status {
    let message = format!("{problem}{RETRY_ADVICE}");
    Status::new(Reason::StepIncomplete, Executed::Unknown, message)
}

/// The error for a request that a retry alone does not repair.
pub(super) fn request_failed(problem: &str) -> Status {
    let message = format!("{problem}{NO_NEW_ID_ADVICE}");
    Status::with_code(Code::FailedPrecondition, Reason::StepIncomplete, Executed::Unknown, message)
}

pub(super) fn unreadable_journal() -> Status {
    request_failed("this release cannot read the journal of the steps")
}

pub(super) fn step_failed(name: &str, problem: &str) -> Status {
    request_failed(&format!("step {name:?} {problem}"))
}

pub(super) fn passing_error(name: &str) -> Status {
    request_incomplete(&format!("step {name:?} has returned an error (see the log of the worker)"))
}

/// The error for a step of `Context::run_step` whose function has returned an error that its next run need not get.
pub(super) fn unstored_error(name: &str) -> Status {
    request_incomplete(&format!(
        "step {name:?} has returned an error (see the log of the worker; if it is final, end the request with \
         `Context::final_error`, or return it inside `Ok` to continue)"
    ))
}

/// The error for a durable request whose handler has returned the error with this text, without marking it.
pub(super) fn unmarked_error(text: &str) -> Status {
    request_incomplete(&format!(
        "the method has returned an error after a step (if it is a refusal and no outage, pass exactly that value through \
         `Context::final_error`): {text}"
    ))
}

/// Returns the error for the caller of an open durable request, whose run has ended with `cause`.
pub(super) fn left_to_workers(cause: &Status) -> Status {
    let cause = match cause.reason() {
        Reason::StepIncomplete => cause.clone(),
        Reason::Panicked => request_incomplete("the method has panicked (see the log of the worker)"),
        _ => request_incomplete(&format!("the run has failed ({})", cause.code())),
    };

    let purpose = if cause.code() == Code::FailedPrecondition { "" } else { " to get its result" };
    let message = format!("the workers continue this request: {}{purpose}", cause.message());
    cause.with_message(message)
}

pub(super) fn left_to_operator(cause: &Status) -> Status {
    let message = format!("this request waits for an operator: {}", cause.message());
    Status::with_code(Code::FailedPrecondition, Reason::StepIncomplete, Executed::Unknown, message)
}

pub(super) fn timed_out(name: &str, timeout: Duration) -> Status {
    request_incomplete(&format!(
        "step {name:?} has no value after {timeout:?} (limit: `Context::run_step_within`)"
    ))
}

/// The cause for an error that the method of a step has marked as not executed. Earlier steps of the request can have run.
pub(super) fn marked_error() -> Status {
    Status::with_code(
        Code::Aborted,
        Reason::Unspecified,
        Executed::No,
        "its method has returned a transient error",
    )
}

/// The error for a call that its step does not send.
pub(super) fn refused_call(message: &'static str) -> Status {
    Status::new(Reason::Unencodable, Executed::No, message)
}

/// The error for a step that each run would drop again, because step `finished` always gets the same result.
pub(super) fn dropped_by_error(name: &str, finished: &str) -> Status {
    let problem = format!(
        "was dropped after the result of step {finished:?}, as by `try_join!`; use `join!`, which awaits each step, \
         and return a refusal through `Context::final_error`"
    );
    step_failed(name, &problem)
}

pub(super) fn hidden_failure() -> Status {
    Status::new(
        Reason::Unspecified,
        Executed::Unknown,
        "its function has hidden the failure of its keyed call",
    )
}

/// The error for the caller of a method whose step has failed. It lacks the text of `cause`, which names inner methods and workers.
pub(super) fn step_incomplete(name: &str, cause: &Status, has_gap: bool) -> Status {
    let problem = match (cause.reason(), cause.code()) {
        (Reason::RequestIdReused, _) => "has other arguments than in an earlier run, and was not run again",
        (Reason::DedupWindowExceeded, _) if has_gap => {
            "may have run, but its record is gone, and the journal of the request has passed its `window` or may be incomplete (after \
             a restart or failover of a database that loses no write, `lossless=true` in the URL of each store prevents this)"
        }
        (Reason::DedupWindowExceeded, _) => {
            "may have run, but its record is gone: it has passed its `window`, or was lost (after a restart or failover of a database that \
             loses no write, `lossless=true` in the URL of its store prevents this)"
        }
        (Reason::AlreadyCompleted, _) => "may have run, but its record is gone",
        (Reason::RequestCancelled, _) => "has called a request that an operator has cancelled",
        (Reason::PermissionDenied, _) => "was denied; check `allow_steps` and the access rules of its server",
        (Reason::UndecodableResponse, _) => "has a response that this version of the service cannot read",
        (Reason::MessageTooLarge, _) => "has a message that is too large; see the log of the worker",
        (_, Code::FailedPrecondition | Code::InvalidArgument) => "was refused; see the log of the worker",
        // Its worker may only be paused.
        (Reason::OutcomeUnknown, _) => {
            let advice = "if this lasts, check its data, or let its method run again";
            return request_incomplete(&format!("step {name:?} was interrupted ({advice})"));
        }
        (Reason::Unspecified, Code::Aborted) => return passing_error(name),
        (_, code) => return request_incomplete(&format!("step {name:?} has no response ({code})")),
    };
    step_failed(name, problem)
}

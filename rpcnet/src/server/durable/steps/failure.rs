//! The reasons for which a run leaves its request open. Pure.

use crate::{
    base::{Code, Reason, Status, error_text},
    codec::CodecError,
    idempotency::{Obstacle, Stop},
    server::durable::report::{self, Outlook},
    wire::truncate_text,
};

/// The end of a run without a result.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub(crate) severity: Severity,
    pub(crate) step: Option<String>,
    pub(crate) obstacle: Option<Obstacle>,
    /// The text for callers. It contains no error of a step, which can name inner methods and hosts.
    pub(crate) message: String,
    /// The error of the step, for operators.
    pub(crate) cause: Option<String>,
    /// The way out, for callers and for operators.
    pub(crate) advice: Option<&'static str>,
}

/// The kinds of failures. If a run has several, it reports the first one of the last kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    /// A step has returned the recorded error of its keyed call. Each run gets it again, so the handler may still end the request.
    Recorded,
    /// The next run can succeed.
    Transient,
    /// The worker shuts down, and another one continues at once.
    Moved,
    /// The service of a step refuses its call until it or an operator changes something.
    Lasting,
    /// The handler does not fit the stored data, or breaks a rule.
    Blocked,
    /// A limit is exceeded. Each further run could repeat an effect, or take much work.
    Held,
}

impl Failure {
    pub(crate) fn new(severity: Severity, message: String) -> Self {
        Self { severity, step: None, obstacle: None, message, cause: None, advice: None }
    }

    /// `problem` continues a sentence that starts with the step.
    pub(super) fn of_step(severity: Severity, name: &str, problem: &str) -> Self {
        Self { step: Some(name.to_owned()), ..Self::new(severity, format!("step {name:?} {problem}")) }
    }

    pub(super) fn blocked(obstacle: Obstacle, name: &str, problem: &str) -> Self {
        Self { obstacle: Some(obstacle), ..Self::of_step(Severity::Blocked, name, problem) }
    }

    /// Returns the failure of a step whose function has returned an error.
    pub(super) fn of_function(severity: Severity, name: &str, cause: String) -> Self {
        let problem = "has returned an error (see the log of the worker)";
        Self::of_step(severity, name, problem).caused_by(Some(cause))
    }

    /// Returns the failure of a step whose keyed call has ended with `status`.
    pub(super) fn of_call(name: &str, status: &Status) -> Self {
        let (problem, advice) = match (status.reason(), status.code()) {
            (Reason::DedupWindowExceeded, _) => (
                "may have run, but its record is gone",
                Some(
                    "it has passed its `window`, or was lost (after a restart or failover of a database that loses no write, \
                     `lossless=true` in the URL of its store prevents this)",
                ),
            ),
            (Reason::AlreadyCompleted, _) => ("has run, but its response is gone", None),
            (Reason::RequestIdReused, _) => {
                ("has other arguments than in an earlier run, and was not run again", None)
            }
            (Reason::OutcomeUnknown, _) => (
                "was interrupted at its service",
                Some("if this lasts, check its data, or let its method run again"),
            ),
            (Reason::RequestCancelled, _) => (
                "has called a request that an operator has cancelled",
                Some(
                    "cancel this one too, or check the data and give the step a new id (`--allow STEP --new-id`)",
                ),
            ),
            (Reason::PermissionDenied, _) => {
                ("was denied", Some("check `allow_steps` and the access rules of its server"))
            }
            (Reason::MessageTooLarge, _) => {
                ("has a message that is too large; see the log of the worker", None)
            }
            (_, Code::FailedPrecondition | Code::InvalidArgument) => {
                ("was refused; see the log of the worker", None)
            }
            (_, code) => {
                return Self::of_step(Severity::Transient, name, &format!("has no response ({code})"));
            }
        };

        // Its worker may only be paused.
        let is_interrupted = status.reason() == Reason::OutcomeUnknown;
        let severity = if is_interrupted { Severity::Transient } else { Severity::Lasting };

        let obstacle = may_have_run_before(status).then_some(Obstacle::Refused);
        Self { obstacle, advice, ..Self::of_step(severity, name, problem) }
    }

    pub(crate) fn caused_by(self, cause: Option<String>) -> Self {
        Self { cause, ..self }
    }

    /// Returns whether the handler has other steps than earlier runs.
    pub(crate) fn is_misfit(&self) -> bool {
        matches!(self.obstacle, Some(Obstacle::NewStep | Obstacle::UnreachedStep))
    }

    pub(crate) fn outlook(&self) -> Outlook {
        match self.severity {
            Severity::Recorded | Severity::Transient | Severity::Moved => Outlook::Retried,
            Severity::Lasting | Severity::Blocked => Outlook::Stuck,
            Severity::Held => Outlook::Held,
        }
    }

    /// Returns the error for the handler, and for an ordinary caller.
    pub(crate) fn to_status(&self) -> Status {
        report::incomplete(self.outlook(), &self.with_advice(&self.message))
    }

    pub(crate) fn to_stop(&self) -> Stop {
        let cause = self.cause.as_deref().map(|cause| truncate_text(cause, error_text::TEXT_BYTES_MAX));
        let error = self.with_advice(cause.unwrap_or(&self.message));

        Stop { step: self.step.clone(), error: Some(error), obstacle: self.obstacle }
    }

    fn with_advice(&self, text: &str) -> String {
        self.advice.map_or_else(|| text.to_owned(), |advice| format!("{text}; {advice}"))
    }
}

/// Returns whether a server has refused a keyed call because of an earlier one.
pub(super) fn may_have_run_before(status: &Status) -> bool {
    matches!(
        status.reason(),
        Reason::DedupWindowExceeded
            | Reason::OutcomeUnknown
            | Reason::AlreadyCompleted
            | Reason::RequestIdReused
    )
}

/// Returns the failure of a handler that cannot read the value of `step` whole, or without one the arguments.
pub(crate) fn unreadable(step: Option<&str>, error: &CodecError) -> Failure {
    let data =
        step.map_or_else(|| "the stored arguments".to_owned(), |name| format!("the value of step {name:?}"));

    let (obstacle, message) = match error.unknown_name() {
        Some(field) => (
            Obstacle::DroppedField,
            format!(
                "this code would drop the field `{field}` of {data}; deploy code that has it, with `alias` if it was renamed, or check \
                 the data and accept the loss (`--accept-dropped-field`)"
            ),
        ),
        None => (
            Obstacle::Handler,
            format!("this code cannot read {data} ({}); deploy code that can", error_text::of_codec(error)),
        ),
    };
    Failure {
        step: step.map(str::to_owned),
        obstacle: Some(obstacle),
        ..Failure::new(Severity::Blocked, message)
    }
}

//! The failure that ends a run without a result. Pure.

use crate::base::Status;

/// The error of a step, for the log.
#[derive(Debug, Clone)]
pub(super) struct StepCause {
    pub(super) step: usize,
    pub(super) text: String,
}

/// A step without a value, after which no further step starts.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) cause: StepCause,
    /// The error for the outer caller.
    pub(super) status: Status,
    pub(super) remedy: Remedy,
}

/// The action that lets a failed request continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Remedy {
    /// Another run, possibly after a deployment.
    NextRun,
    /// The permission of an operator, because the keyed call may have run and its service cannot tell. Further runs do no harm.
    Permission,
    /// An operator, because the step has succeeded and its value cannot be stored. Each further run would repeat its effect.
    Hold,
}

impl Failure {
    /// Without `cause`, the log gets the message of `status`.
    pub(super) fn new(step: usize, status: Status, cause: Option<String>, remedy: Remedy) -> Self {
        let text = cause.unwrap_or_else(|| status.message().to_owned());
        Self { cause: StepCause { step, text }, status, remedy }
    }
}

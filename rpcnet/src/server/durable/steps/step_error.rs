//! The error of a step, for its handler.

use std::{error::Error, fmt};

use crate::base::Status;

/// The error of [`Context::run_step`](crate::Context::run_step). A handler can return it with `?`.
///
/// An error type of your own needs one conversion for all steps:
///
/// ```
/// use rpcnet::StepError;
///
/// enum ShopError {
///     Declined,
///     Unavailable(String),
/// }
///
/// impl<E: std::fmt::Display> From<StepError<E>> for ShopError {
///     fn from(error: StepError<E>) -> Self {
///         Self::Unavailable(error.to_string())
///     }
/// }
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum StepError<E> {
    /// The function of the step has returned this error. It is not stored, and no new step starts in this run.
    Failed(E),
    /// The step has no value for another reason, such as its timeout or an outage of the store. The run cannot end the request.
    Incomplete(Status),
}

impl<E> From<Status> for StepError<E> {
    fn from(status: Status) -> Self {
        Self::Incomplete(status)
    }
}

impl<E: fmt::Display> fmt::Display for StepError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(error) => error.fmt(f),
            Self::Incomplete(status) => status.fmt(f),
        }
    }
}

impl<E: fmt::Debug + fmt::Display> Error for StepError<E> {}

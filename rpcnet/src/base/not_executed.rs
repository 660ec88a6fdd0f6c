//! An error that a method has marked as not executed.

use bytes::Bytes;

use super::{Code, Executed, Reason, ResponseKind, Status};

/// The encoded `Err` of a method that has changed nothing.
///
/// For the caller and for layers, it is a response. In between, it is the cause of a status with [`Executed::No`], so that request
/// ids and retries treat it like any other attempt that did not run.
#[derive(Debug, thiserror::Error)]
#[error("the method has returned an error, and marked it as not executed")]
pub(crate) struct NotExecutedError {
    pub(crate) kind: ResponseKind,
    pub(crate) payload: Bytes,
}

impl NotExecutedError {
    /// Returns the error that `status` was created from.
    pub(crate) fn of(status: &Status) -> Option<&Self> {
        status.cause()?.downcast_ref()
    }
}

impl From<NotExecutedError> for Status {
    #[cold]
    fn from(error: NotExecutedError) -> Self {
        Status::with_code(Code::Aborted, Reason::Unspecified, Executed::No, error.to_string())
            .caused_by(error)
    }
}

//! The kind of value that a method returned, and whether this call has run it.

/// The kind of value that a method returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseKind {
    /// `Ok`.
    Ok,
    /// `Err` with a value of the method's own error type.
    TypedError,
    /// `Err` with an [`AppError`](crate::AppError), which can be decoded without knowing the method.
    AppError,
}

/// Marks a response that is not the result of a normal run. Callers and layers do not see the mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseMark {
    /// An error of a method that has changed nothing.
    NotExecuted,
    /// The response to another call with the same request id.
    Replayed,
}

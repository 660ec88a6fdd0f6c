//! The kind of value that a method returned.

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

//! The error of encoding and decoding.

use std::fmt::Display;

use serde::{de, ser};

use super::{
    backtracking,
    failures::{Failure, Failures, FieldError, Found},
};
use crate::codec::NESTING_DEPTH_MAX;

/// An error that occurred while a value was encoded or decoded.
///
/// ```
/// use rpcnet::Codec;
///
/// let truncated = Codec::Bincode.decode::<String>(&[5, b'h', b'i']);
/// println!("{}", truncated.unwrap_err());
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.message)]
pub struct CodecError(Box<Details>);

/// Boxed, so that a result fits into a register. This shortens the code that is compiled for each type.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Details {
    message: String,
    field: Option<FieldError>,
    cause: Cause,
    unknown_name: Option<String>,
}

/// The kinds of errors that get their own status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Value,
    Syntax,
    Receiver,
    UnknownField,
}

impl CodecError {
    /// The maximum length of a message. Some messages quote text of the peer, which can be long.
    pub(in crate::codec) const MESSAGE_BYTES_MAX: usize = 1 << 10;

    #[cold]
    pub(crate) fn new(message: impl Display) -> Self {
        Failures::record(Failure::Unreadable, "");
        Self::with_field(message.to_string(), None)
    }

    pub(in crate::codec) fn invalid_json(cause: impl Display) -> Self {
        let mut error = Self::new(format_args!("invalid JSON: {cause}"));
        error.0.cause = Cause::Syntax;
        error
    }

    /// Returns whether the message is not JSON, so that its types do not matter.
    pub(crate) fn is_syntax(&self) -> bool {
        self.0.cause == Cause::Syntax
    }

    pub(in crate::codec) fn into_temporary(mut self) -> Self {
        self.0.cause = Cause::Receiver;
        self
    }

    /// Returns whether the state of this process can be the cause, so that another attempt can succeed.
    pub(crate) fn is_temporary(&self) -> bool {
        self.0.cause == Cause::Receiver
    }

    pub(crate) fn into_unknown_field(mut self) -> Self {
        self.0.cause = Cause::UnknownField;
        self
    }

    /// Returns whether the message has an argument or a field that the type lacks, so that another version can accept it.
    pub(crate) fn is_unknown_field(&self) -> bool {
        self.0.cause == Cause::UnknownField
    }

    pub(in crate::codec) fn with_unknown_name(mut self, name: &str) -> Self {
        self.0.unknown_name = Some(name.chars().take(64).flat_map(char::escape_debug).collect());
        self.into_unknown_field()
    }

    /// Returns the start of the name of that argument or field, with escapes.
    pub(crate) fn unknown_name(&self) -> Option<&str> {
        self.0.unknown_name.as_deref()
    }

    pub(in crate::codec) fn with_cause_of(mut self, other: &Self) -> Self {
        if other.0.cause != Cause::Syntax {
            self.0.cause = other.0.cause;
            self.0.unknown_name.clone_from(&other.0.unknown_name);
        }
        self
    }

    fn with_field(mut message: String, field: Option<FieldError>) -> Self {
        if message.len() > Self::MESSAGE_BYTES_MAX {
            message = format!("{}…", &message[..message.floor_char_boundary(Self::MESSAGE_BYTES_MAX)]);
        }
        Self(Box::new(Details { message, field, cause: Cause::Value, unknown_name: None }))
    }

    /// Creates an error of a `Deserialize`.
    #[cold]
    fn mismatch(message: impl Display, failure: Failure) -> Self {
        backtracking::count_failure();
        let message = message.to_string();
        Failures::record(failure, &message);
        Self::with_field(message, failure.field_error())
    }

    pub(in crate::codec) fn trailing_bytes(bytes: usize) -> Self {
        Self::new(format_args!("unexpected data: {bytes} bytes after the value"))
    }

    #[cold]
    pub(in crate::codec) fn too_deep() -> Self {
        Self::new(format_args!("nested deeper than {NESTING_DEPTH_MAX} levels"))
    }

    pub(in crate::codec) fn partly_read() -> Self {
        Self::new("a `Deserialize` stopped or ignored an error in the middle of its value")
    }

    pub(in crate::codec) fn field_error(&self) -> Option<FieldError> {
        self.0.field
    }
}

impl ser::Error for CodecError {
    fn custom<T: Display>(message: T) -> Self {
        Self::new(message)
    }
}

impl de::Error for CodecError {
    fn custom<T: Display>(message: T) -> Self {
        Self::mismatch(message, Failure::Custom)
    }

    fn invalid_type(found: de::Unexpected<'_>, expected: &dyn de::Expected) -> Self {
        let shown = if found == de::Unexpected::Unit { de::Unexpected::Other("null") } else { found };
        Self::mismatch(
            format_args!("invalid type: {shown}, expected {expected}"),
            Failure::Type(found.into()),
        )
    }

    fn invalid_value(found: de::Unexpected<'_>, expected: &dyn de::Expected) -> Self {
        Self::mismatch(de::value::Error::invalid_value(found, expected), Failure::Value(found.into()))
    }

    fn invalid_length(len: usize, expected: &dyn de::Expected) -> Self {
        Self::mismatch(de::value::Error::invalid_length(len, expected), Failure::Value(Found::List))
    }

    fn missing_field(field: &'static str) -> Self {
        Self::mismatch(format_args!("missing field `{field}`"), Failure::Missing(field))
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::mismatch(format_args!("duplicate field `{field}`"), Failure::Duplicate(field))
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> Self {
        let message = de::value::Error::unknown_field(field, expected);
        Self::mismatch(message, Failure::Value(de::Unexpected::Str(field).into())).with_unknown_name(field)
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        let message = de::value::Error::unknown_variant(variant, expected);
        Self::mismatch(message, Failure::UnknownVariant(de::Unexpected::Str(variant).into(), expected))
    }
}

//! The error of encoding and decoding.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    fmt::Display,
};

use serde::{de, ser};

use super::{NESTING_DEPTH_MAX, backtracking};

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
}

/// An error about a field, an element or a variant. A trace finds required fields and aliases through these errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FieldError {
    Missing(&'static str),
    Duplicate(&'static str),
    /// A tuple or list has too few or too many elements.
    Length,
    /// Contains the known variants.
    UnknownVariant(&'static [&'static str]),
}

/// A value that a `Deserialize` has rejected because of its type.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum RejectedValue {
    /// serde's buffers borrow their strings, so the address identifies a string of the message.
    String {
        address: usize,
        len: usize,
    },
    Float(f64),
}

impl RejectedValue {
    /// An `untagged` enum rejects a value once per variant.
    const KEPT_MAX: usize = 32;

    pub(super) fn string(string: &str) -> Self {
        Self::String { address: string.as_ptr().addr(), len: string.len() }
    }

    /// Also returns the last values that `decode` has rejected.
    pub(super) fn observe<T>(decode: impl FnOnce() -> T) -> (T, Vec<Self>) {
        let outer = REJECTED_VALUES.replace(Some(VecDeque::new()));
        (decode(), REJECTED_VALUES.replace(outer).unwrap_or_default().into())
    }

    fn record(self) {
        let _ = REJECTED_VALUES.try_with(|values| {
            if let Some(values) = &mut *values.borrow_mut() {
                values.truncate(Self::KEPT_MAX - 1);
                values.push_front(self);
            }
        });
    }
}

thread_local! {
    static REJECTED_VALUES: RefCell<Option<VecDeque<RejectedValue>>> = const { RefCell::new(None) };
    static LAST_FIELD_ERROR: Cell<Option<FieldError>> = const { Cell::new(None) };
}

/// Also returns the last [`FieldError`] that `decode` has created. An `untagged` enum discards the errors of its variants.
pub(super) fn observe_field_error<T>(decode: impl FnOnce() -> T) -> (T, Option<FieldError>) {
    LAST_FIELD_ERROR.set(None);
    (decode(), LAST_FIELD_ERROR.get())
}

impl CodecError {
    /// The maximum length of a message. Some messages quote text of the peer, which can be long.
    pub(super) const MESSAGE_BYTES_MAX: usize = 1 << 10;

    #[cold]
    pub(crate) fn new(message: impl Display) -> Self {
        Self::with_field(message.to_string(), None)
    }

    fn with_field(mut message: String, field: Option<FieldError>) -> Self {
        if message.len() > Self::MESSAGE_BYTES_MAX {
            message = format!("{}…", &message[..message.floor_char_boundary(Self::MESSAGE_BYTES_MAX)]);
        }
        if field.is_some() {
            LAST_FIELD_ERROR.set(field);
        }
        Self(Box::new(Details { message, field }))
    }

    /// Creates an error of a `Deserialize`.
    #[cold]
    fn mismatch(message: impl Display, field: Option<FieldError>) -> Self {
        backtracking::count_failure();
        Self::with_field(message.to_string(), field)
    }

    pub(super) fn trailing_bytes(bytes: usize) -> Self {
        Self::new(format_args!("unexpected data: {bytes} bytes after the value"))
    }

    #[cold]
    pub(super) fn too_deep() -> Self {
        Self::new(format_args!("nested deeper than {NESTING_DEPTH_MAX} levels"))
    }

    pub(super) fn partly_read() -> Self {
        Self::new("a `Deserialize` stopped or ignored an error in the middle of its value")
    }

    pub(super) fn field_error(&self) -> Option<FieldError> {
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
        Self::mismatch(message, None)
    }

    fn invalid_type(found: de::Unexpected<'_>, expected: &dyn de::Expected) -> Self {
        match found {
            de::Unexpected::Str(string) => RejectedValue::string(string).record(),
            de::Unexpected::Float(float) => RejectedValue::Float(float).record(),
            _ => {}
        }
        Self::mismatch(format_args!("invalid type: {found}, expected {expected}"), None)
    }

    fn missing_field(field: &'static str) -> Self {
        Self::mismatch(format_args!("missing field `{field}`"), Some(FieldError::Missing(field)))
    }

    fn invalid_length(len: usize, expected: &dyn de::Expected) -> Self {
        let message = de::value::Error::invalid_length(len, expected);
        Self::mismatch(message, Some(FieldError::Length))
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        RejectedValue::string(variant).record();
        let message = de::value::Error::unknown_variant(variant, expected);
        Self::mismatch(message, Some(FieldError::UnknownVariant(expected)))
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::mismatch(format_args!("duplicate field `{field}`"), Some(FieldError::Duplicate(field)))
    }
}

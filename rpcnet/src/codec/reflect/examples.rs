//! Tests a type with a value in JSON, for the parts that a trace does not reach.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{Traceable, formats::FORMATS};
use crate::codec::{
    json,
    model::failures::{Failures, FieldError},
};

/// The error for a value that a type does not accept.
pub(crate) struct Rejection {
    /// The variants of the enum that has rejected the value. Empty for other errors.
    pub(crate) variants: &'static [&'static str],
}

impl Traceable {
    /// Decodes a value of the type from JSON.
    pub(crate) fn test(self, text: &str) -> Result<(), Rejection> {
        let decode =
            || json::decode_with(text.as_bytes(), None, &mut |source| (self.deserialize)(source).map(drop));
        let (result, failures) = Failures::observe(|| catch_unwind(AssertUnwindSafe(decode)));
        match (result, failures.last_field_error()) {
            (Ok(Ok(_)), _) => Ok(()),
            (_, Some(FieldError::UnknownVariant(variants))) => Err(Rejection { variants }),
            _ => Err(Rejection { variants: &[] }),
        }
    }
}

/// Returns the name of each format that a trace finds, with a valid string.
pub(crate) fn format_examples() -> impl Iterator<Item = (&'static str, &'static str)> {
    FORMATS.into_iter().map(|format| (format.name, format.valid[0]))
}

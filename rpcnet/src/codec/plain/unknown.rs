//! Finds the fields that a type has ignored in the named codec or in JSON, unless they are `None`.
//!
//! The fingerprint of a method does not cover the content of `tag`, `untagged` and `flatten`, so calls between equal versions get here
//! too. Their decoded value writes the message again, which proves that nothing is lost, and saves the review.

use bytes::BytesMut;

use super::{
    Result,
    lexer::Dialect,
    passes::{Passes, Target},
    review,
};
use crate::{
    base::time::Clocks,
    codec::{
        Codec, CodecError,
        any_value::ReadBoxed,
        check::received::Received,
        json,
        model::{
            arguments::{Parameters, unknown_name},
            backtracking,
            budget::DecodedBytes,
            erased::ErasedSerialize,
        },
        named,
        reader::SkippedField,
    },
};

/// Returns an error that names an unknown field with a value. `value` was decoded from `message`.
pub(in crate::codec) fn check(
    read: ReadBoxed,
    message: &[u8],
    parameters: Option<Parameters<'_>>,
    value: &dyn ErasedSerialize,
    skipped_field: Option<SkippedField>,
) -> Result {
    let codec = Codec::of_message(message);
    if let Some(written) = write(codec, value, parameters) {
        let is_equal = match codec {
            Codec::Named => named::have_same_content(message, &written),
            _ => json::split(message).0 == json::split(&written).0,
        };
        if is_equal {
            return Ok(());
        }

        // The review takes many times the memory of the message. A skipped field needs it only if the type may write that name, as it
        // does with `skip_deserializing`.
        if let Some(SkippedField { name, known, location }) = skipped_field
            && !String::from_utf8_lossy(&written).contains(&name)
        {
            let error = unknown_name("field", &name, known.iter().copied());
            return Err(CodecError::new(format_args!("{error}{location}")).with_cause_of(&error));
        }
    }

    // The call does not keep the values that the review decodes.
    let decoded = DecodedBytes::start();
    let result = review_fields(read, message, parameters);
    decoded.discard();
    result
}

fn write(codec: Codec, value: &dyn ErasedSerialize, parameters: Option<Parameters<'_>>) -> Option<BytesMut> {
    let names = parameters.map(|parameters| parameters.names);

    let mut written = BytesMut::new();
    let is_written = match codec {
        Codec::Named => named::encode(value, names, None, &mut written).is_ok(),
        _ => json::encode(value, names, None, &mut written).is_ok(),
    };
    is_written.then_some(written)
}

fn review_fields(read: ReadBoxed, message: &[u8], parameters: Option<Parameters<'_>>) -> Result {
    let text = match Codec::of_message(message) {
        Codec::Named => json::value_text(&named::to_json(message)?, parameters)?,
        _ => json::value_text(message, parameters)?,
    };
    let names = parameters.map(|parameters| parameters.names);
    let mut target = Target::new(read);
    let mut passes = Passes::new(&mut target, Dialect::Tagged, &text, names, &|_| false);

    backtracking::limit(text.len(), Clocks::SYSTEM, || {
        let pass = passes.read()?;
        if pass.error.is_some() || !pass.observed.has_marks() {
            return pass.into_result();
        }

        let mut space = Vec::new();
        review::check_fields(&mut passes, &pass, &Received::parse(&text, &mut space)?)
    })
}

#[cfg(test)]
mod tests;

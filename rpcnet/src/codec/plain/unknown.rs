//! Finds the arguments and fields that a type has ignored in the named codec or in JSON, unless they are `None`.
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
        Codec,
        any_value::ReadBoxed,
        check::received::Received,
        json,
        model::{
            arguments::{ArgumentNames, Parameters, unknown_name},
            backtracking,
            erased::ErasedSerialize,
        },
        named,
    },
};

/// Returns an error that names the first unknown argument or field with a value. `value` was decoded from `message`.
pub(in crate::codec) fn check(
    read: ReadBoxed,
    message: &[u8],
    parameters: Option<Parameters<'_>>,
    value: &dyn ErasedSerialize,
) -> Result {
    let names = parameters.map(|parameters| parameters.names);
    if writes_message(value, names, message) {
        return Ok(());
    }

    match Codec::of_message(message) {
        Codec::Named => check_json(read, &named::to_json(message)?, parameters),
        _ => check_json(read, message, parameters),
    }
}

fn writes_message(value: &dyn ErasedSerialize, names: ArgumentNames<'_>, message: &[u8]) -> bool {
    let mut written = BytesMut::with_capacity(message.len());
    match Codec::of_message(message) {
        Codec::Named => {
            named::encode(value, names, None, &mut written).is_ok()
                && named::have_same_content(message, &written)
        }
        _ => {
            json::encode(value, names, None, &mut written).is_ok()
                && json::split(message).0 == json::split(&written).0
        }
    }
}

fn check_json(read: ReadBoxed, message: &[u8], parameters: Option<Parameters<'_>>) -> Result {
    if let Some(parameters) = parameters
        && let Some(name) = json::arguments::parse(parameters, json::split(message).0)?.first_ignored()
    {
        return Err(unknown_name("argument", name, parameters.names.iter().copied()));
    }

    let text = json::value_text(message, parameters)?;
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

//! Plain JSON: the form of values under `/api` of the HTTP port. It has no tags, so only the type tells bytes from text.
//!
//! The server of a method decodes the arguments, because only it has the current types. Its response is in
//! [`Codec::Json`](crate::Codec::Json), as in the records of keyed calls, and the port removes the tags.
//!
//! Most types are decoded in one pass. For `tag`, `untagged` and `flatten`, serde copies a value into a buffer before its type is known.
//! Such values are read as they are written. If the type rejects one, `conversions` finds the forms that it needs, or `locate` the path
//! of the error. The `review` then checks each of them against the types of the decoded value.
//!
//! `unknown` uses the same review to find the ignored fields in the other codecs with names.

mod conversions;
mod error_details;
mod lexer;
mod locate;
mod output;
mod passes;
mod probes;
mod review;
pub(crate) mod route_key;
mod scalar;
#[cfg(test)]
mod tests;
pub(super) mod unknown;

use self::{
    conversions::Conversions,
    lexer::{Dialect, Form},
    passes::{Pass, Passes, Target},
    review::Answers,
};
pub use self::{error_details::ErrorDetails, output::Output};
use super::{
    CodecError,
    any_value::{BoxedValue, ReadBoxed},
    check::received::Received,
    json::arguments,
    model::{arguments::Parameters, backtracking},
};
use crate::base::time::Clocks;

type Result<T = ()> = std::result::Result<T, CodecError>;

/// The first bytes of arguments in plain JSON. The mark is white space, so layers and untyped methods still get valid JSON.
pub const PREFIX: &[u8] = b"\xffJSON\r\t";

/// The number of fields in flattened `Option`s that can need a conversion.
const DISCARDED_MAX: usize = 8;

/// Decodes the arguments of a method. Rejects the members that the types would ignore.
pub(super) fn decode_boxed(
    read: ReadBoxed,
    message: &[u8],
    parameters: Parameters<'_>,
) -> Result<BoxedValue> {
    let mut target = Target::new(read);
    decode_into(&mut target, message, parameters)?;
    Ok(target.into_value())
}

/// [`decode_boxed`] for a known type.
#[cfg(any(test, fuzzing))]
pub(crate) fn decode<T: serde::Serialize + serde::de::DeserializeOwned + 'static>(
    message: &[u8],
    parameters: Parameters<'_>,
) -> Result<T> {
    use super::any_value::{read_boxed, unbox};

    unbox(decode_boxed(read_boxed::<T>, message, parameters))
}

fn decode_into(target: &mut Target, message: &[u8], parameters: Parameters<'_>) -> Result {
    let arguments = arguments::parse_known(parameters, &message[PREFIX.len()..])?;
    let text = arguments::to_tuple(&arguments);
    let is_missing = |index| arguments.is_missing(index);
    let mut passes = Passes::new(target, Dialect::Plain, &text, Some(parameters.names), &is_missing);

    backtracking::limit(message.len(), Clocks::SYSTEM, || {
        let pass = passes.read()?;
        if !pass.observed.has_marks() {
            return pass.into_result();
        }

        let mut space = Vec::new();
        complete(&mut passes, &Received::parse(&text, &mut space)?, pass)
    })
}

/// Continues after a first pass that has marked some values.
fn complete(passes: &mut Passes<'_>, received: &Received<'_>, mut pass: Pass) -> Result {
    // A flattened `Option` discards its error, so only the review shows that one of its fields needs a conversion.
    let mut discarded = Vec::new();

    loop {
        let mut answers = Answers::new();
        if pass.error.is_some() || !discarded.is_empty() {
            pass = convert(passes, received, pass, &discarded, &mut answers)?;
        }
        if pass.error.is_some() {
            return locate::locate(passes, received, &pass).map_or(pass.into_result(), Err);
        }

        match review::check(passes, &pass, received, &mut answers) {
            Ok(base64) if base64.is_empty() => return Ok(()),
            Ok(base64) => {
                base64.into_iter().for_each(|place| passes.set_form(place, Form::Base64));
                return passes.read()?.into_result();
            }
            Err(error) => {
                let node = conversions::find_discarded(passes, received, &pass);
                discarded.push(
                    node.filter(|node| discarded.len() < DISCARDED_MAX && !discarded.contains(node))
                        .ok_or(error)?,
                );
            }
        }
    }
}

/// Finds the conversions that the types need, and returns the last pass.
fn convert(
    passes: &mut Passes<'_>,
    received: &Received<'_>,
    mut pass: Pass,
    discarded: &[usize],
    answers: &mut Answers,
) -> Result<Pass> {
    let mut conversions = Conversions::new(received);
    if !discarded.is_empty() {
        pass = conversions.start_with(passes, discarded)?;
    }

    let pass = conversions.search(passes, pass)?;
    if pass.error.is_some() {
        return Ok(pass);
    }

    let sites = review::sites(passes, &pass, received, answers)?;
    conversions.narrow(passes, pass, &sites)
}

//! Plain JSON: the form of values under `/api` of the HTTP port. It has no tags, so only the type tells bytes from text.
//!
//! The server of a method decodes the arguments, because only it has the current types. Its response is in
//! [`Codec::Json`](crate::Codec::Json), as in the records of keyed calls, and the port removes the tags.
//!
//! For `tag`, `untagged` and `flatten`, serde copies a value into a buffer before its type is known. The reader then has to
//! guess, and `decode` repeats the decoding until the guesses fit the type.

mod base64;
mod conversions;
mod error_details;
mod members;
mod output;
mod reader;
mod scalar;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde::{Serialize, de::DeserializeOwned};

use self::{
    base64::Contents,
    members::Review,
    reader::{Guesses, Observations, Reader},
};
pub use self::{error_details::ErrorDetails, output::Output};
use super::{Writer, arguments, cursor::Cursor};
use crate::{
    base::time::real_now,
    codec::{
        Codec, CodecError,
        arguments::locate_argument_error,
        backtracking,
        canonical::CanonicalWriter,
        erased::{ErasedDeserializer, ErasedSerialize},
        error::{FieldError, RejectedValue},
    },
};

type Result<T = ()> = std::result::Result<T, CodecError>;

/// The first bytes of arguments in plain JSON. The mark is white space, so layers and untyped methods still get valid JSON.
pub const PREFIX: &[u8] = b"\xffJSON\r\t";

/// The number of member names for which one message is decoded again. Aliases and misspellings need one decoding each.
const PROBES_MAX: usize = 16;

/// Decodes the arguments of a method. Rejects the members that the types would ignore.
#[inline(never)]
pub(in crate::codec) fn decode<T: Serialize + DeserializeOwned>(
    message: &[u8],
    names: &[&'static str],
) -> Result<T> {
    let mut value = None;
    decode_into(&mut value, message, names)?;
    Ok(value.expect("`decode_into` succeeds only if it has read a value"))
}

/// The last decoded value, for code that is not generic.
trait Target {
    fn read(&mut self, deserializer: &mut ErasedDeserializer<'_, '_>) -> Result;
    fn value(&self) -> &dyn ErasedSerialize;
}

impl<T: Serialize + DeserializeOwned> Target for Option<T> {
    fn read(&mut self, deserializer: &mut ErasedDeserializer<'_, '_>) -> Result {
        *self = None;
        *self = Some(T::deserialize(deserializer)?);
        Ok(())
    }

    fn value(&self) -> &dyn ErasedSerialize {
        self.as_ref().expect("the value is used only after a successful read")
    }
}

fn decode_into(target: &mut dyn Target, message: &[u8], names: &[&'static str]) -> Result {
    let arguments = arguments::parse_known(names, &message[PREFIX.len()..])?;
    let tuple = arguments::to_tuple(&arguments);
    let is_missing = &|index| arguments.is_missing(index);

    let mut decoding = Decoding { target, tuple: &tuple, names, is_missing, guesses: Guesses::default() };
    backtracking::limit(message.len(), real_now, || {
        let observed = decoding.read_with_conversions()?;
        if observed.has_buffer {
            decoding.find_bytes()?;
        }
        if observed.has_buffer || observed.first_ignored.is_some() {
            decoding.reject_unknown_members(observed)?;
        }
        Ok(())
    })
}

/// The arguments of a call, while they are decoded.
struct Decoding<'a> {
    target: &'a mut dyn Target,
    tuple: &'a str,
    names: &'a [&'static str],
    is_missing: &'a dyn Fn(usize) -> bool,
    guesses: Guesses,
}

impl Decoding<'_> {
    fn read(&mut self) -> (Result, Observations) {
        let mut reader_buffer = Vec::new();
        let mut reader = Reader::new(Cursor::new(self.tuple), &mut reader_buffer, &self.guesses, self.names);
        let result = self.target.read(&mut ErasedDeserializer::new(&mut reader, self.tuple.len()));

        let result = result.map_err(|error| match (error.field_error(), &reader.observed.first_ignored) {
            (Some(FieldError::Missing(_)), Some(misspelled)) => misspelled.clone(),
            _ => locate_argument_error(self.names, self.is_missing, &reader.positions(), error),
        });
        (result, reader.observed)
    }

    /// Reads the values in buffers as they are written. Repeats this as long as a conversion of a rejected value can help.
    fn read_with_conversions(&mut self) -> Result<Observations> {
        let mut known_groups = None;
        loop {
            let ((result, observed), rejected) = RejectedValue::observe(|| self.read());
            let Err(error) = result else { return Ok(observed) };

            let conversions = self.guesses.conversions.get_mut();
            let groups = conversions.group_count();
            if !observed.has_buffer || rejected.is_empty() || known_groups.replace(groups) == Some(groups) {
                return Err(error);
            }
            conversions.rejected = rejected;
        }
    }

    /// Decodes the value again, with base64 for the bytes in buffers.
    fn find_bytes(&mut self) -> Result {
        self.guesses.contents = Contents::of(self.target.value()).unwrap_or_default();
        if !self.guesses.contents.has_bytes() {
            return Ok(());
        }

        let advice =
            "a tag or name has the same text as the base64 of some bytes; send them as an array of numbers";
        self.read().0.map_err(|_| CodecError::new(advice))?;

        self.guesses.base64 = Some(Contents::of(self.target.value())?.marked_places());
        self.read().0
    }

    fn reject_unknown_members(&mut self, observed: Observations) -> Result {
        let mut writer = Writer::new(None);
        if self.target.value().write_to(&mut writer).is_err() {
            return observed.first_ignored.map_or(Ok(()), Err);
        }

        let (message, skipped_fields) = writer.finish();
        let written = str::from_utf8(&message[Codec::JSON_PREFIX.len()..]).map_err(CodecError::new)?;
        let review = Review::new(
            self.tuple,
            &Output::Plain.convert(written)?,
            self.names,
            &skipped_fields,
            observed.ignored,
        )?;

        let mut is_probed = false;
        for (index, absent) in review.absent.into_iter().enumerate() {
            let is_ignored = absent.places.iter().any(|place| review.ignored.contains(place));
            let needs_probe = observed.has_buffer && index < PROBES_MAX && !is_ignored;

            if is_ignored || needs_probe && self.has_no_effect(absent.places, is_probed)? {
                return Err(absent.error);
            }
            is_probed |= needs_probe;
        }

        if let Some(error) = observed.first_ignored.filter(|_| !review.ignored.is_empty()) {
            return Err(error);
        }

        if is_probed { self.read().0 } else { Ok(()) }
    }

    /// Returns whether the decoded value is the same if these members have a value that no type accepts. An alias has an effect,
    /// and so has a field that is never written.
    fn has_no_effect(&mut self, places: BTreeSet<usize>, needs_read: bool) -> Result<bool> {
        if needs_read {
            self.read().0?;
        }
        let before = self.canonical_value();

        self.guesses.poisoned = places;
        let is_read = self.read().0.is_ok();
        self.guesses.poisoned.clear();

        Ok(is_read && before.is_some() && self.canonical_value() == before)
    }

    fn canonical_value(&self) -> Option<Vec<u8>> {
        let mut writer = CanonicalWriter::new();
        self.target.value().write_to(&mut writer).ok()?;
        Some(writer.finish())
    }
}

//! The JSON codec. [`Codec::Json`](super::Codec::Json) describes the format.
//!
//! serde_json checks the syntax and converts strings and numbers. Its serializer and deserializer are not used for the types of
//! a method: they change some values, such as NaN and `Some(None)`, and would be compiled for every type.
//!
//! A value for which JSON has no form is an object with a tag. A plain string would not be enough: `#[serde(flatten)]` and
//! `untagged` read a value before its type is known, and would take the base64 text of bytes for the bytes themselves.

pub(super) mod arguments;
pub(super) mod cursor;
pub(super) mod lexer;
pub(super) mod number;
pub(super) mod sent;
mod writer;

use std::collections::BTreeSet;

use bytes::BytesMut;
use serde::de::DeserializeOwned;

pub(super) use self::writer::Writer;
use self::{
    cursor::{Cursor, Scratch},
    lexer::JsonLexer,
};
use super::{
    Codec, CodecError, ORIGINAL_SEPARATOR,
    check::outline::{Outline, Tee},
    model::{
        arguments::{ArgumentNames, Parameters},
        erased::{ErasedSerialize, Event, Sink, Source},
    },
    reader::{self, Coverage, ReadValue, Reader},
};

pub(super) const BYTES_TAG: &str = r#""$bytes""#;
pub(super) const FLOAT_TAG: &str = r#""$float""#;
pub(super) const MAP_TAG: &str = r#""$map""#;
pub(super) const SOME_TAG: &str = r#""$some""#;
/// The only field that a `RawValue` of serde_json writes. It contains the JSON as a string.
pub(super) const RAW_TAG: &str = r#""$serde_json::private::RawValue""#;
/// [`RAW_TAG`] without its quotes, which is also the name of the type.
pub(super) const RAW_KEY: &str = "$serde_json::private::RawValue";
pub(super) const TAGS: [&str; 4] = [BYTES_TAG, FLOAT_TAG, MAP_TAG, SOME_TAG];

/// Appends a message to `out`, and returns the names of the fields that it leaves out. Leaves `out` unchanged if this fails.
pub(super) fn encode(
    value: &dyn ErasedSerialize,
    names: ArgumentNames<'_>,
    outline: Option<&mut Outline>,
    out: &mut BytesMut,
) -> Result<BTreeSet<&'static str>, CodecError> {
    let mut writer = Writer::new(names);
    match outline {
        Some(outline) => value.write_to(&mut Tee(&mut writer, outline))?,
        None => value.write_to(&mut writer)?,
    }
    let (text, skipped_fields) = writer.finish();
    out.extend_from_slice(&text);
    Ok(skipped_fields)
}

/// Returns whether the text of a value has more than `bytes_max` bytes. It writes no part that begins after that limit.
pub(super) fn exceeds(value: &dyn ErasedSerialize, names: ArgumentNames<'_>, bytes_max: usize) -> bool {
    struct Limited<'n> {
        /// `None` beyond the limit.
        writer: Option<Writer<'n>>,
        len_max: usize,
    }

    impl Sink for Limited<'_> {
        fn write(&mut self, event: Event<'_>) {
            let content_len = match event {
                Event::String(text) => text.len(),
                Event::Bytes(bytes) => bytes.len(),
                _ => 0,
            };
            match &mut self.writer {
                Some(writer) if writer.len() + content_len <= self.len_max => writer.write(event),
                _ => self.writer = None,
            }
        }

        fn is_human_readable(&self) -> bool {
            true
        }
    }

    let len_max = bytes_max.saturating_add(Codec::JSON_PREFIX.len());
    let mut limited = Limited { writer: Some(Writer::new(names)), len_max };
    value.write_to(&mut limited).is_ok() && limited.writer.is_none_or(|writer| writer.len() > len_max)
}

#[inline(never)]
pub(super) fn decode<T: DeserializeOwned>(
    message: &[u8],
    parameters: Option<Parameters<'_>>,
) -> Result<T, CodecError> {
    reader::value_of(|read| decode_with(message, parameters, read))
}

pub(super) fn decode_with(
    message: &[u8],
    parameters: Option<Parameters<'_>>,
    read: ReadValue<'_>,
) -> Result<Coverage, CodecError> {
    // Only arguments can be followed by their original form.
    let content = message.strip_prefix(Codec::JSON_PREFIX).unwrap_or(message);
    let arguments =
        parameters.map(|parameters| arguments::parse(parameters, split(message).0)).transpose()?;
    let tuple = arguments.as_ref().map(arguments::to_tuple);
    let text = tuple.as_deref().map_or_else(|| cursor::validate(content), Ok)?;

    let is_missing = |index| arguments.as_ref().is_some_and(|arguments| arguments.is_missing(index));
    let names = parameters.map(|parameters| parameters.names);

    let mut space = Vec::new();
    let mut reader = Reader::new(lexer(text, &mut space));
    reader.decode(message.len(), names, is_missing, read)?;
    Ok(reader.coverage(names))
}

fn lexer<'t>(text: &'t str, space: &'t mut Vec<u8>) -> JsonLexer<'t> {
    JsonLexer { cursor: Cursor::new(text), scratch: Scratch::new(space, text) }
}

/// Returns the source of a [`value_text`]. `space` gets its bytes, and its strings with escapes.
pub(super) fn source_with_space<'t>(text: &'t str, space: &'t mut Vec<u8>) -> impl Source<'t> {
    Reader::new(lexer(text, space))
}

/// Returns whether a message contains the key of a `RawValue`. The named codec cannot tell such a value from a map with this key.
pub(super) fn has_raw_key(message: &[u8]) -> bool {
    message.contains(&b'$') && String::from_utf8_lossy(message).contains(RAW_TAG)
}

/// Checks the string that follows the key of a `RawValue` in another type.
///
/// A `serde_json::Value` parses this string as JSON, with a new limit for the depth. With further such keys inside, the depth
/// would have no limit.
#[cold]
pub(super) fn reject_nested_raw_key(json: &str) -> Result<(), CodecError> {
    if cursor::has_string(json, RAW_KEY) {
        return Err(CodecError::new(format_args!("the value of the key {RAW_TAG} contains this key again")));
    }
    Ok(())
}

/// Returns the source of a valid JSON text without escapes.
pub(super) fn source(text: &str) -> impl Source<'_> {
    Reader::new(JsonLexer { cursor: Cursor::new(text), scratch: Scratch::Free(&mut []) })
}

/// Returns the name of the first unknown argument that has a value. [`decode`] reports all errors.
pub(super) fn unknown_argument(message: &[u8], parameters: Parameters<'_>) -> Option<String> {
    arguments::parse(parameters, split(message).0).ok()?.unknown
}

/// Returns the text of the value that [`decode`] reads.
pub(super) fn value_text(message: &[u8], parameters: Option<Parameters<'_>>) -> Result<String, CodecError> {
    match parameters {
        Some(parameters) => Ok(arguments::to_tuple(&arguments::parse(parameters, split(message).0)?)),
        None => cursor::validate(split(message).0).map(str::to_owned),
    }
}

/// Returns the text of a message, and its original form if it has one.
pub(super) fn split(message: &[u8]) -> (&[u8], Option<&[u8]>) {
    let content = message.strip_prefix(Codec::JSON_PREFIX).unwrap_or(message);

    // `contains` is many times faster than the search for a position.
    if !content.contains(&ORIGINAL_SEPARATOR) {
        return (content, None);
    }

    let mut parts = content.splitn(2, |byte| *byte == ORIGINAL_SEPARATOR);
    (parts.next().unwrap_or_default(), parts.next())
}

//! The named codec: the values of [JSON](super::json) in binary form. The protocol chapter of the book specifies it.
//!
//! A message converts to exactly the JSON that its value would have, without its type. So a type reads the same from both
//! codecs, and a peer without this codec can get each message.
//!
//! MessagePack and CBOR were the alternatives. Their serde crates repeat each name in each struct, write `Vec<u8>` and `Vec<f32>`
//! element by element, change `Some(None)`, and would be compiled for every type. rmp-serde takes 1.7 times as long as prost for
//! a list of structs, and 2.6 times for floats. CBOR has extensions for shared strings and lists of numbers, but these crates
//! do not write them.

mod content;
mod cursor;
mod excerpt;
mod lexer;
mod to_json;
mod writer;

use std::borrow::Cow;

use bytes::BytesMut;
use serde::de::DeserializeOwned;

pub(crate) use self::to_json::to_json;
pub(super) use self::{content::have_same_content, excerpt::Excerpt, writer::Written};
use self::{
    cursor::{Cursor, Element, Message},
    writer::Writer,
};
use super::{
    CodecError,
    check::outline::{Outline, Tee},
    model::{
        arguments::{ArgumentNames, Arguments, Parameters, TuplePart, tuple_depth},
        erased::ErasedSerialize,
    },
    reader::{self, Coverage, ReadValue, Reader},
};

/// The first bytes of each message. They start with the prefix of JSON, because the protocol keeps only that out of bincode.
pub(super) const PREFIX: &[u8] = b"\xffJSON\x01";

/// The first byte of a value.
mod tag {
    pub(super) const END: u8 = 0;
    pub(super) const NULL: u8 = 1;
    pub(super) const FALSE: u8 = 2;
    pub(super) const TRUE: u8 = 3;
    pub(super) const SOME: u8 = 4;
    pub(super) const UNSIGNED: u8 = 5;
    pub(super) const NEGATIVE: u8 = 6;
    pub(super) const F32: u8 = 7;
    pub(super) const F64: u8 = 8;
    pub(super) const STRING: u8 = 9;
    pub(super) const BYTES: u8 = 10;
    pub(super) const LIST: u8 = 11;
    pub(super) const MAP: u8 = 12;
    pub(super) const U8_LIST: u8 = 13;
    pub(super) const F32_LIST: u8 = 14;
    pub(super) const F64_LIST: u8 = 15;
    /// This and all higher bytes refer to the table of names.
    pub(super) const FIRST_NAME: u8 = 128;
}

/// The maximum length of a name in the table. A type can copy a name for each byte that refers to it.
pub(super) const NAME_BYTES_MAX: usize = 32;

/// The maximum number of names in the table.
const NAMES_MAX: usize = 128;

/// Appends a message to `out`, and records its value in `outline`. Leaves `out` unchanged if this fails.
pub(super) fn encode(
    value: &dyn ErasedSerialize,
    names: ArgumentNames<'_>,
    outline: Option<&mut Outline>,
    out: &mut BytesMut,
) -> Result<Written, CodecError> {
    let mut writer = Writer::new(out);
    let result = match outline {
        Some(outline) => value.write_to(&mut Tee(&mut writer, outline)),
        None => value.write_to(&mut writer),
    };
    writer.finish(result, names)
}

#[inline(never)]
pub(super) fn decode<T: DeserializeOwned>(
    message: &[u8],
    parameters: Option<Parameters<'_>>,
) -> Result<T, CodecError> {
    reader::value_of(|read| decode_with(message, parameters, read))
}

pub(super) fn decode_with(
    bytes: &[u8],
    parameters: Option<Parameters<'_>>,
    read: ReadValue<'_>,
) -> Result<Coverage, CodecError> {
    let message = Message::parse(bytes)?;
    let arguments = parameters.and_then(|parameters| match_arguments(parameters, &message)).transpose()?;

    let tuple = arguments.as_ref().map(to_tuple);
    let mut reader = Reader::new(Cursor::new(tuple.as_deref().unwrap_or(message.value), &message.names));
    let is_missing = |index| arguments.as_ref().is_some_and(|arguments| arguments.is_missing(index));
    let names = parameters.map(|parameters| parameters.names);

    reader.decode(bytes.len(), names, is_missing, read)?;
    reader.lexer.check_end()?;
    Ok(reader.coverage(names))
}

/// Returns the name of the first unknown argument that has a value. [`decode`] reports all errors.
pub(super) fn unknown_argument(bytes: &[u8], parameters: Parameters<'_>) -> Option<String> {
    match_arguments(parameters, &Message::parse(bytes).ok()?)?.ok()?.unknown
}

/// Returns `None` if the message has the tuple of these parameters.
fn match_arguments<'m>(
    parameters: Parameters<'_>,
    message: &'m Message<'_>,
) -> Option<Result<Arguments<&'m [u8]>, CodecError>> {
    let sent = message.argument_names.as_ref().filter(|sent| *sent != parameters.names)?;
    Some(split_arguments(message.cursor(), sent.len()).and_then(|values| {
        Arguments::by_name(
            parameters,
            &[tag::NULL][..],
            sent.iter().zip(values).map(|(name, value)| Ok((Cow::Borrowed(*name), value))),
        )
    }))
}

/// Returns the encoded values in a tuple of `count` arguments.
fn split_arguments(mut cursor: Cursor<'_>, count: usize) -> Result<Vec<&[u8]>, CodecError> {
    let mut values = Vec::new();
    let mut depth = 0;

    while count > 0 && !cursor.is_empty() {
        if depth > 0 && cursor.take_tag(tag::END) {
            depth -= 1;
        } else if depth == tuple_depth(count) && values.len() < count {
            values.push(cursor.take_value()?);
        } else if depth < tuple_depth(count) && matches!(cursor.take_element()?, Element::List) {
            depth += 1;
        } else {
            break;
        }
    }

    if depth > 0 || values.len() < count || count > 0 && !cursor.is_empty() {
        return Err(CodecError::new(format_args!("expected a tuple of {count} arguments")));
    }
    Ok(values)
}

fn to_tuple(arguments: &Arguments<&[u8]>) -> Vec<u8> {
    let len: usize = arguments.values.iter().map(|value| value.map_or(0, <[u8]>::len) + 3).sum();
    let mut tuple = Vec::with_capacity(len);

    arguments.write_tuple(&mut |part| match part {
        TuplePart::Start => tuple.push(tag::LIST),
        TuplePart::Value(value) => tuple.extend_from_slice(value),
        TuplePart::Null => tuple.push(tag::NULL),
        TuplePart::End => tuple.push(tag::END),
    });
    tuple
}

/// Returns the original form of the arguments of a keyed call, if the message has one.
pub(super) fn original(message: &[u8]) -> Option<&[u8]> {
    Message::parse(message).ok()?.original
}

#[cfg(test)]
mod tests;

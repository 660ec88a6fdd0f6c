//! Converts a message to JSON without its type.

use bytes::Bytes;

use super::{
    NAME_BYTES_MAX,
    cursor::{Cursor, Item, Message},
    split_arguments, tag,
};
use crate::codec::{
    CodecError, NESTING_DEPTH_MAX, ORIGINAL_SEPARATOR,
    erased::{Event, Sink},
    json::Writer,
};

type Result<T = ()> = std::result::Result<T, CodecError>;

/// The maximum length of the JSON per byte of the message: a shared name with its quotes and a comma. Only names with escapes
/// exceed it.
const TEXT_PER_BYTE: usize = NAME_BYTES_MAX + 3;

/// Returns the JSON message with the same value, and with the same original form if it has one.
pub(crate) fn to_json(bytes: &[u8]) -> Result<Bytes> {
    let message = Message::parse(bytes)?;
    let mut converter =
        Converter { writer: Writer::new(None), len_max: bytes.len().saturating_mul(TEXT_PER_BYTE) };

    match &message.argument_names {
        None => converter.convert(message.cursor())?,
        Some(names) => {
            converter.writer.write(Event::Struct);
            for (name, value) in names.iter().zip(split_arguments(message.cursor(), names.len())?) {
                converter.writer.write(Event::String(name));
                converter.convert(Cursor::new(value, &message.names))?;
            }
            converter.writer.write(Event::End);
        }
    }

    let (mut json, _) = converter.writer.finish();
    if let Some(original) = message.original {
        json.push(ORIGINAL_SEPARATOR);
        json.extend_from_slice(original);
    }
    Ok(json.into())
}

struct Converter {
    writer: Writer<'static>,
    len_max: usize,
}

impl Converter {
    fn convert(&mut self, mut cursor: Cursor<'_>) -> Result {
        // A variant with fields is two containers, but one level of nesting.
        self.convert_value(&mut cursor, 2 * NESTING_DEPTH_MAX + 2)?;
        cursor.check_end()
    }

    fn convert_value(&mut self, cursor: &mut Cursor<'_>, depth_left: usize) -> Result {
        let depth_left = depth_left.checked_sub(1).ok_or_else(CodecError::too_deep)?;
        if self.writer.len() > self.len_max {
            return Err(CodecError::new(format_args!(
                "the JSON is more than {TEXT_PER_BYTE} times as long as its message"
            )));
        }

        match cursor.take_item()? {
            Item::End => return Err(cursor.missing_value()),
            Item::Some => {
                self.writer.write(Event::Some);
                self.convert_value(cursor, depth_left)?;
            }
            Item::List => {
                self.writer.write(Event::List);
                while !cursor.take_tag(tag::END) {
                    self.convert_value(cursor, depth_left)?;
                }
            }
            Item::Map => {
                self.writer.write(Event::Struct);
                while !cursor.take_tag(tag::END) {
                    self.convert_value(cursor, depth_left)?;
                    self.convert_value(cursor, depth_left)?;
                }
            }
            Item::Numbers(number_type, mut unread) => {
                self.writer.write(Event::List);
                while let Some(number) = Item::take_number(number_type, &mut unread) {
                    self.writer.write(scalar_event(number));
                }
            }
            scalar => {
                self.writer.write(scalar_event(scalar));
                return Ok(());
            }
        }

        self.writer.write(Event::End);
        Ok(())
    }
}

fn scalar_event(item: Item<'_>) -> Event<'_> {
    match item {
        Item::Null => Event::Unit,
        Item::Bool(value) => Event::Bool(value),
        Item::Unsigned(value) => Event::Unsigned { bits: u128::BITS - value.leading_zeros(), value },
        Item::Negative(value) => Event::Signed { bits: i128::BITS, value },
        Item::F32(value) => Event::F32(value),
        Item::F64(value) => Event::F64(value),
        Item::String(value) => Event::String(value),
        Item::Bytes(value) => Event::Bytes(value),
        Item::End | Item::Some | Item::List | Item::Map | Item::Numbers(..) => unreachable!("not a scalar"),
    }
}

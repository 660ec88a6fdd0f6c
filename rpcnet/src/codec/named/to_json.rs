//! Converts a message to JSON without its type.

use bytes::Bytes;

use super::{
    NAME_BYTES_MAX,
    cursor::{Cursor, Element, Message},
    split_arguments, tag,
};
use crate::codec::{
    CodecError, NESTING_DEPTH_MAX, ORIGINAL_SEPARATOR,
    json::{Writer, number::Number},
    model::erased::{Event, Sink},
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

        match cursor.take_element()? {
            Element::End => return Err(cursor.missing_value()),
            Element::Some => {
                self.writer.write(Event::Some);
                self.convert_value(cursor, depth_left)?;
            }
            Element::List => {
                self.writer.write(Event::List);
                while !cursor.take_tag(tag::END) {
                    self.convert_value(cursor, depth_left)?;
                }
            }
            Element::Map => {
                self.writer.write(Event::Struct);
                while !cursor.take_tag(tag::END) {
                    self.convert_value(cursor, depth_left)?;
                    self.convert_value(cursor, depth_left)?;
                }
            }
            Element::Numbers(number_type, mut unread) => {
                self.writer.write(Event::List);
                while let Some(number) = Number::take(number_type, &mut unread) {
                    self.writer.write(scalar_event(Element::Number(number)));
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

fn scalar_event(item: Element<'_>) -> Event<'_> {
    match item {
        Element::Null => Event::Unit,
        Element::Bool(value) => Event::Bool(value),
        Element::Number(Number::Unsigned(value)) => {
            Event::Unsigned { bits: u128::BITS - value.leading_zeros(), value }
        }
        Element::Number(Number::Negative(value)) => Event::Signed { bits: i128::BITS, value },
        Element::Number(Number::F32(value)) => Event::F32(value),
        Element::Number(Number::F64(value)) => Event::F64(value),
        Element::String(value) => Event::String(value),
        Element::Bytes(value) => Event::Bytes(value),
        Element::End | Element::Some | Element::List | Element::Map | Element::Numbers(..) => {
            unreachable!("not a scalar")
        }
    }
}

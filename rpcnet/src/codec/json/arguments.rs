//! Converts a JSON object with the names of a method's arguments to their tuple.

use serde::de::IgnoredAny;

use super::{
    cursor::{self, Cursor, unquote},
    reader::Reader,
};
use crate::codec::CodecError;

/// The length of the longest tuple that serde supports. The generated code puts more arguments into a tuple of tuples.
const TUPLE_LEN_MAX: usize = 16;

/// Returns the number of tuples around each of `count` arguments.
pub(crate) fn tuple_depth(count: usize) -> usize {
    count.saturating_sub(1).max(1).ilog(TUPLE_LEN_MAX) as usize + 1
}

/// The received arguments, in the order of the method's parameters.
pub(super) struct Arguments<'a> {
    names: &'a [&'static str],
    values: Vec<Option<&'a str>>,
    /// The first argument that was found by its position: its quoted name in the message, and its name in the method.
    pub(super) renamed: Option<(&'a str, &'static str)>,
}

impl<'a> Arguments<'a> {
    /// Checks the syntax of a text, and reads the arguments by name from an object, or by position from an array.
    pub(super) fn parse(names: &'a [&'static str], text: &'a [u8]) -> Result<Self, CodecError> {
        Self::parse_in_order(names, text).map_or_else(|| Self::parse_any(names, cursor::validate(text)?), Ok)
    }

    /// Reads the object that a client with the same parameters writes. One pass checks the syntax of a value and finds its end.
    fn parse_in_order(names: &'a [&'static str], text: &'a [u8]) -> Option<Self> {
        let mut rest = str::from_utf8(text).ok()?;
        let mut values = Vec::with_capacity(names.len());

        for name in names {
            let start = if values.is_empty() { "{\"" } else { ",\"" };
            rest = rest.strip_prefix(start)?.strip_prefix(name)?.strip_prefix("\":")?;

            let mut parser = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
            parser.next()?.ok()?;
            let (value, after) = rest.split_at_checked(parser.byte_offset())?;
            values.push(Some(value));
            rest = after;
        }
        (rest == "}" && !names.is_empty()).then_some(Self { names, values, renamed: None })
    }

    fn parse_any(names: &'a [&'static str], text: &'a str) -> Result<Self, CodecError> {
        let (mut arguments, mut cursor) =
            (Self { names, values: vec![None; names.len()], renamed: None }, Cursor::new(text));
        if cursor.take("{") {
            arguments.read_object(cursor)?;
        } else if cursor.take("[") {
            arguments.values.fill_with(|| cursor.take_value().ok());
            if !cursor.take("]") {
                return Err(CodecError::new(format_args!(
                    "too many arguments: the method takes {}",
                    names.len()
                )));
            }
        } else {
            return Err(CodecError::new("the arguments must be an object or an array"));
        }
        Ok(arguments)
    }

    fn read_object(&mut self, mut cursor: Cursor<'a>) -> Result<(), CodecError> {
        let (mut unknown, mut count) = (vec![None; self.names.len()], 0);
        while !cursor.take("}") {
            let (key, value) = (cursor.take_value()?, cursor.take_value()?);
            let name = unquote(key)?;
            let index = self.names.iter().position(|known| *known == name);
            if let (None, Some(slot)) = (index, unknown.get_mut(count)) {
                *slot = Some((key, value));
            } else if index.and_then(|index| self.values[index].replace(value)).is_some() {
                return Err(CodecError::new(format_args!("duplicate argument `{name}`")));
            }
            count += 1;
        }
        // An unknown argument at the position of a missing one was renamed.
        if count == self.names.len() {
            for ((slot, unknown), name) in self.values.iter_mut().zip(unknown).zip(self.names) {
                if let (None, Some((key, value))) = (&slot, unknown) {
                    *slot = Some(value);
                    self.renamed.get_or_insert((key, name));
                }
            }
        }
        Ok(())
    }

    /// Returns the text of the tuple. A missing argument is `null`, which an `Option` reads as `None`.
    pub(super) fn to_tuple(&self) -> String {
        let mut text = String::with_capacity(self.values.iter().flatten().map(|value| value.len() + 2).sum());
        match self.values.len() {
            0 => text.push_str("null"),
            count => write_tuple(&self.values, tuple_depth(count), &mut text),
        }
        text
    }

    /// Adds the position of `reader` to an error, starting with the name of the argument.
    pub(super) fn locate_error(&self, reader: &Reader<'_>, error: CodecError) -> CodecError {
        let depth = tuple_depth(self.names.len());
        let index = reader.indices().take(depth).fold(0, |outer, index| outer * TUPLE_LEN_MAX + index);
        match self.names.get(index).zip(self.values.get(index)) {
            Some((name, Some(_))) => reader.locate_error(name, depth, error),
            Some((name, None)) => CodecError::new(format_args!("missing argument `{name}`")),
            None => error,
        }
    }
}

fn write_tuple(values: &[Option<&str>], depth: usize, text: &mut String) {
    for (index, chunk) in values.chunks(TUPLE_LEN_MAX.pow(depth as u32 - 1)).enumerate() {
        text.push(if index == 0 { '[' } else { ',' });
        match depth {
            1 => text.push_str(chunk[0].unwrap_or("null")),
            _ => write_tuple(chunk, depth - 1, text),
        }
    }
    text.push(']');
}

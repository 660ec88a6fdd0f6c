//! Converts a JSON object with the names of a method's arguments to their tuple.

use serde::de::IgnoredAny;

use super::cursor::{self, Cursor, unquote};
use crate::codec::{
    CodecError,
    arguments::{Arguments, TuplePart, unknown_name},
};

/// Checks the syntax of a text, and reads the arguments by name from an object, or by position from an array.
pub(super) fn parse<'t>(
    names: &[&'static str],
    text: &'t [u8],
) -> Result<Arguments<'t, &'t str>, CodecError> {
    parse_in_order(names, text).map_or_else(|| parse_any(names, cursor::validate(text)?), Ok)
}

/// Like [`parse`], but rejects an argument that the method does not have.
pub(super) fn parse_known<'t>(
    names: &[&'static str],
    text: &'t [u8],
) -> Result<Arguments<'t, &'t str>, CodecError> {
    if let Some(arguments) = parse_in_order(names, text) {
        return Ok(arguments);
    }

    let text = cursor::validate(text)?;
    let mut cursor = Cursor::new(text);
    let is_object = cursor.take("{");
    while is_object && !cursor.take("}") {
        let name = cursor.take_string()?;
        if !names.contains(&&*name) {
            return Err(unknown_name("argument", &name, names.iter().copied()));
        }
        cursor.take_value()?;
    }
    parse_any(names, text)
}

/// Reads the object that a client with the same parameters writes. One pass checks the syntax of a value and finds its end.
fn parse_in_order<'t>(names: &[&'static str], text: &'t [u8]) -> Option<Arguments<'t, &'t str>> {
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
    (rest == "}" && !names.is_empty()).then(|| Arguments::by_position(values))
}

fn parse_any<'t>(names: &[&'static str], text: &'t str) -> Result<Arguments<'t, &'t str>, CodecError> {
    let mut cursor = Cursor::new(text);
    if cursor.take("{") {
        let take_member =
            |cursor: &mut Cursor<'t>| Ok((unquote(cursor.take_value()?)?, cursor.take_value()?));
        return Arguments::by_name(
            names,
            std::iter::from_fn(|| (!cursor.take("}")).then(|| take_member(&mut cursor))),
        );
    }
    if !cursor.take("[") {
        return Err(CodecError::new("the arguments must be an object or an array"));
    }

    let values = names.iter().map(|_| cursor.take_value().ok()).collect();
    if !cursor.take("]") {
        return Err(CodecError::new(format_args!("too many arguments: the method takes {}", names.len())));
    }
    Ok(Arguments::by_position(values))
}

/// Returns the text of the tuple, for a [`Cursor`]: it has a comma after the last element too.
pub(super) fn to_tuple(arguments: &Arguments<'_, &str>) -> String {
    let len: usize = arguments.values.iter().map(|value| value.map_or(0, str::len) + 8).sum();
    let mut text = String::with_capacity(len);

    arguments.write_tuple(&mut |part| match part {
        TuplePart::Start => text.push('['),
        TuplePart::Value(value) => text.extend([value, ","]),
        TuplePart::Null => text.push_str("null,"),
        TuplePart::End => text.push(']'),
    });
    text
}

//! Converts a JSON object with the names of a method's arguments to their tuple.

use serde::de::IgnoredAny;

use super::cursor::{self, Cursor, unquote};
use crate::codec::{
    CodecError,
    model::arguments::{Arguments, Parameters, TuplePart, unknown_name},
};

/// Checks the syntax of a text, and reads the arguments by name from an object, or by position from an array.
pub(in crate::codec) fn parse<'t>(
    parameters: Parameters<'_>,
    text: &'t [u8],
) -> Result<Arguments<&'t str>, CodecError> {
    parse_in_order(parameters.names, text).map_or_else(|| parse_any(parameters, cursor::validate(text)?), Ok)
}

/// Like [`parse`], but rejects an argument that the method does not have.
pub(in crate::codec) fn parse_known<'t>(
    parameters: Parameters<'_>,
    text: &'t [u8],
) -> Result<Arguments<&'t str>, CodecError> {
    if let Some(arguments) = parse_in_order(parameters.names, text) {
        return Ok(arguments);
    }

    let text = cursor::validate(text)?;
    let mut cursor = Cursor::new(text);
    let is_object = cursor.take("{");
    while is_object && !cursor.take("}") {
        let name = cursor.take_string()?;
        if parameters.index_of(&name).is_none() {
            return Err(unknown_name("argument", &name, parameters.names.iter().copied()));
        }
        cursor.take_value()?;
    }
    parse_any(parameters, text)
}

/// Reads the object that a client with the same parameters writes. One pass checks the syntax of a value and finds its end.
fn parse_in_order<'t>(names: &[&'static str], text: &'t [u8]) -> Option<Arguments<&'t str>> {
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

fn parse_any<'t>(parameters: Parameters<'_>, text: &'t str) -> Result<Arguments<&'t str>, CodecError> {
    let mut cursor = Cursor::new(text);
    if cursor.take("{") {
        let take_member =
            |cursor: &mut Cursor<'t>| Ok((unquote(cursor.take_value()?)?, cursor.take_value()?));
        return Arguments::by_name(
            parameters,
            "null",
            std::iter::from_fn(|| (!cursor.take("}")).then(|| take_member(&mut cursor))),
        );
    }
    if !cursor.take("[") {
        return Err(CodecError::new("the arguments must be an object or an array"));
    }

    let names = parameters.names;
    let values = names.iter().map(|_| cursor.take_value().ok()).collect();
    if !cursor.take("]") {
        return Err(CodecError::new(format_args!("too many arguments: the method takes {}", names.len())));
    }
    Ok(Arguments::by_position(values))
}

/// Returns the text of the tuple, for a [`Cursor`]: it has a comma after the last element too.
pub(in crate::codec) fn to_tuple(arguments: &Arguments<&str>) -> String {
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

//! Compares two messages without their types.

use super::{
    cursor::{Cursor, Element, Message},
    split_arguments, tag,
};
use crate::codec::{check::received::DEPTH_MAX, json::number::Number, model::hash::hash};

/// The hash of `None`.
const NULL: u64 = 0;

/// Returns whether two messages differ at most in the order of their collections, and in members that are `None`.
pub(in crate::codec) fn have_same_content(one: &[u8], other: &[u8]) -> bool {
    one == other || hash_message(one).is_some_and(|content| Some(content) == hash_message(other))
}

fn hash_message(bytes: &[u8]) -> Option<u64> {
    let message = Message::parse(bytes).ok()?;
    let Some(names) = &message.argument_names else { return hash_value(&mut message.cursor(), DEPTH_MAX) };

    let mut sum = 0;
    for (name, value) in names.iter().zip(split_arguments(message.cursor(), names.len()).ok()?) {
        sum = add_member(sum, hash(name), hash_value(&mut Cursor::new(value, &message.names), DEPTH_MAX)?);
    }
    Some(sum)
}

fn hash_value(cursor: &mut Cursor<'_>, depth_left: usize) -> Option<u64> {
    let depth_left = depth_left.checked_sub(1)?;
    let mut sum = 0_u64;

    Some(match cursor.take_element().ok()? {
        Element::End => return None,
        Element::Null => NULL,
        Element::Bool(value) => hash((tag::TRUE, value)),
        Element::Number(Number::Unsigned(value)) => hash((tag::UNSIGNED, value)),
        Element::Number(Number::Negative(value)) => hash((tag::NEGATIVE, value)),
        Element::Number(Number::F32(value)) => hash((tag::F32, value.to_bits())),
        Element::Number(Number::F64(value)) => hash((tag::F64, value.to_bits())),
        Element::String(text) => hash((tag::STRING, text)),
        Element::Bytes(bytes) | Element::Numbers(_, bytes) => hash((tag::BYTES, bytes)),
        Element::Some => hash((tag::SOME, hash_value(cursor, depth_left)?)),
        Element::List => {
            while !cursor.take_tag(tag::END) {
                sum = sum.wrapping_add(hash_value(cursor, depth_left)?);
            }
            hash((tag::LIST, sum))
        }
        Element::Map => {
            while !cursor.take_tag(tag::END) {
                let key = hash_value(cursor, depth_left)?;
                sum = add_member(sum, key, hash_value(cursor, depth_left)?);
            }
            hash((tag::MAP, sum))
        }
    })
}

fn add_member(sum: u64, key: u64, value: u64) -> u64 {
    if value == NULL { sum } else { sum.wrapping_add(hash((key, value))) }
}

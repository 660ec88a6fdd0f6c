//! The key of a call with `#[rpc(route)]`. Its hash is a fixed format, because clients of all releases must agree on it.

use std::hash::Hasher;

use siphasher::sip::SipHasher13;
use uuid::Uuid;

use super::{Result, scalar};
use crate::codec::{
    CodecError,
    json::{
        self,
        cursor::{Cursor, unquote, validate},
    },
    model::erased::{Hint, Scalar, Token},
};

/// Hashes a JSON value with SipHash-1-3 and a zero key. All spellings of an integer or a UUID have the hash of its usual text.
pub(crate) fn of_value(json: &str) -> Result<u64> {
    let text = if json.starts_with('"') {
        let text = unquote(json)?;
        Uuid::try_parse(&text).map_or(text, |id| id.to_string().into())
    } else {
        match scalar::number(json, &Hint::Scalar(Scalar::Signed { bits: i128::BITS })) {
            Ok(Token::Unsigned(number)) => number.to_string().into(),
            Ok(Token::Negative(number)) => number.to_string().into(),
            _ => return Err(CodecError::new("it must be a string, an integer or a UUID")),
        }
    };

    let mut hasher = SipHasher13::new();
    hasher.write(text.as_bytes());
    Ok(hasher.finish())
}

/// Hashes an argument of a message in JSON or plain JSON: the one with a matching name in an object, or at `position` in an array.
pub(crate) fn of_argument(message: &[u8], position: usize, is_name: impl Fn(&str) -> bool) -> Result<u64> {
    let mut cursor = Cursor::new(validate(json::split(message).0)?.trim_start());
    let is_array = cursor.take("[");
    if !is_array {
        cursor.expect("{")?;
    }

    let mut index = 0;
    while !cursor.take(if is_array { "]" } else { "}" }) {
        let is_key = if is_array { index == position } else { is_name(&cursor.take_string()?) };
        let value = cursor.take_value()?;
        if is_key {
            return of_value(value);
        }
        index += 1;
    }
    Err(CodecError::new("it is missing"))
}

//! Removes the members from a JSON text that a type has filled with their defaults.

use std::collections::BTreeMap;

use super::{cursor::Cursor, split};
use crate::codec::{Codec, named};

/// The defaults that are left out. Another one, such as a currency or a date, could be different at the next decoding.
const EMPTY_VALUES: [&str; 7] = ["null", "false", "0", "0.0", r#""""#, "[]", "{}"];

/// Returns `written` without the empty members that `message` lacks. `written` is the JSON of the value that was decoded from `message`.
///
/// The result can have another value, for example if `message` uses an alias. Returns `None` for bincode, which has all fields.
pub(crate) fn keep_sent_members(written: &str, message: &[u8]) -> Option<String> {
    let converted;
    let message = match Codec::of_message(message) {
        Codec::Bincode => return None,
        Codec::Json => message,
        Codec::Named => {
            converted = named::to_json(message).ok()?;
            &converted[..]
        }
    };

    let mut kept = String::with_capacity(written.len());
    write_sent(written, str::from_utf8(split(message).0).ok()?, &mut kept)?;
    Some(kept)
}

/// The depth of `written` limits the recursion.
fn write_sent(written: &str, sent: &str, out: &mut String) -> Option<()> {
    let (mut written_rest, mut sent_rest) = (Cursor::new(written), Cursor::new(sent));
    let start = written_rest.peek().filter(|start| Some(*start) == sent_rest.peek());

    let (open, close) = match start {
        Some(b'{') => ("{", "}"),
        Some(b'[') => ("[", "]"),
        _ => {
            out.push_str(written);
            return Some(());
        }
    };
    written_rest.take(open);
    sent_rest.take(open);
    out.push_str(open);

    let mut sent_members = BTreeMap::new();
    while open == "{" && !sent_rest.take(close) {
        sent_members.insert(sent_rest.take_value().ok()?, sent_rest.take_value().ok()?);
    }

    let mut separator = "";
    while !written_rest.take(close) {
        let first = written_rest.take_value().ok()?;

        if open == "[" {
            out.push_str(separator);
            write_sent(first, sent_rest.take_value().unwrap_or_default(), out)?;
        } else {
            let value = written_rest.take_value().ok()?;
            let sent_value = sent_members.get(first).copied();
            if sent_value.is_none() && EMPTY_VALUES.contains(&value) {
                continue;
            }

            out.extend([separator, first, ":"]);
            write_sent(value, sent_value.unwrap_or_default(), out)?;
        }
        separator = ",";
    }

    out.push_str(close);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_each_member_that_was_sent_or_is_not_empty() {
        let written = r#"{"order":{"gift":false,"id":7,"lines":[{"note":"","sku":"a"},{"note":"}","sku":"b"}]},"fast":false,"tax":19}"#;
        let sent =
            r#" { "order": {"lines": [{"sku": "a"}, {"sku": "b", "note": "}"}], "id": "7", "other": null} }"#;

        assert_eq!(
            keep_sent_members(written, &[Codec::JSON_PREFIX, sent.as_bytes()].concat()).unwrap(),
            r#"{"order":{"id":7,"lines":[{"sku":"a"},{"note":"}","sku":"b"}]},"tax":19}"#
        );
    }
}

//! Regular expressions for the keys of maps. A key that is not a string is written as its JSON text.

use std::collections::BTreeMap;

use rpcnet::schema::plain::{Form, NamedType, Shape};
use serde_json::Value;

/// The nesting of names up to which a key is described. It ends the recursion for recursive types.
const DEPTH_MAX: usize = 8;

/// A JSON string. A `\u` escape is limited to control characters, which excludes half of a surrogate pair.
const STRING: &str = r#""(?:[^"\\\x00-\x1f]|\\["\\/bfnrt]|\\u00[01][0-9a-f])*""#;

/// The types of a service.
#[derive(Clone, Copy)]
pub(super) struct Keys<'s>(pub(super) &'s BTreeMap<String, NamedType>);

impl Keys<'_> {
    /// Returns whether the key is written as it is.
    pub(super) fn is_string(self, key: &Shape) -> bool {
        let mut key = key;
        for _ in 0..DEPTH_MAX {
            match key {
                Shape::Any | Shape::Char | Shape::Text(_) | Shape::Literal(_) | Shape::Binary => return true,
                Shape::Named(name) => match self.0.get(name).map(|named| &named.form) {
                    Some(Form::Alias(content)) => key = content,
                    form => return matches!(form, Some(Form::Strings(_))),
                },
                _ => break,
            }
        }
        false
    }

    /// Returns the pattern of the JSON text of `key`, or `None` if the type is too complex for one.
    pub(super) fn pattern(self, key: &Shape) -> Option<String> {
        Some(format!("^{}$", self.text(key, 0)?))
    }

    fn text(self, shape: &Shape, depth: usize) -> Option<String> {
        Some(match shape {
            Shape::Null => "null".to_owned(),
            Shape::Bool => "(?:true|false)".to_owned(),
            Shape::Unsigned(bits) => format!("(?:0|{})", one_to(largest_unsigned(*bits))),
            Shape::Signed(bits) => {
                let largest = largest_unsigned(*bits) / 2;
                format!("(?:0|{}|-(?:{}))", one_to(largest), one_to(largest + 1))
            }
            Shape::Text(None) => STRING.to_owned(),
            Shape::Text(Some(format)) if format == "uuid" => {
                r#""[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}""#.to_owned()
            }
            Shape::Literal(text) => literal(text),
            Shape::List(element) => {
                let element = self.text(element, depth)?;
                format!(r"\[(?:{element}(?:,{element})*)?\]")
            }
            Shape::Tuple(elements) => {
                let elements: Option<Vec<_>> =
                    elements.iter().map(|element| self.text(element, depth)).collect();
                format!(r"\[{}\]", elements?.join(","))
            }
            Shape::Named(name) if depth < DEPTH_MAX => self.named(&self.0.get(name)?.form, depth + 1)?,
            _ => return None,
        })
    }

    fn named(self, form: &Form, depth: usize) -> Option<String> {
        match form {
            Form::Alias(content) => self.text(content, depth),
            Form::Strings(texts) => {
                let texts: Vec<_> = texts.iter().map(|text| literal(text)).collect();
                Some(format!("(?:{})", texts.join("|")))
            }
            Form::Object { members, rest: None } => {
                let mut texts = Vec::new();
                for member in members {
                    let value = self.text(&member.shape, depth).filter(|_| !member.may_be_omitted)?;
                    texts.push(format!("{}:{value}", literal(&member.name)));
                }
                Some(format!(r"\{{{}\}}", texts.join(",")))
            }
            Form::Object { .. } | Form::Union { .. } => None,
        }
    }
}

/// Returns the largest unsigned integer with this number of bits.
pub(super) fn largest_unsigned(bits: u32) -> u128 {
    u128::MAX >> (128 - bits.clamp(2, 128))
}

/// Returns the alternatives for the numbers from 1 to `largest`: for 255 `[1-9][0-9]{0,1}|1[0-9]{2}|2[0-4][0-9]{1}|25[0-4]|255`.
fn one_to(largest: u128) -> String {
    let digits = largest.to_string();
    let mut alternatives = Vec::new();
    if let Some(count) = digits.len().checked_sub(2) {
        alternatives.push(format!("[1-9][0-9]{{0,{count}}}"));
    }

    // A smaller number of the same length has a common prefix, then a smaller digit, then any digits.
    for (position, digit) in digits.bytes().map(|digit| digit - b'0').enumerate() {
        let lowest = u8::from(position == 0);
        let smaller = match digit.saturating_sub(lowest) {
            0 => continue,
            1 => lowest.to_string(),
            _ => format!("[{lowest}-{}]", digit - 1),
        };
        let rest = match digits.len() - position - 1 {
            0 => String::new(),
            count => format!("[0-9]{{{count}}}"),
        };
        alternatives.push(format!("{}{smaller}{rest}", &digits[..position]));
    }

    alternatives.push(digits);
    alternatives.join("|")
}

/// Returns the pattern of exactly this JSON string.
fn literal(text: &str) -> String {
    let escape = |c: char| if r"\^$.|?*+()[]{}".contains(c) { format!(r"\{c}") } else { c.to_string() };
    Value::from(text).to_string().chars().map(escape).collect()
}

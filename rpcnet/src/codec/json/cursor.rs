//! A position in a JSON text whose syntax is valid.

use std::borrow::Cow;

use serde::de::IgnoredAny;

use crate::codec::CodecError;

/// Checks the syntax of a text. This builds no tree and does not recurse.
pub(super) fn validate(text: &[u8]) -> Result<&str, CodecError> {
    let text = str::from_utf8(text).map_err(CodecError::new)?;
    serde_json::from_str::<IgnoredAny>(text).map_err(CodecError::new)?;
    Ok(text)
}

/// Returns the content of a string literal.
pub(super) fn unquote(literal: &str) -> Result<Cow<'_, str>, CodecError> {
    match literal.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(content) if !content.contains('\\') => Ok(Cow::Borrowed(content)),
        _ => serde_json::from_str(literal).map(Cow::Owned).map_err(CodecError::new),
    }
}

/// The unread part of a text. The syntax was checked before, so commas and colons are skipped like whitespace.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cursor<'t> {
    rest: &'t str,
}

impl<'t> Cursor<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        let separators = text.bytes().take_while(|byte| is_separator(*byte)).count();
        Self { rest: &text[separators..] }
    }

    pub(super) fn is_at(&self, token: &str) -> bool {
        self.rest.starts_with(token)
    }

    /// Skips `token` if it is next.
    pub(super) fn take(&mut self, token: &str) -> bool {
        self.rest.strip_prefix(token).map(|rest| *self = Self::new(rest)).is_some()
    }

    /// Skips the start of an object if its first key is `tag`.
    pub(super) fn take_tag(&mut self, tag: &str) -> bool {
        let mut ahead = *self;
        let is_tagged = ahead.take("{") && ahead.take(tag);
        if is_tagged {
            *self = ahead;
        }
        is_tagged
    }

    pub(super) fn expect(&mut self, token: &str) -> Result<(), CodecError> {
        if self.take(token) { Ok(()) } else { Err(CodecError::new(format_args!("expected `{token}`"))) }
    }

    /// Skips the next value and returns its text.
    pub(super) fn take_value(&mut self) -> Result<&'t str, CodecError> {
        let (bytes, mut len, mut depth) = (self.rest.as_bytes(), 0, 0_usize);
        while len == 0 || depth > 0 {
            let rest = &bytes[len..];
            len += match rest.first() {
                Some(b'"') => string_len(rest),
                Some(b'[' | b'{') => {
                    depth += 1;
                    1
                }
                Some(b']' | b'}') if depth > 0 => {
                    depth -= 1;
                    1
                }
                Some(b']' | b'}') | None => return Err(CodecError::new("expected a value")),
                Some(_) if depth > 0 => 1,
                Some(_) => {
                    rest.iter().take_while(|byte| !is_separator(**byte) && !b"]}".contains(byte)).count()
                }
            };
        }
        let (value, rest) = self.rest.split_at(len);
        *self = Self::new(rest);
        Ok(value)
    }
}

fn is_separator(byte: u8) -> bool {
    matches!(byte, b',' | b':' | b' ' | b'\t' | b'\r' | b'\n')
}

/// Returns the length of the string literal at the start of `text`.
fn string_len(text: &[u8]) -> usize {
    let mut len = 1;
    loop {
        match text.get(len) {
            Some(b'"') => return len + 1,
            Some(b'\\') => len += 2,
            Some(_) => len += 1,
            None => return text.len(),
        }
    }
}

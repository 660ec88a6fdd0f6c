//! A position in a JSON text whose syntax is valid.

use std::borrow::Cow;

use serde::de::IgnoredAny;

use crate::codec::CodecError;

/// Checks the syntax of a text. This builds no tree and does not recurse.
pub(in crate::codec) fn validate(text: &[u8]) -> Result<&str, CodecError> {
    let text = str::from_utf8(text).map_err(CodecError::invalid_json)?;
    serde_json::from_str::<IgnoredAny>(text).map_err(|error| describe_syntax_error(text, &error))?;
    Ok(text)
}

pub(in crate::codec) fn is_valid(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// While it skips a value, serde_json reports a trailing comma as a missing key or value.
#[cold]
fn describe_syntax_error(text: &str, error: &serde_json::Error) -> CodecError {
    let (line, column) = (error.line(), error.column());
    let line_start: usize = text.split_inclusive('\n').take(line.saturating_sub(1)).map(str::len).sum();

    match text.get(..line_start + column).and_then(|before| before.strip_suffix([']', '}'])) {
        Some(before) if error.is_syntax() && before.trim_end().ends_with(',') => {
            CodecError::invalid_json(format_args!("trailing comma at line {line} column {column}"))
        }
        _ => CodecError::invalid_json(error),
    }
}

/// Returns the content of a string literal.
pub(in crate::codec) fn unquote(literal: &str) -> Result<Cow<'_, str>, CodecError> {
    match literal.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(content) if !content.contains('\\') => Ok(Cow::Borrowed(content)),
        _ => serde_json::from_str(literal).map(Cow::Owned).map_err(CodecError::new),
    }
}

/// Returns whether a text has a string literal with this content, however it is escaped. The text can be invalid.
pub(in crate::codec) fn has_string(mut text: &str, content: &str) -> bool {
    while let Some(start) = text.find('"') {
        let (literal, rest) = text[start..].split_at(string_len(&text.as_bytes()[start..]));
        if unquote(literal).is_ok_and(|string| string == content) {
            return true;
        }
        text = rest;
    }
    false
}

/// The unread part of a text. The syntax was checked before, so commas and colons are skipped like whitespace.
#[derive(Debug, Clone, Copy)]
pub(in crate::codec) struct Cursor<'t> {
    rest: &'t str,
}

impl<'t> Cursor<'t> {
    #[inline]
    pub(in crate::codec) fn new(text: &'t str) -> Self {
        let separators = text.bytes().take_while(|byte| is_separator(*byte)).count();
        Self { rest: &text[separators..] }
    }

    #[inline]
    pub(in crate::codec) fn peek(&self) -> Option<u8> {
        self.rest.bytes().next()
    }

    /// Returns the number of unread bytes, which identifies a value of the text.
    pub(in crate::codec) fn place(&self) -> usize {
        self.rest.len()
    }

    /// Returns the number to add to the places in the content of a key, so that they lie inside the key at `place`.
    pub(in crate::codec) fn offset_in_key(place: usize, content: &str) -> usize {
        place - 1 - content.len()
    }

    pub(in crate::codec) fn rest(&self) -> &'t str {
        self.rest
    }

    /// Skips `token` if it is next.
    #[inline]
    pub(in crate::codec) fn take(&mut self, token: &str) -> bool {
        self.rest.strip_prefix(token).map(|rest| *self = Self::new(rest)).is_some()
    }

    /// Skips the start of an object if its first key is `tag`.
    #[inline]
    pub(in crate::codec) fn take_tag(&mut self, tag: &str) -> bool {
        let mut ahead = *self;
        let is_tagged = ahead.take("{") && ahead.take(tag);
        if is_tagged {
            *self = ahead;
        }
        is_tagged
    }

    pub(in crate::codec) fn expect(&mut self, token: &str) -> Result<(), CodecError> {
        if self.take(token) { Ok(()) } else { Err(CodecError::new(format_args!("expected `{token}`"))) }
    }

    /// Skips the string that is next, and returns its content.
    #[inline]
    pub(in crate::codec) fn take_string(&mut self) -> Result<Cow<'t, str>, CodecError> {
        self.take_plain_string()
            .map_or_else(|| unquote(self.take_value()?), |content| Ok(Cow::Borrowed(content)))
    }

    /// Skips the next value if it is a string without escapes, and returns its content.
    #[inline]
    pub(in crate::codec) fn take_plain_string(&mut self) -> Option<&'t str> {
        let rest = self.rest.strip_prefix('"')?;
        let (content, rest) = rest.split_at_checked(plain_len(rest.as_bytes()))?;

        *self = Self::new(rest.strip_prefix('"')?);
        Some(content)
    }

    /// Skips the next value if it is an integer of up to 19 digits that is not negative.
    #[inline]
    pub(in crate::codec) fn take_short_unsigned(&mut self) -> Option<u64> {
        let mut number = 0;
        for (index, byte) in self.rest.bytes().enumerate() {
            match byte {
                b'0'..=b'9' if index < 19 => number = number * 10 + u64::from(byte - b'0'),
                b',' | b']' | b'}' if index > 0 => {
                    *self = Self::new(&self.rest[index..]);
                    return Some(number);
                }
                _ => break,
            }
        }
        None
    }

    /// Skips the number or keyword that is next, and returns its text.
    #[inline]
    pub(in crate::codec) fn take_literal(&mut self) -> Result<&'t str, CodecError> {
        let (literal, rest) = self.rest.split_at(literal_len(self.rest.as_bytes()));
        *self = Self::new(rest);
        if literal.is_empty() { Err(CodecError::new("expected a value")) } else { Ok(literal) }
    }

    /// Skips the next value and returns its text.
    pub(in crate::codec) fn take_value(&mut self) -> Result<&'t str, CodecError> {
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
                Some(_) => literal_len(rest),
            };
        }
        let (value, rest) = self.rest.split_at(len);
        *self = Self::new(rest);
        Ok(value)
    }
}

/// Space for decoded strings and bytes. A `Deserialize` can borrow them, as it can from bincode. Most messages need none.
pub(in crate::codec) enum Scratch<'t> {
    Unused(&'t mut Vec<u8>, usize),
    Free(&'t mut [u8]),
}

impl<'t> Scratch<'t> {
    pub(in crate::codec) fn new(space: &'t mut Vec<u8>, text: &str) -> Self {
        Self::Unused(space, text.len())
    }

    /// Has room for keys that contain JSON with further strings, as in plain JSON.
    pub(in crate::codec) fn with_keys(space: &'t mut Vec<u8>, text: &str) -> Self {
        Self::Unused(space, 3 * text.len())
    }

    /// Skips the string that is next, and returns its content.
    #[inline]
    pub(in crate::codec) fn take_string(&mut self, cursor: &mut Cursor<'t>) -> Result<&'t str, CodecError> {
        cursor.take_plain_string().map_or_else(|| self.keep(cursor.take_string()?), Ok)
    }

    #[inline]
    pub(in crate::codec) fn keep(&mut self, string: Cow<'t, str>) -> Result<&'t str, CodecError> {
        match string {
            Cow::Borrowed(string) => Ok(string),
            Cow::Owned(string) => str::from_utf8(self.store(string.as_bytes())?).map_err(CodecError::new),
        }
    }

    pub(in crate::codec) fn store(&mut self, bytes: &[u8]) -> Result<&'t [u8], CodecError> {
        let free = match std::mem::replace(self, Self::Free(&mut [])) {
            Self::Free(free) => free,
            Self::Unused(space, len) => {
                *space = vec![0; len];
                space.as_mut_slice()
            }
        };

        let too_deep = || CodecError::new("the keys of maps are nested too deeply");
        let (stored, rest) = free.split_at_mut_checked(bytes.len()).ok_or_else(too_deep)?;
        stored.copy_from_slice(bytes);
        *self = Self::Free(rest);
        Ok(stored)
    }
}

fn is_separator(byte: u8) -> bool {
    matches!(byte, b',' | b':' | b' ' | b'\t' | b'\r' | b'\n')
}

fn literal_len(text: &[u8]) -> usize {
    text.iter().take_while(|byte| !is_separator(**byte) && !matches!(byte, b']' | b'}')).count()
}

/// Returns the number of bytes before the first one that a string must escape: a quote, a backslash or a control character.
#[inline]
pub(in crate::codec) fn plain_len(text: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 255;

    // Tests eight bytes at once. The lowest bit of `below` is in the first byte that is less than `limit`.
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word & (ONES << 7);
    let equal = |word: u64, byte: u8| below(word ^ (ONES * u64::from(byte)), 1);

    let (words, tail) = text.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let found = below(word, b' ') | equal(word, b'"') | equal(word, b'\\');
        if found != 0 {
            return index * 8 + found.trailing_zeros() as usize / 8;
        }
    }
    words.len() * 8 + tail.iter().take_while(|byte| !matches!(byte, ..b' ' | b'"' | b'\\')).count()
}

/// Returns the length of the string literal at the start of `text`.
fn string_len(text: &[u8]) -> usize {
    let mut len = 1;
    loop {
        match text.get(len) {
            Some(b'"') => return len + 1,
            Some(b'\\') => len += 2,
            Some(_) => len += 1 + plain_len(&text[len + 1..]),
            None => return text.len(),
        }
    }
}

//! Reads the tokens of a value from plain JSON.
//!
//! The place of a value is the number of bytes from its start to the end of the text.

use std::{borrow::Cow, cell::RefCell, collections::BTreeSet};

use super::{
    Result,
    base64::{self, Contents},
    conversions::Conversions,
    scalar,
};
use crate::codec::{
    CodecError,
    arguments::{locate_argument_error, unknown_name},
    erased::{AnyVisitor, Hint, Scalar, Source, Token},
    error::RejectedValue,
    json::cursor::{self, Cursor},
    position::Position,
};

/// The meaning of values whose type the reader cannot see, because serde copies them into a buffer.
#[derive(Default)]
pub(super) struct Guesses {
    pub(super) conversions: RefCell<Conversions>,
    /// The contents of the value that was decoded without base64.
    pub(super) contents: Contents,
    /// The places of the strings that are base64. With `None`, the candidates are replaced by marks.
    pub(super) base64: Option<BTreeSet<usize>>,
    /// The places of the values that are replaced by one that no usual type accepts.
    pub(super) poisoned: BTreeSet<usize>,
}

/// The findings of a reader besides the value.
#[derive(Default)]
pub(super) struct Observations {
    pub(super) has_buffer: bool,
    /// The places of the values that a struct has ignored.
    pub(super) ignored: BTreeSet<usize>,
    /// The error for the first of them.
    pub(super) first_ignored: Option<CodecError>,
}

/// The source of a value that is decoded from plain JSON.
pub(super) struct Reader<'t> {
    cursor: Cursor<'t>,
    /// The cursors behind the keys whose content is being read as JSON.
    outer_cursors: Vec<Cursor<'t>>,
    buffer: Buffer<'t>,
    containers: Vec<(Syntax, Position<'t>)>,
    /// Whether the next string is the key of an object.
    is_at_key: bool,
    guesses: &'t Guesses,
    argument_names: &'t [&'static str],
    pub(super) observed: Observations,
}

/// How a container is written.
#[derive(Clone, Copy)]
enum Syntax {
    /// Only its content: a newtype or `Some`.
    Transparent,
    Array,
    Object,
    /// An object with these fields.
    Struct(&'static [&'static str]),
    /// The name of a variant without content.
    UnitVariant,
    /// Not written: a list with bytes that are not UTF-8, and then `true`.
    Poison,
}

/// Space for decoded strings and bytes, which a `Deserialize` can borrow. Most messages need none.
enum Buffer<'t> {
    Unused(&'t mut Vec<u8>, usize),
    Free(&'t mut [u8]),
}

impl<'t> Buffer<'t> {
    fn store(&mut self, bytes: &[u8]) -> Result<&'t [u8]> {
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

impl<'t> Reader<'t> {
    pub(super) fn new(
        cursor: Cursor<'t>,
        space: &'t mut Vec<u8>,
        guesses: &'t Guesses,
        argument_names: &'t [&'static str],
    ) -> Self {
        Self {
            cursor,
            outer_cursors: Vec::new(),
            // A string in the JSON of a key is stored twice, and a mark can be longer than its string.
            buffer: Buffer::Unused(space, 3 * cursor.place()),
            containers: Vec::with_capacity(8),
            is_at_key: false,
            guesses,
            argument_names,
            observed: Observations::default(),
        }
    }

    /// Returns the position in each open container, starting with the outermost.
    pub(super) fn positions(&self) -> Vec<Position<'t>> {
        self.containers.iter().map(|(_, position)| *position).collect()
    }

    fn open(&mut self, syntax: Syntax, hint: &Hint) -> Token<'t> {
        self.containers.push((syntax, Position::new(hint)));
        match syntax {
            Syntax::Transparent => Token::Wrapper,
            Syntax::Array | Syntax::Poison => Token::List,
            Syntax::Object | Syntax::Struct(_) | Syntax::UnitVariant => Token::Map,
        }
    }

    /// Returns the next value if it is not in the text.
    fn implied_value(&self) -> Option<Token<'t>> {
        match self.containers.iter().rfind(|(syntax, _)| !matches!(syntax, Syntax::Transparent))? {
            (Syntax::UnitVariant, _) if !self.is_at_key => Some(Token::Unit),
            (Syntax::Poison, Position { count: 1, .. }) => Some(Token::Bytes(b"\xff")),
            (Syntax::Poison, _) => Some(Token::Bool(true)),
            _ => None,
        }
    }

    /// Continues behind a key whose JSON has ended.
    fn leave_key(&mut self) {
        if self.cursor.peek().is_none()
            && let Some(outer) = self.outer_cursors.pop()
        {
            self.cursor = outer;
        }
    }

    fn is_poisoned(&self) -> bool {
        self.outer_cursors.is_empty() && self.guesses.poisoned.contains(&self.cursor.place())
    }

    /// Returns whether a value in a buffer may have to be converted.
    fn may_convert(&self, hint: &Hint) -> bool {
        *hint == Hint::Any(AnyVisitor::Buffer) && self.guesses.conversions.borrow().is_active()
    }

    fn converts(&self, is_key: bool, is_rejected: impl Fn(&RejectedValue) -> bool) -> bool {
        let positions = self.containers.iter().map(|(_, position)| *position);
        self.guesses.conversions.borrow_mut().includes(positions, is_key, is_rejected)
    }

    fn take_string(&mut self) -> Result<&'t str> {
        match self.cursor.take_string()? {
            Cow::Borrowed(string) => Ok(string),
            Cow::Owned(string) => self.store_string(&string),
        }
    }

    fn store_string(&mut self, string: &str) -> Result<&'t str> {
        str::from_utf8(self.buffer.store(string.as_bytes())?).map_err(CodecError::new)
    }

    fn store_bytes(&mut self, base64: &str) -> Result<Token<'t>> {
        self.buffer.store(&scalar::bytes(base64)?).map(Token::Bytes)
    }

    fn read_string(&mut self, hint: &Hint) -> Result<Token<'t>> {
        if *hint == Hint::Scalar(Scalar::Bytes) {
            let base64 = self.cursor.take_string()?;
            return self.store_bytes(&base64);
        }

        let place = self.cursor.place();
        let string = self.take_string()?;
        if *hint == Hint::Any(AnyVisitor::Buffer) && self.guesses.contents.is_candidate(string) {
            match &self.guesses.base64 {
                None => return self.store_string(&base64::mark(place)).map(Token::String),
                Some(places) if places.contains(&place) => return self.store_bytes(string),
                Some(_) => {}
            }
        }

        let number = match hint {
            Hint::Scalar(Scalar::Unsigned { .. } | Scalar::Signed { .. }) => scalar::integer(string),
            Hint::Scalar(Scalar::F32 | Scalar::F64) => scalar::non_finite(string),
            _ if self.may_convert(hint) => scalar::integer(string)
                .filter(scalar::fits_64_bits)
                .or_else(|| scalar::non_finite(string))
                .filter(|_| self.converts(false, |rejected| *rejected == RejectedValue::string(string))),
            _ => None,
        };
        Ok(number.unwrap_or(Token::String(string)))
    }

    fn read_number(&mut self, hint: &Hint) -> Result<Token<'t>> {
        let text = self.cursor.take_literal()?;
        let number = scalar::number(text, hint)?;

        let whole = match number {
            Token::Float(float) if self.may_convert(hint) => scalar::whole_float(text)
                .filter(scalar::fits_64_bits)
                .filter(|_| self.converts(false, |rejected| *rejected == RejectedValue::Float(float))),
            _ => None,
        };
        Ok(whole.unwrap_or(number))
    }

    /// Reads a key. A key whose type is not a string contains its JSON.
    fn read_key(&mut self, hint: &Hint) -> Result<Token<'t>> {
        let before = self.cursor;
        match hint {
            Hint::Option if !before.starts_with(r#""null""#) => {
                return Ok(self.open(Syntax::Transparent, hint));
            }
            Hint::Enum(..) if !before.starts_with(r#""{"#) => return Ok(self.open(Syntax::UnitVariant, hint)),
            _ => {}
        }

        self.is_at_key = false;
        let key = self.take_string()?;
        if let Some((_, position)) = self.containers.last_mut() {
            position.key = Some(key);
        }

        let is_json = || cursor::validate(key.as_bytes()).is_ok();
        let contains_json = match hint {
            Hint::Any(AnyVisitor::Buffer) if self.guesses.contents.is_bytes_key(key) => {
                return self.store_bytes(key);
            }
            _ if self.may_convert(hint) => {
                // A key with escapes is a copy, which has another address in each decoding.
                let is_rejected = |rejected: &RejectedValue| match rejected {
                    RejectedValue::String { len, .. } if key.contains('"') => *len == key.len(),
                    _ => *rejected == RejectedValue::string(key),
                };
                is_json() && self.converts(true, is_rejected)
            }
            Hint::Scalar(Scalar::Bytes) => return self.store_bytes(key),
            Hint::Scalar(Scalar::String | Scalar::Char) | Hint::Any(_) | Hint::Identifier | Hint::Ignored => {
                false
            }
            _ => is_json(),
        };
        if !contains_json {
            return Ok(Token::String(key));
        }

        self.outer_cursors.push(std::mem::replace(&mut self.cursor, Cursor::new(key)));
        self.read_value(hint)
    }

    fn skip_value(&mut self) -> Result<Token<'t>> {
        if let Some((Syntax::Struct(fields), Position { key: Some(key), .. })) = self.containers.last()
            && !fields.contains(key)
        {
            self.observed.ignored.insert(self.cursor.place());
            if self.observed.first_ignored.is_none() {
                let error = unknown_name("field", key, fields.iter().copied());
                let error = locate_argument_error(self.argument_names, |_| false, &self.positions(), error);
                self.observed.first_ignored = Some(error);
            }
        }
        self.cursor.take_value().map(|_| Token::Unit)
    }

    fn read_value(&mut self, hint: &Hint) -> Result<Token<'t>> {
        match (self.cursor.peek(), hint) {
            (_, Hint::Ignored) => self.skip_value(),
            _ if self.is_poisoned() => self.cursor.take_value().map(|_| self.open(Syntax::Poison, hint)),
            (Some(b'n'), _) if self.cursor.take("null") => Ok(Token::Unit),
            (_, Hint::Option) => Ok(self.open(Syntax::Transparent, hint)),
            (Some(b'"'), Hint::Enum(..)) => Ok(self.open(Syntax::UnitVariant, hint)),
            (Some(b'"'), _) => self.read_string(hint),
            (Some(b'{'), Hint::Struct(_, fields)) if self.cursor.take("{") => {
                Ok(self.open(Syntax::Struct(fields), hint))
            }
            (Some(b'{'), _) if self.cursor.take("{") => Ok(self.open(Syntax::Object, hint)),
            (Some(b'['), _) if self.cursor.take("[") => Ok(self.open(Syntax::Array, hint)),
            (Some(b't'), _) if self.cursor.take("true") => Ok(Token::Bool(true)),
            (Some(b'f'), _) if self.cursor.take("false") => Ok(Token::Bool(false)),
            _ => self.read_number(hint),
        }
    }
}

impl<'t> Source<'t> for Reader<'t> {
    fn read(&mut self, hint: &Hint) -> Result<Token<'t>> {
        self.observed.has_buffer |= matches!(hint, Hint::Any(AnyVisitor::Buffer));

        match (hint, self.implied_value()) {
            (Hint::Newtype(_), _) => Ok(self.open(Syntax::Transparent, hint)),
            (_, Some(token)) => Ok(token),
            _ if self.is_at_key => self.read_key(hint),
            _ => {
                self.leave_key();
                self.read_value(hint)
            }
        }
    }

    fn try_read_str(&mut self) -> Option<&'t str> {
        let string =
            if self.implied_value().is_none() { self.cursor.take_plain_string()? } else { return None };
        if std::mem::take(&mut self.is_at_key)
            && let Some((_, position)) = self.containers.last_mut()
        {
            position.key = Some(string);
        }
        Some(string)
    }

    fn try_read_u64(&mut self) -> Option<u64> {
        if self.implied_value().is_none() { self.cursor.take_short_unsigned() } else { None }
    }

    fn read_raw_json(&mut self) -> Result<Option<&'t str>> {
        if self.implied_value().is_some() || self.is_at_key {
            return Ok(None);
        }
        self.leave_key();
        self.cursor.take_value().map(Some)
    }

    fn advance(&mut self) -> Result<bool> {
        let Some((syntax, position)) = self.containers.last_mut().filter(|(_, position)| !position.has_ended)
        else {
            return Ok(false);
        };

        let has_ended = match syntax {
            Syntax::Transparent => true,
            Syntax::Array => self.cursor.take("]"),
            Syntax::Object | Syntax::Struct(_) => self.cursor.take("}"),
            Syntax::UnitVariant => position.count == 1,
            Syntax::Poison => position.count == 2,
        };

        position.advance(has_ended);
        self.is_at_key =
            !has_ended && matches!(syntax, Syntax::Object | Syntax::Struct(_) | Syntax::UnitVariant);
        Ok(!has_ended)
    }

    fn close(&mut self) -> Result {
        self.advance()?;
        if let Some((_, position)) = self.containers.last() {
            position.check_end()?;
        }

        self.containers.pop();
        Ok(())
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}

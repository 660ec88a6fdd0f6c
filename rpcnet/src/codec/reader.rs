//! Reads the tokens of a value in the encodings with names. It handles containers, keys and positions, and a [`Lexer`] the bytes.

use serde::de::DeserializeOwned;

use super::{
    CodecError,
    json::number::{self, Number},
    model::{
        arguments::{ArgumentNames, locate_argument_error, locate_in_message},
        backtracking,
        bulk::NumberType,
        erased::{ErasedDeserializer, Hint, Source, Token},
        position::{Position, locate_error},
    },
};
use crate::base::time::Clocks;

type Result<T> = std::result::Result<T, CodecError>;

/// Reads a value, and stores it. Only this function depends on its type.
pub(super) type ReadValue<'f> = &'f mut dyn FnMut(&mut ErasedDeserializer<'_, '_>) -> Result<()>;

/// Returns the value that `decode` reads.
#[inline]
pub(super) fn value_of<T: DeserializeOwned>(
    decode: impl FnOnce(ReadValue<'_>) -> Result<Coverage>,
) -> Result<T> {
    let mut value = None;
    decode(&mut |deserializer| T::deserialize(deserializer).map(|read| value = Some(read)))?;
    Ok(value.expect("a decoding succeeds only if it has read a value"))
}

/// The parts of a message that its type has not used.
pub(super) struct Coverage {
    /// False if it has skipped a value, or serde has copied one into a buffer, of which the type can ignore any part.
    pub(super) is_complete: bool,
    pub(super) skipped_field: Option<SkippedField>,
}

/// The first member with a value that a struct has skipped, because it reads no field of that name.
pub(super) struct SkippedField {
    pub(super) name: String,
    /// The names that the struct reads.
    pub(super) known: &'static [&'static str],
    /// The end of an error message, with the type and the path.
    pub(super) location: CodecError,
}

/// Splits a message into items.
pub(super) trait Lexer<'m> {
    /// The state of an open container.
    type Container: Copy;

    /// Takes a scalar or the start of a container. For [`Hint::Option`], this is `null` or a wrapper.
    fn take(&mut self, hint: &Hint, is_key: bool) -> Result<Item<'m, Self::Container>>;

    /// Skips a value. `member` is its container and its key, if it has one. Returns false for `null`, or if the lexer reviews what it skips.
    fn skip(&mut self, member: Option<(&Self::Container, &'m str)>) -> Result<bool>;

    /// Moves to the next element or entry of a container, after `count` earlier ones.
    fn advance(&mut self, container: &mut Self::Container, count: usize) -> Result<Next>;

    // The shortcuts of a `Source`.

    fn try_str(&mut self) -> Option<&'m str>;

    fn try_u64(&mut self) -> Option<u64>;

    fn try_f64(&mut self) -> Option<f64> {
        None
    }

    fn try_bool(&mut self) -> Option<bool> {
        None
    }

    fn try_none(&mut self) -> Option<()> {
        None
    }

    fn try_name(&mut self, _: &Self::Container) -> Option<&'m str> {
        None
    }

    fn unread_name(&mut self) {}

    fn take_numbers(&mut self, _: NumberType) -> Result<Option<&'m [u8]>> {
        Ok(None)
    }

    fn take_raw_json(&mut self) -> Result<Option<&'m str>> {
        Ok(None)
    }
}

/// The start of a value.
pub(super) enum Item<'m, C> {
    Scalar(Token<'m>),
    /// Can also be a key, or a variant without content.
    String(&'m str),
    /// Can also be read as a list.
    Bytes(&'m [u8]),
    Numbers(NumberType, &'m [u8]),
    /// A `Some` that has no end of its own.
    Some,
    /// The start of a container: a wrapper, a list or a map.
    Open(Token<'m>, C),
    /// A key whose text contains the next items.
    Key(&'m str),
}

/// The position of a lexer in a container.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Next {
    Key,
    Value,
    End,
}

/// The source of a value that is decoded.
pub(super) struct Reader<'m, L: Lexer<'m>> {
    pub(super) lexer: L,
    containers: Vec<(Syntax<'m, L::Container>, Position<'m>)>,
    implied: Option<Implied<'m>>,
    is_at_key: bool,
    is_complete: bool,
    /// The positions at the first [`SkippedField`]. Empty if there is none.
    skipped_at: Vec<Position<'m>>,
}

/// How a container is written.
#[derive(Clone, Copy)]
enum Syntax<'m, C> {
    Lexed(C),
    /// Only its content: a newtype, or most values of `Some`.
    Transparent,
    /// Contains the unread numbers.
    Numbers(NumberType, &'m [u8]),
    /// The name of a variant without content.
    UnitVariant(&'m str),
}

/// A value that is a part of an item which the lexer has passed.
#[derive(Clone, Copy)]
enum Implied<'m> {
    Number(Number),
    VariantName(&'m str),
    NoContent,
}

impl<'m, L: Lexer<'m>> Reader<'m, L> {
    pub(super) fn new(lexer: L) -> Self {
        Self {
            lexer,
            containers: Vec::with_capacity(8),
            implied: None,
            is_at_key: false,
            is_complete: true,
            skipped_at: Vec::new(),
        }
    }

    /// Reads a whole message within the limits for its length. An error gets its path.
    pub(super) fn decode(
        &mut self,
        message_len: usize,
        names: ArgumentNames<'_>,
        is_missing: impl FnOnce(usize) -> bool,
        read: ReadValue<'_>,
    ) -> Result<()> {
        let decode = || read(&mut ErasedDeserializer::new(self, message_len));
        backtracking::limit(message_len, Clocks::SYSTEM, decode).map_err(|error| match names {
            Some(names) => locate_argument_error(names, is_missing, &self.positions(), error),
            None => locate_error("", &self.positions(), 0, error),
        })
    }

    /// Returns how much of the message [`decode`](Self::decode) has used.
    pub(super) fn coverage(&self, names: ArgumentNames<'_>) -> Coverage {
        let skipped_field = self.skipped_at.last().and_then(|position| {
            Some(SkippedField {
                name: position.key?.to_owned(),
                known: position.fields?,
                location: locate_in_message(names, &self.skipped_at, CodecError::new("")),
            })
        });
        Coverage { is_complete: self.is_complete, skipped_field }
    }

    /// Returns the position in each open container, starting with the outermost.
    pub(super) fn positions(&self) -> Vec<Position<'m>> {
        self.containers.iter().map(|(_, position)| *position).collect()
    }

    #[inline]
    fn open(&mut self, token: Token<'m>, syntax: Syntax<'m, L::Container>, hint: &Hint) -> Token<'m> {
        self.containers.push((syntax, Position::new(hint)));
        token
    }

    /// Returns whether the string that was just read is the key of an entry, and records it then.
    #[inline]
    fn record_key(&mut self, string: &'m str) -> bool {
        let is_key = std::mem::take(&mut self.is_at_key);
        if is_key && let Some((_, position)) = self.containers.last_mut() {
            position.key = Some(string);
        }
        is_key
    }

    #[inline]
    fn try_read<T>(&mut self, take: impl FnOnce(&mut L) -> Option<T>) -> Option<T> {
        if self.implied.is_some() || self.is_at_key { None } else { take(&mut self.lexer) }
    }

    fn skip(&mut self) -> Result<Token<'m>> {
        self.is_at_key = false;
        let member = match self.containers.last() {
            Some((Syntax::Lexed(container), Position { key: Some(key), .. })) => Some((container, *key)),
            _ => None,
        };

        if self.lexer.skip(member)? {
            self.is_complete = false;

            let is_unknown_field =
                self.containers.last().is_some_and(|(_, position)| position.is_at_unknown_field());
            if is_unknown_field && self.skipped_at.is_empty() {
                self.skipped_at = self.positions();
            }
        }
        Ok(Token::Unit)
    }

    #[inline(never)]
    fn read_implied(&mut self, implied: Implied<'m>, hint: &Hint) -> Result<Token<'m>> {
        if matches!(hint, Hint::Option) && !matches!(implied, Implied::NoContent) {
            return Ok(self.open(Token::Wrapper, Syntax::Transparent, hint));
        }

        self.implied = matches!(implied, Implied::VariantName(_)).then_some(Implied::NoContent);
        match implied {
            Implied::Number(number) => number.to_token(hint),
            Implied::VariantName(name) => self.read_string(name, hint),
            Implied::NoContent => Ok(Token::Unit),
        }
    }

    #[inline]
    fn read_string(&mut self, string: &'m str, hint: &Hint) -> Result<Token<'m>> {
        match hint {
            Hint::Enum(..) => Ok(self.open(Token::Map, Syntax::UnitVariant(string), hint)),
            _ if self.record_key(string) => number::parse_key(string, hint),
            _ => Ok(Token::String(string)),
        }
    }

    /// Moves to the next element of a container that the lexer has passed.
    #[inline(never)]
    fn advance_implied(&mut self) -> bool {
        let Some((syntax, position)) = self.containers.last_mut().filter(|(_, position)| !position.has_ended)
        else {
            return false;
        };

        self.implied = match syntax {
            Syntax::Numbers(number_type, unread) => Number::take(*number_type, unread).map(Implied::Number),
            Syntax::UnitVariant(name) if position.count == 0 => Some(Implied::VariantName(name)),
            _ => None,
        };

        position.advance(self.implied.is_none());
        self.is_at_key = matches!(self.implied, Some(Implied::VariantName(_)));
        self.implied.is_some()
    }
}

impl<'m, L: Lexer<'m>> Source<'m> for Reader<'m, L> {
    fn read(&mut self, hint: &Hint) -> Result<Token<'m>> {
        match (hint, self.implied) {
            (Hint::Newtype(_), _) => return Ok(self.open(Token::Wrapper, Syntax::Transparent, hint)),
            (_, Some(implied)) => return self.read_implied(implied, hint),
            (Hint::Ignored, _) => return self.skip(),
            _ if hint.is_buffer() => self.is_complete = false,
            _ => {}
        }

        let token = match self.lexer.take(hint, self.is_at_key)? {
            Item::String(string) => return self.read_string(string, hint),
            Item::Some => return Ok(self.open(Token::Wrapper, Syntax::Transparent, hint)),
            Item::Key(key) => {
                self.record_key(key);
                return self.read(hint);
            }
            Item::Scalar(token) => token,
            Item::Bytes(bytes) if matches!(hint, Hint::List | Hint::Tuple(..)) => {
                self.open(Token::List, Syntax::Numbers(NumberType::U8, bytes), hint)
            }
            Item::Bytes(bytes) => Token::Bytes(bytes),
            Item::Numbers(number_type, bytes) => {
                self.open(Token::List, Syntax::Numbers(number_type, bytes), hint)
            }
            Item::Open(token, container) => self.open(token, Syntax::Lexed(container), hint),
        };

        self.is_at_key = false;
        Ok(token)
    }

    fn try_read_str(&mut self) -> Option<&'m str> {
        let string = if self.implied.is_none() { self.lexer.try_str()? } else { return None };
        self.record_key(string);
        Some(string)
    }

    fn try_read_u64(&mut self) -> Option<u64> {
        self.try_read(L::try_u64)
    }

    fn try_read_f64(&mut self) -> Option<f64> {
        self.try_read(L::try_f64)
    }

    fn try_read_bool(&mut self) -> Option<bool> {
        self.try_read(L::try_bool)
    }

    fn try_read_none(&mut self) -> Option<()> {
        self.try_read(L::try_none)
    }

    fn try_next_name(&mut self) -> Option<&'m str> {
        let (Syntax::Lexed(container), position @ Position { has_ended: false, .. }) =
            self.containers.last_mut()?
        else {
            return None;
        };
        let name = self.lexer.try_name(container)?;

        position.count += 1;
        position.key = Some(name);
        self.is_at_key = false;
        Some(name)
    }

    fn unread_name(&mut self) {
        self.lexer.unread_name();
        self.is_at_key = true;
        if let Some((_, position)) = self.containers.last_mut() {
            position.key = None;
        }
    }

    fn read_numbers(&mut self, number_type: NumberType) -> Result<Option<&'m [u8]>> {
        self.try_read(|lexer| lexer.take_numbers(number_type).transpose()).transpose()
    }

    fn read_raw_json(&mut self) -> Result<Option<&'m str>> {
        self.try_read(|lexer| lexer.take_raw_json().transpose()).transpose()
    }

    #[inline]
    fn advance(&mut self) -> Result<bool> {
        let (container, position) = match self.containers.last_mut() {
            Some((Syntax::Lexed(container), position)) if !position.has_ended => (container, position),
            _ => return Ok(self.advance_implied()),
        };

        let next = self.lexer.advance(container, position.count)?;
        position.advance(next == Next::End);
        self.is_at_key = next == Next::Key;
        Ok(next != Next::End)
    }

    fn close(&mut self) -> Result<()> {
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

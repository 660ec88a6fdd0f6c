//! Reads the tokens of a value. They are the same that its JSON would have.

use super::{
    cursor::{Cursor, Item},
    tag,
};
use crate::codec::{
    CodecError,
    bulk::NumberType,
    erased::{Hint, Scalar, Source, Token},
    json::number,
    position::Position,
};

type Result<T> = std::result::Result<T, CodecError>;

/// The source of a value that is decoded.
pub(super) struct Reader<'m> {
    cursor: Cursor<'m>,
    containers: Vec<(Syntax<'m>, Position<'m>)>,
    /// The next value, if it is not at the cursor: an element of a list of numbers, or a part of a unit variant.
    implied: Option<Item<'m>>,
    is_at_key: bool,
}

/// How a container is written.
#[derive(Clone, Copy)]
enum Syntax<'m> {
    /// A newtype or a `Some`, which has no end.
    Wrapper,
    List,
    Map,
    /// Contains the unread numbers.
    Numbers(NumberType, &'m [u8]),
    /// The name of a variant without content.
    UnitVariant(&'m str),
}

impl<'m> Reader<'m> {
    pub(super) fn new(cursor: Cursor<'m>) -> Self {
        Self { cursor, containers: Vec::with_capacity(8), implied: None, is_at_key: false }
    }

    /// Returns the position in each open container, starting with the outermost.
    pub(super) fn positions(&self) -> Vec<Position<'m>> {
        self.containers.iter().map(|(_, position)| *position).collect()
    }

    pub(super) fn check_end(&self) -> Result<()> {
        self.cursor.check_end()
    }

    #[inline]
    fn open(&mut self, syntax: Syntax<'m>, hint: &Hint) -> Token<'m> {
        self.containers.push((syntax, Position::new(hint)));
        match syntax {
            Syntax::Wrapper => Token::Wrapper,
            Syntax::List | Syntax::Numbers(..) => Token::List,
            Syntax::Map | Syntax::UnitVariant(_) => Token::Map,
        }
    }

    fn read_option(&mut self, hint: &Hint) -> Token<'m> {
        let is_none = match self.implied {
            Some(_) => self.implied.take_if(|item| matches!(item, Item::Null)).is_some(),
            None => !self.cursor.take_tag(tag::SOME) && self.cursor.take_tag(tag::NULL),
        };
        if is_none { Token::Unit } else { self.open(Syntax::Wrapper, hint) }
    }

    fn skip_value(&mut self) -> Result<Token<'m>> {
        self.is_at_key = false;
        if self.take_implied().is_none() {
            self.cursor.take_value()?;
        }
        Ok(Token::Unit)
    }

    #[inline]
    fn take_implied(&mut self) -> Option<Item<'m>> {
        let item = self.implied?;
        // The name of a unit variant is followed by its content.
        self.implied = matches!(item, Item::String(_)).then_some(Item::Null);
        Some(item)
    }

    /// Returns whether the value that was just read is the key of an entry, and records it then.
    #[inline]
    fn record_key(&mut self, string: &'m str) -> bool {
        let is_key = std::mem::take(&mut self.is_at_key);
        if is_key && let Some((_, position)) = self.containers.last_mut() {
            position.key = Some(string);
        }
        is_key
    }

    #[inline]
    fn try_read<T>(&mut self, take: impl FnOnce(&mut Cursor<'m>) -> Option<T>) -> Option<T> {
        if self.implied.is_some() || self.is_at_key { None } else { take(&mut self.cursor) }
    }

    /// Moves to the next element of a container whose elements are not at the cursor.
    #[inline(never)]
    fn advance_implied(&mut self) -> bool {
        let Some((syntax, position)) = self.containers.last_mut().filter(|(_, position)| !position.has_ended)
        else {
            return false;
        };

        self.implied = match syntax {
            Syntax::Numbers(number_type, unread) => Item::take_number(*number_type, unread),
            Syntax::UnitVariant(name) if position.count == 0 => Some(Item::String(name)),
            _ => None,
        };

        position.advance(self.implied.is_none());
        self.is_at_key = matches!(self.implied, Some(Item::String(_)));
        self.implied.is_some()
    }
}

impl<'m> Source<'m> for Reader<'m> {
    fn read(&mut self, hint: &Hint) -> Result<Token<'m>> {
        match hint {
            Hint::Newtype(_) => return Ok(self.open(Syntax::Wrapper, hint)),
            Hint::Option => return Ok(self.read_option(hint)),
            Hint::Ignored => return self.skip_value(),
            _ => {}
        }

        let item = match self.take_implied() {
            Some(item) => item,
            None => self.cursor.take_item()?,
        };

        if let Item::String(string) = item
            && !matches!(hint, Hint::Enum(..))
        {
            return if self.record_key(string) {
                number::parse_key(string, hint)
            } else {
                Ok(Token::String(string))
            };
        }

        self.is_at_key = false;
        Ok(match (item, hint) {
            (Item::String(name), _) => self.open(Syntax::UnitVariant(name), hint),
            (Item::Null, _) => Token::Unit,
            (Item::Bool(value), _) => Token::Bool(value),
            (Item::Unsigned(value), Hint::Scalar(Scalar::F32 | Scalar::F64)) => number::convert(value, hint)?,
            (Item::Negative(value), Hint::Scalar(Scalar::F32 | Scalar::F64)) => number::convert(value, hint)?,
            (Item::Unsigned(value), _) => Token::Unsigned(value),
            (Item::Negative(value), _) => Token::Negative(value),
            (Item::F32(value), Hint::Scalar(Scalar::F32)) => Token::Float(value.into()),
            (Item::F64(value), Hint::Scalar(Scalar::F64)) => Token::Float(value),
            (Item::F32(value), _) => number::convert_float(number::widen_quickly(value), hint)?,
            (Item::F64(value), _) => number::convert_float(value, hint)?,
            (Item::Bytes(bytes), Hint::List | Hint::Tuple(..)) => {
                self.open(Syntax::Numbers(NumberType::U8, bytes), hint)
            }
            (Item::Bytes(bytes), _) | (Item::Numbers(NumberType::U8, bytes), Hint::Scalar(Scalar::Bytes)) => {
                Token::Bytes(bytes)
            }
            (Item::Numbers(number_type, bytes), _) => self.open(Syntax::Numbers(number_type, bytes), hint),
            (Item::Some, _) => self.open(Syntax::Wrapper, hint),
            (Item::List, _) => self.open(Syntax::List, hint),
            (Item::Map, _) => self.open(Syntax::Map, hint),
            (Item::End, _) => return Err(self.cursor.missing_value()),
        })
    }

    fn try_read_str(&mut self) -> Option<&'m str> {
        let string = if self.implied.is_none() { self.cursor.take_short_string()? } else { return None };
        self.record_key(string);
        Some(string)
    }

    fn try_read_u64(&mut self) -> Option<u64> {
        self.try_read(Cursor::take_short_unsigned)
    }

    fn try_read_f64(&mut self) -> Option<f64> {
        self.try_read(Cursor::take_f64)
    }

    fn try_read_bool(&mut self) -> Option<bool> {
        self.try_read(|cursor| {
            if cursor.take_tag(tag::TRUE) { Some(true) } else { cursor.take_tag(tag::FALSE).then_some(false) }
        })
    }

    fn try_read_none(&mut self) -> Option<()> {
        self.try_read(|cursor| cursor.take_tag(tag::NULL).then_some(()))
    }

    fn read_numbers(&mut self, number_type: NumberType) -> Result<Option<&'m [u8]>> {
        if self.implied.is_some() {
            return Ok(None);
        }

        self.is_at_key = false;
        self.cursor.take_numbers(number_type)
    }

    #[inline]
    fn advance(&mut self) -> Result<bool> {
        let (position, is_map) = match self.containers.last_mut() {
            Some((Syntax::List, position)) if !position.has_ended => (position, false),
            Some((Syntax::Map, position)) if !position.has_ended => (position, true),
            _ => return Ok(self.advance_implied()),
        };

        let has_ended = self.cursor.take_tag(tag::END);
        position.advance(has_ended);
        self.is_at_key = is_map && !has_ended;
        Ok(!has_ended)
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

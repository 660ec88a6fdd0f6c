//! Splits a value into items. They are the same that its JSON would have.

use super::{
    cursor::{Cursor, Element},
    tag,
};
use crate::codec::{
    CodecError,
    model::{
        bulk::NumberType,
        erased::{Hint, Scalar, Token},
    },
    reader::{Item, Lexer, Next},
};

type Result<T> = std::result::Result<T, CodecError>;

impl<'m> Lexer<'m> for Cursor<'m> {
    /// The start of each element.
    type Container = Next;

    #[inline(always)]
    fn take(&mut self, hint: &Hint, _: bool) -> Result<Item<'m, Next>> {
        if matches!(hint, Hint::Option) {
            let is_none = !self.take_tag(tag::SOME) && self.take_tag(tag::NULL);
            return Ok(if is_none { Item::Scalar(Token::Unit) } else { Item::Some });
        }

        Ok(match self.take_element()? {
            Element::Null => Item::Scalar(Token::Unit),
            Element::Bool(value) => Item::Scalar(Token::Bool(value)),
            Element::Number(number) => Item::Scalar(number.to_token(hint)?),
            Element::String(string) => Item::String(string),
            Element::Bytes(bytes) => Item::Bytes(bytes),
            Element::Numbers(NumberType::U8, bytes) if *hint == Hint::Scalar(Scalar::Bytes) => {
                Item::Bytes(bytes)
            }
            Element::Numbers(number_type, bytes) => Item::Numbers(number_type, bytes),
            Element::Some => Item::Some,
            Element::List => Item::Open(Token::List, Next::Value),
            Element::Map => Item::Open(Token::Map, Next::Key),
            Element::End => return Err(self.missing_value()),
        })
    }

    fn skip(&mut self, _: Option<(&Next, &'m str)>) -> Result<bool> {
        Ok(self.take_value()? != [tag::NULL])
    }

    #[inline]
    fn advance(&mut self, container: &mut Next, _: usize) -> Result<Next> {
        Ok(if self.take_tag(tag::END) { Next::End } else { *container })
    }

    #[inline]
    fn try_str(&mut self) -> Option<&'m str> {
        self.take_short_string()
    }

    #[inline]
    fn try_u64(&mut self) -> Option<u64> {
        self.take_short_unsigned()
    }

    #[inline]
    fn try_f64(&mut self) -> Option<f64> {
        self.take_f64()
    }

    #[inline]
    fn try_bool(&mut self) -> Option<bool> {
        if self.take_tag(tag::TRUE) { Some(true) } else { self.take_tag(tag::FALSE).then_some(false) }
    }

    #[inline]
    fn try_none(&mut self) -> Option<()> {
        self.take_tag(tag::NULL).then_some(())
    }

    #[inline]
    fn try_name(&mut self, container: &Next) -> Option<&'m str> {
        if *container == Next::Key { self.take_name() } else { None }
    }

    fn unread_name(&mut self) {
        self.unread_byte();
    }

    /// `Bytes` count as a list of `u8`.
    fn take_numbers(&mut self, number_type: NumberType) -> Result<Option<&'m [u8]>> {
        let is_next = match number_type {
            NumberType::U8 => self.take_tag(tag::U8_LIST) || self.take_tag(tag::BYTES),
            NumberType::F32 => self.take_tag(tag::F32_LIST),
            NumberType::F64 => self.take_tag(tag::F64_LIST),
        };
        is_next.then(|| self.take_list(number_type.size())).transpose()
    }
}

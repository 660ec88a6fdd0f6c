//! Splits a JSON text with tags into items.

use std::borrow::Cow;

use data_encoding::BASE64;

use super::{
    BYTES_TAG, FLOAT_TAG, MAP_TAG, RAW_TAG, SOME_TAG,
    cursor::{Cursor, Scratch, unquote},
    number,
};
use crate::codec::{
    CodecError,
    model::erased::{Hint, Token},
    reader::{Item, Lexer, Next},
};

type Result<T> = std::result::Result<T, CodecError>;

pub(in crate::codec) struct JsonLexer<'t> {
    pub(in crate::codec) cursor: Cursor<'t>,
    pub(in crate::codec) scratch: Scratch<'t>,
}

/// How a container is written.
#[derive(Clone, Copy)]
pub(in crate::codec) enum Brackets {
    Array,
    /// Also `{"$some":…}`.
    Object,
    /// `{"$map":[[key,value],…]}`
    Pairs,
}

impl<'t> JsonLexer<'t> {
    /// Skips the whole object if it is invalid. A `Deserialize` can ignore the error, and the rest of the object would then be
    /// read as part of the outer container.
    fn take_or_skip_object(&mut self, hint: &Hint) -> Result<Item<'t, Brackets>> {
        let start = self.cursor;
        self.take_object(hint).or_else(|error| {
            self.cursor = start;
            self.cursor.take_value().and(Err(error))
        })
    }

    fn take_object(&mut self, hint: &Hint) -> Result<Item<'t, Brackets>> {
        if self.cursor.take_tag(BYTES_TAG) {
            let bytes = BASE64.decode(self.take_tagged_string()?.as_bytes());
            let bytes = bytes.map_err(|error| CodecError::new(format_args!("invalid base64: {error}")))?;
            self.scratch.store(&bytes).map(Item::Bytes)
        } else if self.cursor.take_tag(FLOAT_TAG) {
            let float = match &*self.take_tagged_string()? {
                "NaN" => f64::NAN,
                "inf" => f64::INFINITY,
                "-inf" => f64::NEG_INFINITY,
                _ => return Err(CodecError::new("`$float` must be \"NaN\", \"inf\" or \"-inf\"")),
            };
            number::convert_float(float, hint).map(Item::Scalar)
        } else if self.cursor.take_tag(MAP_TAG) {
            self.cursor.expect("[").map(|()| Item::Open(Token::Map, Brackets::Pairs))
        } else {
            self.cursor.expect("{").map(|()| Item::Open(Token::Map, Brackets::Object))
        }
    }

    fn take_tagged_string(&mut self) -> Result<Cow<'t, str>> {
        let string = unquote(self.cursor.take_value()?)?;
        self.cursor.expect("}")?;
        Ok(string)
    }

    fn advance_pairs(&mut self, count: usize) -> Result<Next> {
        if count > 0 {
            self.cursor.expect("]")?;
        }
        let (bracket, next) = if self.cursor.take("]") { ("}", Next::End) } else { ("[", Next::Value) };
        self.cursor.expect(bracket).map(|()| next)
    }
}

impl<'t> Lexer<'t> for JsonLexer<'t> {
    type Container = Brackets;

    #[inline(always)]
    fn take(&mut self, hint: &Hint, _: bool) -> Result<Item<'t, Brackets>> {
        Ok(match self.cursor.peek() {
            Some(b'n') if self.cursor.take("null") => Item::Scalar(Token::Unit),
            Some(b'{') if self.cursor.take_tag(SOME_TAG) => Item::Open(Token::Wrapper, Brackets::Object),
            _ if matches!(hint, Hint::Option) => Item::Some,
            Some(b'"') => Item::String(self.scratch.take_string(&mut self.cursor)?),
            Some(b'{') => self.take_or_skip_object(hint)?,
            Some(b'[') if self.cursor.take("[") => Item::Open(Token::List, Brackets::Array),
            Some(b't') if self.cursor.take("true") => Item::Scalar(Token::Bool(true)),
            Some(b'f') if self.cursor.take("false") => Item::Scalar(Token::Bool(false)),
            _ => Item::Scalar(number::parse(self.cursor.take_literal()?, hint)?),
        })
    }

    fn skip(&mut self, _: Option<(&Brackets, &'t str)>) -> Result<bool> {
        Ok(self.cursor.take_value()? != "null")
    }

    #[inline]
    fn advance(&mut self, container: &mut Brackets, count: usize) -> Result<Next> {
        match container {
            Brackets::Array => Ok(if self.cursor.take("]") { Next::End } else { Next::Value }),
            Brackets::Object => Ok(if self.cursor.take("}") { Next::End } else { Next::Key }),
            Brackets::Pairs => self.advance_pairs(count),
        }
    }

    #[inline]
    fn try_str(&mut self) -> Option<&'t str> {
        self.cursor.take_plain_string()
    }

    #[inline]
    fn try_u64(&mut self) -> Option<u64> {
        self.cursor.take_short_unsigned()
    }

    fn take_raw_json(&mut self) -> Result<Option<&'t str>> {
        let mut ahead = self.cursor;
        (!ahead.take_tag(RAW_TAG)).then(|| self.cursor.take_value()).transpose()
    }
}

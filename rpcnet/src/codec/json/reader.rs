//! Reads the tokens of a value from a JSON text.

use std::borrow::Cow;

use data_encoding::BASE64;

use super::{
    BYTES_TAG, FLOAT_TAG, MAP_TAG, RAW_TAG, SOME_TAG,
    cursor::{Cursor, unquote},
    number,
};
use crate::codec::{
    CodecError,
    erased::{Hint, Source, Token},
    position::Position,
};

/// The source of a value that is decoded from JSON.
pub(super) struct Reader<'t> {
    cursor: Cursor<'t>,
    /// Free space for decoded strings and bytes. A `Deserialize` can borrow them, as it can from bincode.
    buffer: &'t mut [u8],
    containers: Vec<(Syntax<'t>, Position<'t>)>,
    /// Whether the next string is the key of an object.
    is_at_key: bool,
}

/// How a container is written.
#[derive(Clone, Copy)]
enum Syntax<'t> {
    /// Only its content: a newtype, or most values of `Some`.
    Transparent,
    /// `{"$some":…}`
    TaggedSome,
    Array,
    Object,
    /// `{"$map":[[key,value],…]}`
    Pairs,
    /// Bytes that are read as a list of numbers.
    Bytes(&'t [u8]),
    /// The name of a variant without content.
    UnitVariant,
}

impl<'t> Reader<'t> {
    /// Creates a reader. If the text contains escapes or bytes, `buffer` must be as long as the text.
    pub(super) fn new(cursor: Cursor<'t>, buffer: &'t mut [u8]) -> Self {
        Self { cursor, buffer, containers: Vec::new(), is_at_key: false }
    }

    /// Returns the position in each open container, starting with the outermost.
    pub(super) fn positions(&self) -> Vec<Position<'t>> {
        self.containers.iter().map(|(_, position)| *position).collect()
    }

    fn open(&mut self, syntax: Syntax<'t>, hint: &Hint) -> Token<'t> {
        self.containers.push((syntax, Position::new(hint)));
        match syntax {
            Syntax::Transparent | Syntax::TaggedSome => Token::Wrapper,
            Syntax::Array | Syntax::Bytes(_) => Token::List,
            Syntax::Object | Syntax::Pairs | Syntax::UnitVariant => Token::Map,
        }
    }

    /// Returns the next value if it is not in the text: an element of bytes, or the content of a unit variant.
    #[inline]
    fn implied_value(&self) -> Option<Token<'t>> {
        let (syntax, position) =
            self.containers.iter().rfind(|(syntax, _)| !matches!(syntax, Syntax::Transparent))?;
        match syntax {
            Syntax::Bytes(bytes) => {
                Some(Token::Unsigned((*bytes.get(position.count.checked_sub(1)?)?).into()))
            }
            Syntax::UnitVariant if !self.is_at_key => Some(Token::Unit),
            _ => None,
        }
    }

    /// Skips the whole object if it is invalid. A `Deserialize` can ignore the error, and the rest of the object would then be
    /// read as part of the outer container.
    fn read_or_skip_object(&mut self, hint: &Hint) -> Result<Token<'t>, CodecError> {
        let start = self.cursor;
        self.read_object(hint).or_else(|error| {
            self.cursor = start;
            self.cursor.take_value().and(Err(error))
        })
    }

    fn read_object(&mut self, hint: &Hint) -> Result<Token<'t>, CodecError> {
        if self.cursor.take_tag(BYTES_TAG) {
            let bytes = BASE64.decode(self.read_tagged_string()?.as_bytes());
            let bytes = self
                .store(&bytes.map_err(|error| CodecError::new(format_args!("invalid base64: {error}")))?)?;
            let is_list = matches!(hint, Hint::List | Hint::Tuple(..));
            Ok(if is_list { self.open(Syntax::Bytes(bytes), hint) } else { Token::Bytes(bytes) })
        } else if self.cursor.take_tag(FLOAT_TAG) {
            match &*self.read_tagged_string()? {
                "NaN" => number::convert_float(f64::NAN, hint),
                "inf" => number::convert_float(f64::INFINITY, hint),
                "-inf" => number::convert_float(f64::NEG_INFINITY, hint),
                _ => Err(CodecError::new("`$float` must be \"NaN\", \"inf\" or \"-inf\"")),
            }
        } else if self.cursor.take_tag(MAP_TAG) {
            self.cursor.expect("[")?;
            Ok(self.open(Syntax::Pairs, hint))
        } else {
            self.cursor.expect("{")?;
            Ok(self.open(Syntax::Object, hint))
        }
    }

    fn read_tagged_string(&mut self) -> Result<Cow<'t, str>, CodecError> {
        let string = unquote(self.cursor.take_value()?)?;
        self.cursor.expect("}")?;
        Ok(string)
    }

    #[inline]
    fn read_string(&mut self, hint: &Hint) -> Result<Token<'t>, CodecError> {
        let string = match self.cursor.take_string()? {
            Cow::Borrowed(string) => string,
            Cow::Owned(string) => str::from_utf8(self.store(string.as_bytes())?).map_err(CodecError::new)?,
        };
        if !std::mem::take(&mut self.is_at_key) {
            return Ok(Token::String(string));
        }
        if let Some((_, position)) = self.containers.last_mut() {
            position.key = Some(string);
        }
        number::parse_key(string, hint)
    }

    fn store(&mut self, bytes: &[u8]) -> Result<&'t [u8], CodecError> {
        let stored = self.buffer.split_off_mut(..bytes.len());
        let stored = stored.ok_or_else(|| CodecError::new("a decoded string is longer than its message"))?;
        stored.copy_from_slice(bytes);
        Ok(stored)
    }
}

impl<'t> Source<'t> for Reader<'t> {
    fn read(&mut self, hint: &Hint) -> Result<Token<'t>, CodecError> {
        match (hint, self.implied_value()) {
            (Hint::Newtype(_), _) | (Hint::Option, Some(Token::Unsigned(_))) => {
                Ok(self.open(Syntax::Transparent, hint))
            }
            (_, Some(token)) => Ok(token),
            (Hint::Ignored, _) => {
                self.is_at_key = false;
                self.cursor.take_value().map(|_| Token::Unit)
            }
            _ => match self.cursor.peek() {
                Some(b'n') if self.cursor.take("null") => Ok(Token::Unit),
                Some(b'{') if self.cursor.take_tag(SOME_TAG) => Ok(self.open(Syntax::TaggedSome, hint)),
                _ if matches!(hint, Hint::Option) => Ok(self.open(Syntax::Transparent, hint)),
                Some(b'"') if matches!(hint, Hint::Enum(..)) => Ok(self.open(Syntax::UnitVariant, hint)),
                Some(b'"') => self.read_string(hint),
                Some(b'{') => self.read_or_skip_object(hint),
                Some(b'[') if self.cursor.take("[") => Ok(self.open(Syntax::Array, hint)),
                Some(b't') if self.cursor.take("true") => Ok(Token::Bool(true)),
                Some(b'f') if self.cursor.take("false") => Ok(Token::Bool(false)),
                _ => number::parse(self.cursor.take_literal()?, hint),
            },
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

    fn read_raw_json(&mut self) -> Result<Option<&'t str>, CodecError> {
        let mut ahead = self.cursor;
        let is_raw = self.implied_value().is_none() && !self.is_at_key && !ahead.take_tag(RAW_TAG);
        is_raw.then(|| self.cursor.take_value()).transpose()
    }

    fn advance(&mut self) -> Result<bool, CodecError> {
        let Some((syntax, position)) = self.containers.last_mut().filter(|(_, position)| !position.has_ended)
        else {
            return Ok(false);
        };

        let has_ended = match syntax {
            Syntax::Transparent => true,
            Syntax::Array => self.cursor.take("]"),
            Syntax::Object | Syntax::TaggedSome => self.cursor.take("}"),
            Syntax::Bytes(bytes) => position.count == bytes.len(),
            Syntax::UnitVariant => position.count == 1,
            Syntax::Pairs => {
                if position.count > 0 {
                    self.cursor.expect("]")?;
                }
                let has_ended = self.cursor.take("]");
                self.cursor.expect(if has_ended { "}" } else { "[" })?;
                has_ended
            }
        };

        position.advance(has_ended);
        self.is_at_key = !has_ended && matches!(syntax, Syntax::Object | Syntax::UnitVariant);
        Ok(!has_ended)
    }

    fn close(&mut self) -> Result<(), CodecError> {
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

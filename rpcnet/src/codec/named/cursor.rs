//! Splits a message into its parts, and its value into elements.

use super::{NAME_BYTES_MAX, NAMES_MAX, PREFIX, tag};
use crate::codec::{
    CodecError, ORIGINAL_SEPARATOR,
    json::number::Number,
    model::{bulk::NumberType, utf8::from_utf8},
};

type Result<T> = std::result::Result<T, CodecError>;

/// The parts of a message.
pub(super) struct Message<'m> {
    pub(super) value: &'m [u8],
    pub(super) names: Vec<&'m str>,
    pub(super) argument_names: Option<Vec<&'m str>>,
    /// The arguments of a keyed call in bincode.
    pub(super) original: Option<&'m [u8]>,
}

impl<'m> Message<'m> {
    /// The maximum number of arguments: three levels of tuples.
    const ARGUMENTS_MAX: usize = 4096;

    pub(super) fn parse(bytes: &'m [u8]) -> Result<Self> {
        let content = bytes.strip_prefix(PREFIX);
        let content =
            content.ok_or_else(|| CodecError::new("the message lacks the prefix of the named codec"))?;
        let mut cursor = Cursor::new(content, &[]);

        let value_len = u32::from_le_bytes(cursor.take_array()?);
        let value = cursor.take_slice(value_len as usize)?;

        let name_count = cursor.take_len()?;
        let names = cursor.take_names(name_count, NAMES_MAX)?;
        if names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(CodecError::new(format_args!("a shared name is longer than {NAME_BYTES_MAX} bytes")));
        }

        let argument_count = cursor.take_len()?.checked_sub(1);
        let argument_names =
            argument_count.map(|count| cursor.take_names(count, Self::ARGUMENTS_MAX)).transpose()?;

        let original = match cursor.rest {
            [] => None,
            [ORIGINAL_SEPARATOR, original @ ..] if argument_names.is_some() => Some(original),
            trailing => return Err(CodecError::trailing_bytes(trailing.len())),
        };
        Ok(Self { value, names, argument_names, original })
    }

    pub(super) fn cursor(&self) -> Cursor<'_> {
        Cursor::new(self.value, &self.names)
    }
}

/// A scalar, a list of numbers, or the start or end of a container.
#[derive(Clone, Copy)]
pub(super) enum Element<'m> {
    End,
    Null,
    Bool(bool),
    /// Precedes a `Null` or another `Some`.
    Some,
    Number(Number),
    String(&'m str),
    Bytes(&'m [u8]),
    List,
    Map,
    Numbers(NumberType, &'m [u8]),
}

/// The unread part of a value.
pub(super) struct Cursor<'m> {
    value: &'m [u8],
    rest: &'m [u8],
    names: &'m [&'m str],
    /// Whether an element was invalid. The rest is then discarded, because a `Deserialize` can ignore the error and read on.
    has_failed: bool,
}

impl<'m> Cursor<'m> {
    pub(super) fn new(value: &'m [u8], names: &'m [&'m str]) -> Self {
        Self { value, rest: value, names, has_failed: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Returns an error unless the whole value was read and valid.
    pub(super) fn check_end(&self) -> Result<()> {
        match self.rest.len() {
            _ if self.has_failed => Err(CodecError::partly_read()),
            0 => Ok(()),
            trailing => Err(CodecError::trailing_bytes(trailing)),
        }
    }

    /// Skips the next byte if it is `tag`.
    #[inline]
    pub(super) fn take_tag(&mut self, tag: u8) -> bool {
        self.rest.strip_prefix(&[tag]).map(|rest| self.rest = rest).is_some()
    }

    #[inline(always)]
    pub(super) fn take_element(&mut self) -> Result<Element<'m>> {
        let [tag] = self.take_array()?;
        Ok(match tag {
            tag::FIRST_NAME.. => match self.names.get(usize::from(tag - tag::FIRST_NAME)) {
                Some(name) => Element::String(name),
                None => return Err(self.fail("a name is not in the table of the message")),
            },
            tag::END => Element::End,
            tag::NULL => Element::Null,
            tag::FALSE => Element::Bool(false),
            tag::TRUE => Element::Bool(true),
            tag::SOME => Element::Some,
            tag::UNSIGNED => Element::Number(Number::Unsigned(self.take_varint()?)),
            tag::NEGATIVE => match i128::try_from(self.take_varint()?) {
                Ok(complement) => Element::Number(Number::Negative(!complement)),
                Err(_) => return Err(self.fail("an integer has more than 128 bits")),
            },
            tag::F32 => Element::Number(Number::F32(f32::from_le_bytes(self.take_array()?))),
            tag::F64 => Element::Number(Number::F64(f64::from_le_bytes(self.take_array()?))),
            tag::STRING => Element::String(self.take_string()?),
            tag::BYTES => Element::Bytes(self.take_list(1)?),
            tag::LIST => Element::List,
            tag::MAP => Element::Map,
            tag::U8_LIST => Element::Numbers(NumberType::U8, self.take_list(1)?),
            tag::F32_LIST => Element::Numbers(NumberType::F32, self.take_list(4)?),
            tag::F64_LIST => Element::Numbers(NumberType::F64, self.take_list(8)?),
            _ => return Err(self.fail("a value starts with an unknown byte")),
        })
    }

    /// Skips the next value if it is a shared name, or a valid string whose length is one byte.
    #[inline]
    pub(super) fn take_short_string(&mut self) -> Option<&'m str> {
        self.take_name().or_else(|| self.take_short_text())
    }

    /// Skips the next value if it is a shared name, which takes one byte.
    #[inline]
    pub(super) fn take_name(&mut self) -> Option<&'m str> {
        let [tag @ tag::FIRST_NAME..=u8::MAX, ref rest @ ..] = *self.rest else { return None };
        let name = self.names.get(usize::from(tag - tag::FIRST_NAME))?;
        self.rest = rest;
        Some(name)
    }

    pub(super) fn unread_byte(&mut self) {
        self.rest = &self.value[self.value.len().saturating_sub(self.rest.len() + 1)..];
    }

    /// Not inlined, so that the path of a name saves no registers.
    #[inline(never)]
    fn take_short_text(&mut self) -> Option<&'m str> {
        let [tag::STRING, len @ 0..=0x7f, ref rest @ ..] = *self.rest else { return None };
        let (bytes, rest) = rest.split_at_checked(len.into())?;
        let text = from_utf8(bytes).ok()?;
        self.rest = rest;
        Some(text)
    }

    /// Skips the next value if it is an integer of up to 63 bits that is not negative.
    #[inline]
    pub(super) fn take_short_unsigned(&mut self) -> Option<u64> {
        let (number, rest) = split_short_varint(self.rest.strip_prefix(&[tag::UNSIGNED])?)?;
        self.rest = rest;
        Some(number)
    }

    /// Skips the next value if it is an `f64`.
    #[inline]
    pub(super) fn take_f64(&mut self) -> Option<f64> {
        let (bytes, rest) = self.rest.strip_prefix(&[tag::F64])?.split_first_chunk()?;
        self.rest = rest;
        Some(f64::from_le_bytes(*bytes))
    }

    /// Skips the next value, and returns its bytes.
    pub(super) fn take_value(&mut self) -> Result<&'m [u8]> {
        let start = self.rest;
        let mut depth = 0_usize;
        loop {
            match self.take_element()? {
                Element::Some => continue,
                Element::List | Element::Map => depth += 1,
                Element::End => depth = depth.checked_sub(1).ok_or_else(|| self.missing_value())?,
                _ => {}
            }
            if depth == 0 {
                return Ok(&start[..start.len() - self.rest.len()]);
            }
        }
    }

    pub(super) fn missing_value(&mut self) -> CodecError {
        self.fail("expected a value, found the end of a list or map")
    }

    #[cold]
    fn fail(&mut self, message: &str) -> CodecError {
        self.rest = &[];
        self.has_failed = true;
        CodecError::new(message)
    }

    #[inline]
    fn take_slice(&mut self, len: usize) -> Result<&'m [u8]> {
        self.rest.split_off(..len).ok_or_else(|| self.fail("unexpected end of data"))
    }

    #[inline]
    fn take_array<const N: usize>(&mut self) -> Result<[u8; N]> {
        Ok(self.take_slice(N)?.try_into().expect("the slice has this length"))
    }

    #[inline]
    fn take_varint(&mut self) -> Result<u128> {
        let Some((number, rest)) = split_short_varint(self.rest) else { return self.take_wide_varint() };
        self.rest = rest;
        Ok(number.into())
    }

    #[inline(never)]
    fn take_wide_varint(&mut self) -> Result<u128> {
        let mut number = 0;
        for shift in (0..u128::BITS).step_by(7) {
            let [byte] = self.take_array()?;
            let bits = u128::from(byte & 0x7f);
            if bits.leading_zeros() < shift {
                break;
            }

            number |= bits << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(self.fail("an integer has more than 128 bits"))
    }

    #[inline]
    fn take_len(&mut self) -> Result<usize> {
        Ok(self.take_varint()?.try_into().unwrap_or(usize::MAX))
    }

    /// Reads the length of a list, and returns the bytes of its elements.
    #[inline]
    pub(super) fn take_list(&mut self, element_bytes: usize) -> Result<&'m [u8]> {
        let len = self.take_len()?;
        self.take_slice(len.saturating_mul(element_bytes))
    }

    #[inline]
    fn take_string(&mut self) -> Result<&'m str> {
        from_utf8(self.take_list(1)?).map_err(|_| self.fail("a string is not valid UTF-8"))
    }

    fn take_names(&mut self, count: usize, count_max: usize) -> Result<Vec<&'m str>> {
        if count > count_max {
            return Err(CodecError::new(format_args!(
                "the message has {count} names (maximum: {count_max})"
            )));
        }

        let mut names = Vec::with_capacity(count.min(self.rest.len()));
        for _ in 0..count {
            names.push(self.take_string()?);
        }
        Ok(names)
    }
}

/// Returns a number of up to nine bytes, and the bytes after it. The loop is faster with 64 bits than with 128.
#[inline]
fn split_short_varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let mut number = 0;
    for (index, byte) in bytes.iter().enumerate().take(9) {
        number |= u64::from(byte & 0x7f) << (7 * index);
        if *byte < 0x80 {
            return Some((number, &bytes[index + 1..]));
        }
    }
    None
}

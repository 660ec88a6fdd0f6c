//! A decoder for the standard configuration of bincode 2 that limits the cost of malicious input to its length.
//!
//! - *Strings and byte buffers* are borrowed from the message, so that their length is checked before memory is allocated.
//! - *Sequences and maps* get a size hint of at most the length of the message. The elements of a whole message are
//!   counted, because elements of size zero could otherwise loop without consuming input.
//! - *Memory* is counted in a [`MemoryBudget`].
//! - *Nesting* is counted, so that a recursive type returns an error instead of overflowing the stack.
//!
//! The decoder also detects a container that is read only in part. A wrapper around the deserializer of the bincode crate is
//! slower, and is compiled for every type in addition to it. The crate still decodes rare scalars, and describes invalid ones.

use ::bincode::{Decode, config, error::DecodeError};
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor,
    value::U32Deserializer,
};

use crate::codec::{
    CodecError, NESTING_DEPTH_MAX,
    model::{
        budget::MemoryBudget,
        bulk::{self, NumberSource, NumberType},
        shared_bytes,
        utf8::from_utf8,
    },
};

type Result<T = ()> = std::result::Result<T, CodecError>;
type Name = &'static str;

/// The number of elements that a message of any length may contain: values of size zero take no bytes.
const ELEMENTS_MIN: usize = 1024;

/// Reads a value from a message.
pub(super) struct Decoder<'de> {
    unread: &'de [u8],
    message_len: usize,
    memory: MemoryBudget,
    elements_left: usize,
    depth_left: usize,
    /// The size of the value that contains the next one. If the next one is larger, it is behind a pointer.
    outer_size: usize,
    /// Whether a visitor has left elements unread, which would be read as the following values.
    has_unread_elements: bool,
}

impl<'de> Decoder<'de> {
    #[inline]
    pub(super) fn new(message: &'de [u8]) -> Self {
        Self {
            unread: message,
            message_len: message.len(),
            memory: MemoryBudget::for_message_len(message.len()),
            // Fields also count as elements, and a byte can be inside at most `NESTING_DEPTH_MAX` of them.
            elements_left: message.len().saturating_mul(NESTING_DEPTH_MAX).saturating_add(ELEMENTS_MIN),
            depth_left: NESTING_DEPTH_MAX,
            outer_size: 0,
            has_unread_elements: false,
        }
    }

    /// Returns an error unless the whole message was read.
    #[inline]
    pub(super) fn check_end(&self) -> Result {
        match self.unread.len() {
            _ if self.has_unread_elements => Err(CodecError::partly_read()),
            0 => Ok(()),
            trailing => Err(CodecError::trailing_bytes(trailing)),
        }
    }

    /// Reads the length of a list, and returns the bytes of its elements.
    #[inline]
    fn take_list(&mut self, element_bytes: usize) -> Result<&'de [u8]> {
        let length = self.take_unsigned::<usize>()?.saturating_mul(element_bytes);
        self.unread.split_off(..length).ok_or_else(|| unexpected_end(length - self.unread.len()))
    }

    #[inline]
    fn take_array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (bytes, rest) =
            self.unread.split_first_chunk().ok_or_else(|| unexpected_end(N - self.unread.len()))?;
        self.unread = rest;
        Ok(*bytes)
    }

    /// Reads a `bool`, or whether an `Option` has a value.
    #[inline]
    fn take_flag(&mut self) -> Result<bool> {
        match self.take_array()? {
            [0] => Ok(false),
            [1] => Ok(true),
            [other] => Err(invalid_flag(other)),
        }
    }

    /// Reads an integer of variable length. Its encoding must not be wider than `T`.
    #[inline]
    fn take_unsigned<T: TryFrom<u64> + Decode<()>>(&mut self) -> Result<T> {
        let (number, rest) = match *self.unread {
            [a @ 0..=250, ref rest @ ..] => (u64::from(a), rest),
            [251, a, b, ref rest @ ..] => (u16::from_le_bytes([a, b]).into(), rest),
            [252, a, b, c, d, ref rest @ ..] if size_of::<T>() >= 4 => {
                (u32::from_le_bytes([a, b, c, d]).into(), rest)
            }
            [253, a, b, c, d, e, f, g, h, ref rest @ ..] if size_of::<T>() >= 8 => {
                (u64::from_le_bytes([a, b, c, d, e, f, g, h]), rest)
            }
            _ => return self.take_rare(),
        };
        let Ok(number) = T::try_from(number) else { return self.take_rare() };

        self.unread = rest;
        Ok(number)
    }

    #[cold]
    fn take_rare<T: Decode<()>>(&mut self) -> Result<T> {
        let (value, length) =
            ::bincode::decode_from_slice(self.unread, config::standard()).map_err(decode_error)?;
        self.unread = &self.unread[length..];
        Ok(value)
    }

    /// Starts a value of `size` bytes, one nesting level deeper.
    #[inline]
    fn enter(&mut self, size: usize) -> Result {
        self.memory.consume(size.saturating_sub(self.outer_size))?;
        self.depth_left = self.depth_left.checked_sub(1).ok_or_else(CodecError::too_deep)?;
        Ok(())
    }

    #[inline]
    fn leave(&mut self) {
        self.depth_left += 1;
    }

    #[inline]
    fn read_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.outer_size = size_of::<S::Value>();
        seed.deserialize(self)
    }

    #[inline]
    fn read_fields<V: Visitor<'de>>(&mut self, len: usize, visitor: V) -> Result<V::Value> {
        let mut fields = Elements::<false> { decoder: self, left: len };
        let result = visitor.visit_seq(&mut fields);

        // A complete struct can have unread elements, because its aliases count as fields.
        if result.is_err() && fields.left > 0 {
            self.has_unread_elements = true;
        }
        result
    }

    #[inline]
    fn read_option<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        if !self.take_flag()? {
            return visitor.visit_none();
        }
        self.outer_size = size_of::<V::Value>();
        visitor.visit_some(self)
    }

    /// Reads a list of numbers in one piece, and other lists element by element.
    fn read_list<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        if let Some(list) = bulk::read_list::<V>(self)? {
            return Ok(list);
        }

        let mut elements = Elements::<true> { left: self.take_unsigned()?, decoder: self };
        let result = visitor.visit_seq(&mut elements);

        self.has_unread_elements |= elements.left > 0;
        result
    }

    fn read_map<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value> {
        let mut entries = Elements::<true> { left: self.take_unsigned()?, decoder: self };
        let result = visitor.visit_map(&mut entries);

        // After an error in the last key, its value is unread.
        self.has_unread_elements |= entries.left > 0 || result.is_err();
        result
    }
}

impl NumberSource for Decoder<'_> {
    fn take_numbers(&mut self, number_type: NumberType) -> Result<Option<&[u8]>> {
        let bytes = self.take_list(number_type.size())?;
        self.memory.consume(bytes.len())?;
        Ok(Some(bytes))
    }
}

#[cold]
fn unexpected_end(missing: usize) -> CodecError {
    CodecError::new(format_args!("unexpected end of data: at least {missing} more bytes are needed"))
}

#[cold]
fn invalid_flag(byte: u8) -> CodecError {
    CodecError::new(format_args!("a `bool` or an `Option` must start with 0 or 1, found {byte}"))
}

#[cold]
fn too_many_elements() -> CodecError {
    CodecError::new("the number of elements exceeds the length of the message")
}

#[cold]
fn decode_error(error: DecodeError) -> CodecError {
    match error {
        DecodeError::UnexpectedEnd { additional } => unexpected_end(additional),
        other => CodecError::new(other),
    }
}

macro_rules! deserialize_scalar {
    ($($method:ident $visit:ident |$decoder:ident| $value:expr;)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            let $decoder = self;
            visitor.$visit($value)
        }
    )*};
}

/// The lowest bit of a signed integer is its sign.
macro_rules! deserialize_signed {
    ($($method:ident $visit:ident $unsigned:ty;)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            let number: $unsigned = self.take_unsigned()?;
            visitor.$visit((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
        }
    )*};
}

/// Evaluates `$content` for the value of the visitor `V`, one nesting level deeper. A function with a closure would be two more
/// functions for each type.
macro_rules! nested {
    ($decoder:ident, $content:expr) => {{
        $decoder.enter(const { size_of::<V::Value>() })?;
        let result = $content;
        $decoder.leave();
        result
    }};
}

macro_rules! unsupported {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value> {
            Err(CodecError::new(concat!("bincode does not support `", stringify!($method), "`")))
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Decoder<'de> {
    type Error = CodecError;

    deserialize_scalar! {
        deserialize_bool visit_bool |decoder| decoder.take_flag()?;
        deserialize_u8 visit_u8 |decoder| u8::from_le_bytes(decoder.take_array()?);
        deserialize_i8 visit_i8 |decoder| i8::from_le_bytes(decoder.take_array()?);
        deserialize_f32 visit_f32 |decoder| f32::from_le_bytes(decoder.take_array()?);
        deserialize_f64 visit_f64 |decoder| f64::from_le_bytes(decoder.take_array()?);
        deserialize_u16 visit_u16 |decoder| decoder.take_unsigned()?;
        deserialize_u32 visit_u32 |decoder| decoder.take_unsigned()?;
        deserialize_u64 visit_u64 |decoder| decoder.take_unsigned()?;
        deserialize_u128 visit_u128 |decoder| decoder.take_unsigned()?;
        deserialize_char visit_char |decoder| decoder.take_rare()?;
        deserialize_str visit_borrowed_str |decoder| from_utf8(decoder.take_list(1)?).map_err(CodecError::new)?;
        deserialize_string visit_borrowed_str |decoder| from_utf8(decoder.take_list(1)?).map_err(CodecError::new)?;
        deserialize_bytes visit_borrowed_bytes |decoder| decoder.take_list(1)?;
    }

    deserialize_signed! {
        deserialize_i16 visit_i16 u16;
        deserialize_i32 visit_i32 u32;
        deserialize_i64 visit_i64 u64;
        deserialize_i128 visit_i128 u128;
    }

    unsupported!(deserialize_any deserialize_ignored_any deserialize_identifier);

    #[inline]
    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        shared_bytes::visit_bytes(visitor, self.take_list(1)?)
    }

    #[inline]
    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        nested!(self, self.read_option(visitor))
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: Name, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: Name, visitor: V) -> Result<V::Value> {
        nested!(self, {
            self.outer_size = size_of::<V::Value>();
            visitor.visit_newtype_struct(&mut *self)
        })
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        nested!(self, self.read_list(visitor))
    }

    #[inline]
    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value> {
        nested!(self, self.read_fields(len, visitor))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: Name, len: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        nested!(self, self.read_map(visitor))
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: Name,
        fields: &'static [Name],
        visitor: V,
    ) -> Result<V::Value> {
        nested!(self, self.read_fields(fields.len(), visitor))
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: Name, _: &'static [Name], visitor: V) -> Result<V::Value> {
        nested!(self, visitor.visit_enum(&mut *self))
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// An open container. The elements of a list or map have their own memory, while the fields of a struct are part of its value.
struct Elements<'d, 'de, const HAS_OWN_MEMORY: bool> {
    decoder: &'d mut Decoder<'de>,
    left: usize,
}

impl<const HAS_OWN_MEMORY: bool> Elements<'_, '_, HAS_OWN_MEMORY> {
    /// Counts the next element, which takes `size` bytes of memory.
    #[inline]
    fn start_element(&mut self, size: usize) -> Result {
        let decoder = &mut *self.decoder;
        decoder.elements_left = decoder.elements_left.checked_sub(1).ok_or_else(too_many_elements)?;
        if HAS_OWN_MEMORY {
            decoder.memory.consume(size)?;
        }

        decoder.outer_size = size;
        self.left -= 1;
        Ok(())
    }
}

impl<'de, const HAS_OWN_MEMORY: bool> SeqAccess<'de> for Elements<'_, 'de, HAS_OWN_MEMORY> {
    type Error = CodecError;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.left == 0 {
            return Ok(None);
        }

        self.start_element(const { size_of::<S::Value>() })?;
        seed.deserialize(&mut *self.decoder).map(Some)
    }

    /// Collections allocate memory for the hint. A message cannot contain more elements than bytes, unless their size is zero.
    fn size_hint(&self) -> Option<usize> {
        Some(self.left.min(self.decoder.message_len))
    }
}

impl<'de> MapAccess<'de> for Elements<'_, 'de, true> {
    type Error = CodecError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.decoder.memory.consume(size_of::<S::Value>())?;
        self.decoder.read_seed(seed)
    }

    fn size_hint(&self) -> Option<usize> {
        SeqAccess::size_hint(self)
    }
}

impl<'de> EnumAccess<'de> for &mut Decoder<'de> {
    type Error = CodecError;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        let index = U32Deserializer::<CodecError>::new(self.take_unsigned()?);
        Ok((seed.deserialize(index)?, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Decoder<'de> {
    type Error = CodecError;

    fn unit_variant(self) -> Result {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        self.read_seed(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value> {
        self.read_fields(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [Name], visitor: V) -> Result<V::Value> {
        self.read_fields(fields.len(), visitor)
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, fmt::Debug};

    use proptest::prelude::*;
    use serde::de::DeserializeOwned;

    use super::*;
    use crate::Codec;

    fn assert_same_result<T: DeserializeOwned + PartialEq + Debug>(bytes: &[u8]) {
        match ::bincode::serde::decode_from_slice::<T, _>(bytes, config::standard()) {
            Ok((value, length)) => assert_eq!(Codec::Bincode.decode(&bytes[..length]), Ok(value)),
            Err(_) => assert!(Codec::Bincode.decode::<T>(bytes).is_err()),
        }
    }

    proptest! {
        #[test]
        fn accepts_the_same_bytes_as_the_bincode_crate(
            bytes in prop::collection::vec(prop_oneof![0..3_u8, 249..=255_u8, any::<u8>()], 0..24),
        ) {
            macro_rules! check {
                ($($type:ty),*) => { $(assert_same_result::<$type>(&bytes);)* };
            }
            check!(u8, u16, u32, u64, u128, i8, i16, i32, i64, i128, bool, char, Option<i16>);
            check!(std::result::Result<u16, bool>, BTreeMap<u8, i32>, (u16, [i64; 2]));
        }
    }
}

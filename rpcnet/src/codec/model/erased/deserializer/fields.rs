//! Passes the fields of a struct to a visitor. One call of the source moves to a field and returns its name.

use serde::de::{DeserializeSeed, Deserializer, MapAccess, Visitor};

use super::{Container, ErasedDeserializer, Identifier, Names, Result, visit_identifier};
use crate::codec::CodecError;

/// An open struct.
pub(super) struct Fields<'d, 's, 'de>(pub(super) Container<'d, 's, 'de>);

/// The key of a field.
struct Key<'k, 's, 'de> {
    deserializer: &'k mut ErasedDeserializer<'s, 'de>,
    /// `Some` if the source has passed the key. The key then counts as read, also if the visitor ignores it.
    name: Option<&'de str>,
}

impl<'s, 'de> Fields<'_, 's, 'de> {
    /// Moves to the next key, whose value takes `size` bytes of memory. Returns `None` at the end.
    #[inline]
    fn advance(&mut self, size: usize) -> Result<Option<Key<'_, 's, 'de>>> {
        let container = &mut self.0;
        let name =
            container.is_behind_element().then(|| container.deserializer.source.try_next_name()).flatten();
        if name.is_none() && !container.advance(size)? {
            return Ok(None);
        }

        container.deserializer.outer_size = size;
        Ok(Some(Key { deserializer: container.deserializer, name }))
    }
}

impl<'de> MapAccess<'de> for Fields<'_, '_, 'de> {
    type Error = CodecError;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        match self.advance(const { size_of::<S::Value>() })? {
            Some(key) => seed.deserialize(key).map(Some),
            None => Ok(None),
        }
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.0.next_value_seed(seed)
    }
}

impl<'k, 's, 'de> Key<'k, 's, 'de> {
    #[inline]
    fn read_identifier(self) -> Result<Identifier<'de>> {
        let Some(name) = self.name else { return self.deserializer.read_identifier() };

        self.deserializer.buffer_depth = None;
        Ok(Identifier::Name(self.deserializer.check_string(name)?))
    }

    /// Returns the deserializer, with its source in front of the key.
    fn unread(self) -> &'k mut ErasedDeserializer<'s, 'de> {
        if self.name.is_some() {
            self.deserializer.source.unread_name();
            self.deserializer.has_unread_element = true;
        }
        self.deserializer
    }
}

/// A handwritten visitor can read a key as any type.
macro_rules! read_again {
    ($($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value> {
            self.unread().$method($($argument,)* visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Key<'_, '_, 'de> {
    type Error = CodecError;

    #[inline]
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visit_identifier(self.read_identifier(), visitor)
    }

    read_again! {
        deserialize_any() deserialize_ignored_any() deserialize_unit() deserialize_option() deserialize_seq() deserialize_map()
        deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_unit_struct(name: &'static str) deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize) deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_struct(name: &'static str, fields: Names) deserialize_enum(name: &'static str, variants: Names)
    }

    fn is_human_readable(&self) -> bool {
        self.deserializer.source.is_human_readable()
    }
}

//! Passes the elements of a list, a map or a variant to a visitor.

use serde::de::{DeserializeSeed, Deserializer, EnumAccess, MapAccess, SeqAccess, VariantAccess, Visitor};

use super::{ErasedDeserializer, Hint, Names, Result, Token};
use crate::codec::CodecError;

/// An open container.
pub(super) struct Container<'d, 's, 'de> {
    pub(super) deserializer: &'d mut ErasedDeserializer<'s, 'de>,
    pub(super) depth: usize,
    /// Whether the elements are stored outside of the value: those of a list or map, but not the fields of a struct.
    pub(super) has_own_memory: bool,
}

impl Container<'_, '_, '_> {
    /// Moves to the next element, which takes `size` bytes of memory. Returns false at the end.
    pub(super) fn advance(&mut self, size: usize) -> Result<bool> {
        self.end_element()?;
        let has_element = self.deserializer.source.advance()?;
        if has_element {
            self.count_element(size)?;
        }
        Ok(has_element)
    }

    #[inline]
    fn start_element(&mut self, size: usize) -> Result<()> {
        self.end_element()?;
        self.count_element(size)
    }

    #[inline]
    fn count_element(&mut self, size: usize) -> Result<()> {
        (self.deserializer.outer_size, self.deserializer.has_unread_element) = (size, true);
        if self.has_own_memory { self.deserializer.budget.consume(size) } else { Ok(()) }
    }

    /// Makes sure that the source is behind the last element. A `Deserialize` can ignore its input or an error, and the rest
    /// of its value would then be read as the next one.
    #[inline]
    fn end_element(&mut self) -> Result<()> {
        if self.is_behind_element() { Ok(()) } else { self.skip_element() }
    }

    #[inline]
    pub(super) fn is_behind_element(&self) -> bool {
        self.deserializer.depth == self.depth && !self.deserializer.has_unread_element
    }

    #[cold]
    fn skip_element(&mut self) -> Result<()> {
        if self.deserializer.depth != self.depth {
            return Err(CodecError::partly_read());
        }
        self.deserializer.read(&Hint::Ignored, 0).map(drop)
    }

    fn close(&mut self) -> Result<()> {
        self.end_element()?;
        self.deserializer.source.close()?;
        self.deserializer.depth -= 1;
        Ok(())
    }

    /// Closes the container unless `result` is an error, so that the source stays at the position of an error.
    pub(super) fn finish<T>(&mut self, result: Result<T>) -> Result<T> {
        if result.is_ok() {
            self.close()?;
        }
        result
    }
}

// Not inlined, so that all fields of one type share their code.
impl<'de> SeqAccess<'de> for Container<'_, '_, 'de> {
    type Error = CodecError;

    #[inline(never)]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        match self.advance(size_of::<S::Value>())? {
            true => seed.deserialize(&mut *self.deserializer).map(Some),
            false => Ok(None),
        }
    }
}

impl<'de> MapAccess<'de> for Container<'_, '_, 'de> {
    type Error = CodecError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.next_element_seed(seed)
    }

    #[inline(never)]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.start_element(size_of::<S::Value>())?;
        seed.deserialize(&mut *self.deserializer)
    }
}

impl<'de> EnumAccess<'de> for &mut Container<'_, '_, 'de> {
    type Error = CodecError;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        match self.next_element_seed(seed)? {
            Some(variant) => Ok((variant, self)),
            None => Err(CodecError::new("the name of the variant is missing")),
        }
    }
}

impl<'de> VariantAccess<'de> for &mut Container<'_, '_, 'de> {
    type Error = CodecError;

    fn unit_variant(self) -> Result<()> {
        match self.deserializer.read(&Hint::NoContent, 0)? {
            Token::Unit => Ok(()),
            token => Err(token.unexpected(&"a variant without content")),
        }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        self.next_value_seed(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value> {
        self.start_element(size_of::<V::Value>())?;
        self.deserializer.variant_depth += 1;
        let result = self.deserializer.deserialize_tuple(len, visitor);
        self.deserializer.variant_depth -= 1;
        result
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value> {
        self.start_element(size_of::<V::Value>())?;
        self.deserializer.variant_depth += 1;
        let result = self.deserializer.deserialize_struct("", fields, visitor);
        self.deserializer.variant_depth -= 1;
        result
    }
}

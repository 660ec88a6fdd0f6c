//! A wrapper for a serde deserializer that limits the cost of malicious input to its length.
//!
//! - *Strings and byte buffers* are borrowed from the message, so that their length is checked before memory is allocated.
//! - *Sequences and maps* get a size hint of at most the length of the message. The elements of a whole message are
//!   counted, because elements of size zero could otherwise loop without consuming input.
//! - *Memory* is counted: the size of all elements, and of values behind a pointer such as `Box`. Otherwise a list of large
//!   enums, each encoded in one byte, could take hundreds of times the memory of the message.
//! - *Nesting* is counted, so that a recursive type returns an error instead of overflowing the stack.
//!
//! The wrapper also detects a container that is read only in part. Everything else is passed through.

use std::cell::Cell;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

use super::{CodecError, NESTING_DEPTH_MAX};

/// The remaining elements, bytes of memory and levels that a message may contain.
#[derive(Debug)]
pub(super) struct DecodeBudget<'m> {
    /// A message in bincode, and the number of its bytes that were read.
    message: &'m [u8],
    position: Cell<usize>,
    message_len: usize,
    elements_left: Cell<usize>,
    memory_left: Cell<usize>,
    depth_left: Cell<usize>,
    /// The size of the value that contains the next one. If the next one is larger, it is behind a pointer.
    outer_size: Cell<usize>,
    /// The exceeded limit. It is stored here because some deserializers discard the message of an error.
    exceeded: Cell<Option<BudgetExceeded>>,
    /// Whether a visitor has left elements unread, which bincode would read as the following values.
    pub(super) has_unread_elements: Cell<bool>,
}

thread_local! {
    /// The memory of the values that this thread has decoded, in bytes. Wraps around.
    static DECODED_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Also returns the memory of the lists, maps and boxes that `decode` has decoded, in bytes.
#[inline]
pub(crate) fn measure_decoded<T>(decode: impl FnOnce() -> T) -> (T, usize) {
    let before = DECODED_BYTES.get();
    (decode(), DECODED_BYTES.get().wrapping_sub(before))
}

impl Drop for DecodeBudget<'_> {
    fn drop(&mut self) {
        let used = Self::memory_max(self.message_len) - self.memory_left.get();
        DECODED_BYTES.set(DECODED_BYTES.get().wrapping_add(used));
    }
}

/// A limit that a message has exceeded.
#[derive(Debug, Clone, Copy, thiserror::Error)]
enum BudgetExceeded {
    #[error("the number of elements exceeds the length of the message")]
    Elements,
    #[error(
        "the decoded value takes more than {} times the memory of its message; put large fields that are often empty into a \
         `Box`, or send several messages",
        DecodeBudget::MEMORY_PER_BYTE
    )]
    Memory,
    #[error("nested deeper than {} levels", NESTING_DEPTH_MAX)]
    Depth,
}

impl<'m> DecodeBudget<'m> {
    /// The number of elements that a message of any length may contain: values of size zero take no bytes.
    const ELEMENTS_MIN: usize = 1024;

    /// The memory of the decoded value per byte of the message. Usual data takes up to 24 bytes: an empty `String`.
    const MEMORY_PER_BYTE: usize = 32;

    /// The memory that the value of any message may take, so that short lists can contain large elements.
    const MEMORY_MIN: usize = 1 << 20;

    fn memory_max(message_len: usize) -> usize {
        message_len.saturating_mul(Self::MEMORY_PER_BYTE).saturating_add(Self::MEMORY_MIN)
    }

    #[inline]
    pub(super) fn for_message_len(message_len: usize) -> Self {
        // Fields also count as elements, and a byte can be inside at most `NESTING_DEPTH_MAX` of them.
        let elements = message_len.saturating_mul(NESTING_DEPTH_MAX).saturating_add(Self::ELEMENTS_MIN);
        let memory = Self::memory_max(message_len);
        Self {
            message: &[],
            position: Cell::new(0),
            message_len,
            elements_left: Cell::new(elements),
            memory_left: Cell::new(memory),
            depth_left: Cell::new(NESTING_DEPTH_MAX),
            outer_size: Cell::new(0),
            exceeded: Cell::new(None),
            has_unread_elements: Cell::new(false),
        }
    }

    #[inline]
    pub(super) fn for_bincode(message: &'m [u8]) -> Self {
        let mut budget = Self::for_message_len(message.len());
        budget.message = message;
        budget
    }

    #[inline]
    pub(super) fn unread(&self) -> &'m [u8] {
        &self.message[self.position.get()..]
    }

    /// Reads the next bytes of the message. Returns the number of missing bytes if it is too short.
    #[inline]
    pub(super) fn take(&self, length: usize) -> Result<&'m [u8], usize> {
        let bytes = self.unread().get(..length).ok_or_else(|| length - self.unread().len())?;
        self.position.set(self.position.get() + length);
        Ok(bytes)
    }

    /// Reads the length of a list from `input`, and returns the bytes of its elements.
    pub(super) fn take_list<D: Deserializer<'m>>(
        &self,
        input: D,
        element_bytes: usize,
    ) -> Result<&'m [u8], D::Error> {
        let length = usize::deserialize(input)?.saturating_mul(element_bytes);
        self.take(length).map_err(|missing| Error::custom(super::bincode::unexpected_end(missing)))
    }

    /// Returns the exceeded limit as an error, or `error()` if no limit was exceeded.
    pub(super) fn exceeded_or_else(&self, error: impl FnOnce() -> CodecError) -> CodecError {
        self.exceeded.get().map_or_else(error, CodecError::new)
    }

    fn exceeded_error<E: Error>(&self, limit: BudgetExceeded) -> E {
        self.exceeded.set(Some(limit));
        E::custom(limit)
    }

    fn consume_element<E: Error>(&self) -> Result<(), E> {
        let elements_left = self.elements_left.get().checked_sub(1);
        self.elements_left.set(elements_left.ok_or_else(|| self.exceeded_error(BudgetExceeded::Elements))?);
        Ok(())
    }

    pub(super) fn consume_memory<E: Error>(&self, bytes: usize) -> Result<(), E> {
        let memory_left = self.memory_left.get().checked_sub(bytes);
        self.memory_left.set(memory_left.ok_or_else(|| self.exceeded_error(BudgetExceeded::Memory))?);
        Ok(())
    }

    /// Decodes a `T` with `level`, one nesting level deeper.
    fn with_nesting<T, E: Error>(&self, level: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        self.consume_memory(size_of::<T>().saturating_sub(self.outer_size.get()))?;
        let depth = self.depth_left.get();
        let inner_depth = depth.checked_sub(1);
        self.depth_left.set(inner_depth.ok_or_else(|| self.exceeded_error(BudgetExceeded::Depth))?);
        let result = level();
        self.depth_left.set(depth);
        result
    }

    #[inline]
    fn end_container(&self, unread_elements: Option<usize>) {
        if matches!(unread_elements, Some(1..)) {
            self.has_unread_elements.set(true);
        }
    }

    /// Limits the size hint, because collections allocate memory for it. A message cannot contain more elements than
    /// bytes, unless their size is zero.
    fn cap_size_hint(&self, hint: Option<usize>) -> Option<usize> {
        hint.map(|hint| hint.min(self.message_len))
    }
}

/// A wrapped deserializer, visitor, seed or access object that counts against the budget.
#[derive(Clone, Copy)]
pub(super) struct Bounded<'b, T> {
    inner: T,
    budget: &'b DecodeBudget<'b>,
    /// Whether the elements are stored outside of the value: those of a list or map, but not the fields of a struct.
    has_own_memory: bool,
}

impl<'b, T> Bounded<'b, T> {
    pub(super) fn new(inner: T, budget: &'b DecodeBudget<'b>) -> Self {
        Self { inner, budget, has_own_memory: false }
    }

    /// Wraps the visitor of a list or map.
    pub(super) fn collection(inner: T, budget: &'b DecodeBudget<'b>) -> Self {
        Self { inner, budget, has_own_memory: true }
    }

    /// Counts an element, unless the end was reached.
    fn count_element<V, E: Error>(&self, element: Option<V>) -> Result<Option<V>, E> {
        if element.is_some() {
            self.consume_memory::<V, E>()?;
        }
        Ok(element)
    }

    /// Consumes the memory of an element, unless it is part of the value.
    fn consume_memory<V, E: Error>(&self) -> Result<(), E> {
        if self.has_own_memory { self.budget.consume_memory(size_of::<V>()) } else { Ok(()) }
    }
}

macro_rules! forward {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
            self.inner.$method(Bounded::new(visitor, self.budget))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Bounded<'de, D> {
    type Error = D::Error;

    forward! {
        deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_f32 deserialize_f64 deserialize_char
        deserialize_unit deserialize_identifier
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        visitor
            .visit_borrowed_str(str::from_utf8(self.budget.take_list(self.inner, 1)?).map_err(Error::custom)?)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        visitor.visit_borrowed_bytes(self.budget.take_list(self.inner, 1)?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        let Self { inner, budget, .. } = self;
        budget.with_nesting(|| inner.deserialize_any(Bounded::collection(visitor, budget)))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        let Self { inner, budget, .. } = self;
        budget.with_nesting(|| inner.deserialize_ignored_any(Bounded::new(visitor, budget)))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        let Self { inner, budget, .. } = self;
        budget.with_nesting(|| inner.deserialize_option(Bounded::new(visitor, budget)))
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.inner.deserialize_unit_struct(name, Bounded::new(visitor, self.budget))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        let Self { inner, budget, .. } = self;
        budget.with_nesting(|| inner.deserialize_newtype_struct(name, Bounded::new(visitor, budget)))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        let Self { inner, budget, .. } = self;
        budget.with_nesting(|| super::bulk::deserialize_seq(inner, visitor, budget))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, D::Error> {
        let Self { inner, budget, .. } = self;
        budget.with_nesting(|| inner.deserialize_tuple(len, Bounded::new(visitor, budget)))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        let Self { inner, budget, .. } = self;
        budget.with_nesting(|| inner.deserialize_tuple_struct(name, len, Bounded::new(visitor, budget)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        let Self { inner, budget, .. } = self;
        budget.with_nesting(|| inner.deserialize_map(Bounded::collection(visitor, budget)))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        let Self { inner, budget, .. } = self;
        budget.with_nesting(|| inner.deserialize_struct(name, fields, Bounded::new(visitor, budget)))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        let Self { inner, budget, .. } = self;
        budget.with_nesting(|| inner.deserialize_enum(name, variants, Bounded::new(visitor, budget)))
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

macro_rules! forward_visit {
    ($($method:ident: $value:ty)*) => {$(
        fn $method<E: Error>(self, value: $value) -> Result<V::Value, E> {
            self.inner.$method(value)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Bounded<'de, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.inner.expecting(f)
    }

    forward_visit! {
        visit_bool: bool visit_i8: i8 visit_i16: i16 visit_i32: i32 visit_i64: i64 visit_i128: i128
        visit_u8: u8 visit_u16: u16 visit_u32: u32 visit_u64: u64 visit_u128: u128
        visit_f32: f32 visit_f64: f64 visit_char: char
        visit_str: &str visit_borrowed_str: &'de str visit_string: String
        visit_bytes: &[u8] visit_borrowed_bytes: &'de [u8] visit_byte_buf: Vec<u8>
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_none()
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.inner.visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.budget.outer_size.set(size_of::<V::Value>());
        self.inner.visit_some(Bounded::new(deserializer, self.budget))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.budget.outer_size.set(size_of::<V::Value>());
        self.inner.visit_newtype_struct(Bounded::new(deserializer, self.budget))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<V::Value, A::Error> {
        let Self { inner, budget, has_own_memory } = self;
        let result = inner.visit_seq(Bounded { inner: &mut access, budget, has_own_memory });
        // A complete struct can have unread elements, because bincode counts its aliases as fields.
        if has_own_memory || result.is_err() {
            budget.end_container(access.size_hint());
        }
        result
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<V::Value, A::Error> {
        let Self { inner, budget, has_own_memory } = self;
        let result = inner.visit_map(Bounded { inner: &mut access, budget, has_own_memory });
        // After an error in the last key, its value is unread.
        budget.end_container(if result.is_ok() { access.size_hint() } else { Some(1) });
        result
    }

    fn visit_enum<A: EnumAccess<'de>>(self, access: A) -> Result<V::Value, A::Error> {
        self.inner.visit_enum(Bounded::new(access, self.budget))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Bounded<'de, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.budget.outer_size.set(size_of::<S::Value>());
        self.inner.deserialize(Bounded::new(deserializer, self.budget))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Bounded<'de, &mut A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.budget.consume_element()?;
        let element = self.inner.next_element_seed(Bounded::new(seed, self.budget))?;
        self.count_element(element)
    }

    fn size_hint(&self) -> Option<usize> {
        self.budget.cap_size_hint(self.inner.size_hint())
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Bounded<'de, &mut A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.budget.consume_element()?;
        let key = self.inner.next_key_seed(Bounded::new(seed, self.budget))?;
        self.count_element(key)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        let value = self.inner.next_value_seed(Bounded::new(seed, self.budget))?;
        self.consume_memory::<S::Value, _>()?;
        Ok(value)
    }

    fn size_hint(&self) -> Option<usize> {
        self.budget.cap_size_hint(self.inner.size_hint())
    }
}

impl<'de, A: EnumAccess<'de>> EnumAccess<'de> for Bounded<'de, A> {
    type Error = A::Error;
    type Variant = Bounded<'de, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        let (value, variant) = self.inner.variant_seed(Bounded::new(seed, self.budget))?;
        Ok((value, Bounded::new(variant, self.budget)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Bounded<'de, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.newtype_variant_seed(Bounded::new(seed, self.budget))
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, A::Error> {
        let Self { inner, budget, .. } = self;
        inner.tuple_variant(len, Bounded::new(visitor, budget))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        let Self { inner, budget, .. } = self;
        inner.struct_variant(fields, Bounded::new(visitor, budget))
    }
}

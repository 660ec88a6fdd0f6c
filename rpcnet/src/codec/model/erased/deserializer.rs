//! A deserializer that reads tokens from a [`Source`], within the limits of a [`MemoryBudget`].

mod container;
mod fields;

use serde::de::{Deserializer, Expected, Visitor, value::MapDeserializer};

use self::{container::Container, fields::Fields};
use super::{
    AnyVisitor, Scalar,
    source::{Hint, Names, Source, Token, TypeKey},
};
use crate::codec::{
    CodecError, NESTING_DEPTH_MAX,
    json::{RAW_KEY, reject_nested_raw_key},
    model::{
        backtracking,
        budget::MemoryBudget,
        bulk::{self, NumberSource, NumberType},
        shared_bytes,
    },
    named::NAME_BYTES_MAX,
};

type Result<T> = std::result::Result<T, CodecError>;

/// The number of nesting levels in a buffer for which one copy of a value counts towards the memory limit. For a recursive type,
/// serde copies the value at each level. Other types have no such copies, so counting every level would reject ordinary messages.
const LEVELS_PER_COPY: usize = 8;

/// Deserializes a value from a [`Source`]. Counts memory and nesting as the [decoder of bincode](crate::codec::bincode) does.
pub(crate) struct ErasedDeserializer<'s, 'de> {
    source: &'s mut dyn Source<'de>,
    budget: MemoryBudget,
    /// The number of open containers.
    depth: usize,
    /// The number of open tuple and struct variants. Each is two containers, but one level of nesting.
    variant_depth: usize,
    /// The depth at which the current buffer has started.
    buffer_depth: Option<usize>,
    /// The size of the value that contains the next one. If the next one is larger, it is behind a pointer.
    outer_size: usize,
    /// Whether the source is in front of an element that has not been read.
    has_unread_element: bool,
    /// Whether the last string was the key of a `RawValue`.
    follows_raw_key: bool,
    /// Whether a `RawValue` is being read, which does not parse its content recursively.
    is_in_raw_value: bool,
}

impl<'s, 'de> ErasedDeserializer<'s, 'de> {
    pub(crate) fn new(source: &'s mut dyn Source<'de>, message_len: usize) -> Self {
        let budget = MemoryBudget::for_message_len(message_len);
        Self {
            source,
            budget,
            depth: 0,
            variant_depth: 0,
            buffer_depth: None,
            outer_size: 0,
            has_unread_element: false,
            follows_raw_key: false,
            is_in_raw_value: false,
        }
    }

    /// Reads the first token of a value that takes `size` bytes of memory.
    fn read(&mut self, hint: &Hint, size: usize) -> Result<Token<'de>> {
        self.buffer_depth = hint.is_buffer().then(|| self.buffer_depth.unwrap_or(self.depth).min(self.depth));

        let levels = self.buffer_depth.map(|start| self.depth - start);
        levels.map_or(Ok(()), backtracking::enter_buffer)?;
        self.start_value(size, levels.unwrap_or(0) / LEVELS_PER_COPY)?;

        // The token is not moved, because a copy of bytes that were just written stalls the processor.
        let mut token = self.source.read(hint);
        self.depth += usize::from(matches!(token, Ok(Token::Wrapper | Token::List | Token::Map)));
        if self.depth > NESTING_DEPTH_MAX + self.variant_depth {
            token = Err(CodecError::too_deep());
        }
        token
    }

    #[inline]
    fn start_value(&mut self, size: usize, copies: usize) -> Result<()> {
        self.budget.consume(size.saturating_sub(self.outer_size) + copies * size)?;
        self.has_unread_element = false;
        self.outer_size = size;
        Ok(())
    }

    /// Returns the result of a shortcut of the source, for a value that takes `size` bytes of memory.
    #[inline]
    fn try_read<T>(
        &mut self,
        size: usize,
        shortcut: impl FnOnce(&mut dyn Source<'de>) -> Option<T>,
    ) -> Option<T> {
        // A value behind a pointer has to be counted.
        let value = if size <= self.outer_size { shortcut(self.source)? } else { return None };
        self.has_unread_element = false;
        self.buffer_depth = None;
        Some(value)
    }

    #[inline]
    fn try_read_str(&mut self, size: usize) -> Option<&'de str> {
        self.try_read(size, |source| source.try_read_str())
    }

    /// Returns a string that a visitor may get. Each string passes here, because the type behind a buffer is not known.
    #[inline]
    fn check_string(&mut self, string: &'de str) -> Result<&'de str> {
        if self.follows_raw_key || string == RAW_KEY {
            self.check_raw_entry(string)?;
        }
        Ok(string)
    }

    #[cold]
    fn check_raw_entry(&mut self, string: &str) -> Result<()> {
        let is_value = std::mem::replace(&mut self.follows_raw_key, string == RAW_KEY);
        if is_value && !self.is_in_raw_value { reject_nested_raw_key(string) } else { Ok(()) }
    }

    /// Like `check_string`, for a visitor that copies the string. In the named codec, each byte of a message can refer to a name.
    #[inline]
    fn count_string(&mut self, string: &'de str) -> Result<&'de str> {
        if self.buffer_depth.is_none() {
            self.budget.consume(string.len().min(NAME_BYTES_MAX))?;
        }
        self.check_string(string)
    }

    /// The shortcut for a string that is copied. After `None`, `read` reads the value, and reports a limit.
    fn try_read_string(&mut self, size: usize) -> Option<&'de str> {
        if self.follows_raw_key || !self.budget.has(NAME_BYTES_MAX) {
            return None;
        }
        self.try_read_str(size).and_then(|string| self.count_string(string).ok())
    }

    fn try_read_f64(&mut self, size: usize) -> Option<f64> {
        self.try_read(size, |source| source.try_read_f64())
    }

    fn try_read_bool(&mut self, size: usize) -> Option<bool> {
        self.try_read(size, |source| source.try_read_bool())
    }

    /// Reads the start of an `Option`, and returns whether it has a value.
    fn open_option(&mut self, size: usize) -> Result<bool> {
        match self.try_read(size, |source| source.try_read_none()) {
            Some(()) => Ok(false),
            None => Ok(matches!(self.read(&Hint::Option, size)?, Token::Wrapper)),
        }
    }

    #[inline]
    fn read_integer(&mut self, hint: &Hint) -> Result<Token<'de>> {
        match self.try_read(0, |source| source.try_read_u64()) {
            Some(number) => Ok(Token::Unsigned(number.into())),
            None => self.read(hint, 0),
        }
    }

    /// Opens the container that `hint` requests.
    fn open(&mut self, hint: &Hint, size: usize, expected: &dyn Expected) -> Result<Container<'_, 's, 'de>> {
        match (hint, self.read(hint, size)?) {
            (Hint::List, Token::List) | (Hint::Map, Token::Map) => Ok(self.container(true)),
            (Hint::Tuple(..), Token::List)
            | (Hint::Struct(..) | Hint::Enum(..), Token::Map)
            | (Hint::Newtype(_), Token::Wrapper) => Ok(self.container(false)),
            (_, token) => Err(token.unexpected(expected)),
        }
    }

    fn container(&mut self, has_own_memory: bool) -> Container<'_, 's, 'de> {
        Container { depth: self.depth, has_own_memory, deserializer: self }
    }

    #[inline]
    fn read_identifier(&mut self) -> Result<Identifier<'de>> {
        match self.try_read_str(0) {
            Some(name) => Ok(Identifier::Name(self.check_string(name)?)),
            None => self.read_identifier_token(),
        }
    }

    #[cold]
    fn read_identifier_token(&mut self) -> Result<Identifier<'de>> {
        match self.read(&Hint::Identifier, 0)? {
            Token::String(name) => Ok(Identifier::Name(self.check_string(name)?)),
            Token::Unsigned(index) if self.source.has_indices() => Ok(Identifier::Index(index as u64)),
            token => Err(token.unexpected(&"the name of a field or variant")),
        }
    }

    fn read_any<V: Visitor<'de>>(&mut self, hint: &Hint, visitor: V) -> Result<V::Value> {
        let token = self.read(hint, size_of::<V::Value>())?;
        self.visit(token, visitor)
    }

    fn read_list<V: Visitor<'de>>(&mut self, hint: &Hint, visitor: V) -> Result<V::Value> {
        let mut container = self.open(hint, size_of::<V::Value>(), &visitor)?;
        let result = visitor.visit_seq(&mut container);
        container.finish(result)
    }

    fn read_map<V: Visitor<'de>>(&mut self, hint: &Hint, visitor: V) -> Result<V::Value> {
        let mut container = self.open(hint, size_of::<V::Value>(), &visitor)?;
        let result = visitor.visit_map(&mut container);
        container.finish(result)
    }

    /// Passes any token to a visitor. Structs and enums do not use this, because it compiles all methods of the visitor.
    fn visit<V: Visitor<'de>>(&mut self, token: Token<'de>, visitor: V) -> Result<V::Value> {
        let mut container = self.container(true);
        let result = match token {
            Token::Unit => return visitor.visit_unit(),
            Token::Bool(value) => return visitor.visit_bool(value),
            Token::Unsigned(value) if value > u64::MAX.into() => return visitor.visit_u128(value),
            Token::Unsigned(value) => return visitor.visit_u64(value as u64),
            Token::Negative(value) if value < i64::MIN.into() => return visitor.visit_i128(value),
            Token::Negative(value) => return visitor.visit_i64(value as i64),
            Token::Float(value) => return visitor.visit_f64(value),
            Token::String(value) => {
                return visitor.visit_borrowed_str(container.deserializer.count_string(value)?);
            }
            Token::Bytes(value) => return visitor.visit_borrowed_bytes(value),
            Token::Wrapper => visitor.visit_some(&mut *container.deserializer),
            Token::List => visitor.visit_seq(&mut container),
            Token::Map => visitor.visit_map(&mut container),
        };
        container.finish(result)
    }
}

/// Selects a field or variant.
#[derive(Clone, Copy)]
enum Identifier<'de> {
    Name(&'de str),
    Index(u64),
}

/// The only part of reading an identifier that is compiled for each struct and enum.
#[inline]
fn visit_identifier<'de, V: Visitor<'de>>(read: Result<Identifier<'de>>, visitor: V) -> Result<V::Value> {
    match read {
        Ok(Identifier::Name(name)) => visitor.visit_borrowed_str(name),
        Ok(Identifier::Index(index)) => visitor.visit_u64(index),
        Err(error) => Err(error),
    }
}

impl NumberSource for ErasedDeserializer<'_, '_> {
    fn take_numbers(&mut self, number_type: NumberType) -> Result<Option<&[u8]>> {
        if self.depth >= NESTING_DEPTH_MAX + self.variant_depth {
            return Ok(None);
        }
        let Some(bytes) = self.source.read_numbers(number_type)? else { return Ok(None) };

        self.has_unread_element = false;
        self.budget.consume(size_of::<Vec<u8>>().saturating_sub(self.outer_size) + bytes.len())?;
        Ok(Some(bytes))
    }
}

macro_rules! deserialize_any {
    ($($method:ident $hint:expr;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            self.read_any(&$hint, visitor)
        }
    )*};
}

/// Calls the visitor's method for the requested type if possible, as bincode does: a visitor may have no other.
macro_rules! deserialize_integer {
    ($($method:ident $visit:ident $sign:ident $bits:literal;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            let token = self.read_integer(&Hint::Scalar(Scalar::$sign { bits: $bits }))?;
            match token.to_integer() {
                Some(number) => visitor.$visit(number),
                None => self.visit(token, visitor),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut ErasedDeserializer<'_, 'de> {
    type Error = CodecError;

    deserialize_any! {
        deserialize_unit Hint::Scalar(Scalar::Unit);
        deserialize_char Hint::Scalar(Scalar::Char);
        deserialize_bytes Hint::Scalar(Scalar::Bytes);
    }

    deserialize_integer! {
        deserialize_u8 visit_u8 Unsigned 8;
        deserialize_u16 visit_u16 Unsigned 16;
        deserialize_u32 visit_u32 Unsigned 32;
        deserialize_u64 visit_u64 Unsigned 64;
        deserialize_u128 visit_u128 Unsigned 128;
        deserialize_i8 visit_i8 Signed 8;
        deserialize_i16 visit_i16 Signed 16;
        deserialize_i32 visit_i32 Signed 32;
        deserialize_i64 visit_i64 Signed 64;
        deserialize_i128 visit_i128 Signed 128;
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.read_any(&Hint::Any(AnyVisitor::from_name(std::any::type_name::<V>())), visitor)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.try_read_string(size_of::<V::Value>()) {
            Some(string) => visitor.visit_borrowed_str(string),
            None => self.read_any(&Hint::Scalar(Scalar::String), visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_str(visitor)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.read(&Hint::Scalar(Scalar::Bytes), size_of::<V::Value>())? {
            Token::Bytes(bytes) => shared_bytes::visit_bytes(visitor, bytes),
            token => self.visit(token, visitor),
        }
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.try_read_f64(size_of::<V::Value>()) {
            Some(number) => visitor.visit_f64(number),
            None => self.read_any(&Hint::Scalar(Scalar::F64), visitor),
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.try_read_bool(size_of::<V::Value>()) {
            Some(value) => visitor.visit_bool(value),
            None => self.read_any(&Hint::Scalar(Scalar::Bool), visitor),
        }
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.read(&Hint::Scalar(Scalar::F32), 0)? {
            Token::Float(number) => visitor.visit_f32(number as f32),
            token => self.visit(token, visitor),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.read(&Hint::Ignored, 0)?;
        visitor.visit_unit()
    }

    #[inline]
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visit_identifier(self.read_identifier(), visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if !self.open_option(size_of::<V::Value>())? {
            return visitor.visit_none();
        }
        let mut container = self.container(false);
        let result = visitor.visit_some(&mut *container.deserializer);
        container.finish(result)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value> {
        // This type requests a newtype, but writes and reads a struct.
        if name == RAW_KEY {
            let Some(json) = self.source.read_raw_json()? else {
                self.is_in_raw_value = true;
                let result = self.read_map(&Hint::Map, visitor);
                self.is_in_raw_value = false;
                return result;
            };

            self.start_value(size_of::<V::Value>(), 0)?;
            return visitor.visit_map(MapDeserializer::new([(name, json)].into_iter()));
        }
        let mut container =
            self.open(&Hint::Newtype(TypeKey::new::<V>(name)), size_of::<V::Value>(), &visitor)?;
        let result = visitor.visit_newtype_struct(&mut *container.deserializer);
        container.finish(result)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match bulk::read_list::<V>(self)? {
            Some(list) => Ok(list),
            None => self.read_list(&Hint::List, visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value> {
        self.read_list(&Hint::Tuple(None, len), visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value> {
        self.read_list(&Hint::Tuple(Some(TypeKey::new::<V>(name)), len), visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.read_map(&Hint::Map, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: Names,
        visitor: V,
    ) -> Result<V::Value> {
        let hint = Hint::Struct(TypeKey::new::<V>(name), fields);
        let mut fields = Fields(self.open(&hint, size_of::<V::Value>(), &visitor)?);
        let result = visitor.visit_map(&mut fields);
        fields.0.finish(result)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: Names,
        visitor: V,
    ) -> Result<V::Value> {
        let hint = Hint::Enum(TypeKey::new::<V>(name), variants);
        let mut container = self.open(&hint, size_of::<V::Value>(), &visitor)?;
        let result = visitor.visit_enum(&mut container);
        container.finish(result)
    }

    fn is_human_readable(&self) -> bool {
        self.source.is_human_readable()
    }
}

//! A deserializer that reads tokens from a [`Source`], within the limits of a [`MemoryBudget`].

use std::any::TypeId;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, Expected, MapAccess, SeqAccess, Unexpected,
    VariantAccess, Visitor,
};

use super::{AnyVisitor, Scalar};
use crate::codec::{CodecError, NESTING_DEPTH_MAX, budget::MemoryBudget};

type Result<T> = std::result::Result<T, CodecError>;
type Names = &'static [&'static str];

/// The number of nesting levels in a buffer for which one copy of a value counts towards the memory limit. For a recursive type,
/// serde copies the value at each level. Other types have no such copies, so counting every level would reject ordinary messages.
const LEVELS_PER_COPY: usize = 8;

/// Provides the content of a value.
pub(crate) trait Source<'de> {
    /// Reads a scalar or the start of a container. A variant contains its name and its content.
    fn read(&mut self, hint: &Hint) -> Result<Token<'de>>;

    /// Moves to the next element or entry of the innermost container. Returns false at its end.
    fn advance(&mut self) -> Result<bool>;

    /// Leaves the innermost container.
    fn close(&mut self) -> Result<()>;

    fn is_human_readable(&self) -> bool;
}

/// Identifies a struct or an enum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeKey {
    /// The name for serde. Empty for the content of a variant.
    pub(crate) name: &'static str,
    /// Distinguishes types with the same name.
    visitor: TypeId,
}

impl TypeKey {
    fn new<V>(name: &'static str) -> Self {
        Self { name, visitor: typeid::of::<V>() }
    }
}

/// The kind of value that a `Deserialize` requests. The names of fields and variants include their aliases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Hint {
    Any(AnyVisitor),
    Ignored,
    /// The name of a field or variant.
    Identifier,
    /// The content of a unit variant.
    NoContent,
    Scalar(Scalar),
    Option,
    List,
    Map,
    Tuple(Option<TypeKey>, usize),
    Newtype(TypeKey),
    Struct(TypeKey, Names),
    Enum(TypeKey, Names),
}

impl Hint {
    pub(crate) fn type_key(&self) -> Option<TypeKey> {
        match *self {
            Hint::Tuple(key, _) => key,
            Hint::Newtype(key) | Hint::Struct(key, _) | Hint::Enum(key, _) => Some(key),
            _ => None,
        }
    }
}

/// A scalar, or the start of a container.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Token<'de> {
    Unit,
    Bool(bool),
    Unsigned(u128),
    Negative(i128),
    Float(f64),
    String(&'de str),
    Bytes(&'de [u8]),
    /// A container of one value: `Some`, or a newtype.
    Wrapper,
    List,
    Map,
}

impl Token<'_> {
    fn to_integer<T: TryFrom<u128> + TryFrom<i128>>(self) -> Option<T> {
        match self {
            Token::Unsigned(number) => number.try_into().ok(),
            Token::Negative(number) => number.try_into().ok(),
            _ => None,
        }
    }

    fn unexpected(self, expected: &dyn Expected) -> CodecError {
        let found = match self {
            Token::Unit => Unexpected::Other("null"),
            Token::Bool(value) => Unexpected::Bool(value),
            Token::Unsigned(_) | Token::Negative(_) => Unexpected::Other("integer"),
            Token::Float(value) => Unexpected::Float(value),
            Token::String(value) => Unexpected::Str(value),
            Token::Bytes(value) => Unexpected::Bytes(value),
            Token::Wrapper => Unexpected::Option,
            Token::List => Unexpected::Seq,
            Token::Map => Unexpected::Map,
        };
        CodecError::invalid_type(found, expected)
    }
}

/// Deserializes a value from a [`Source`]. Counts memory and nesting as the [decoder of bincode](crate::codec::decoder) does.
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
        }
    }

    /// Reads the first token of a value that takes `size` bytes of memory.
    fn read(&mut self, hint: &Hint, size: usize) -> Result<Token<'de>> {
        self.has_unread_element = false;
        self.buffer_depth = matches!(hint, Hint::Any(AnyVisitor::Buffer))
            .then(|| self.buffer_depth.unwrap_or(self.depth).min(self.depth));
        let copies = self.buffer_depth.map_or(0, |start| (self.depth - start) / LEVELS_PER_COPY);
        let token = self.source.read(hint)?;
        self.depth += usize::from(matches!(token, Token::Wrapper | Token::List | Token::Map));
        if self.depth > NESTING_DEPTH_MAX + self.variant_depth {
            return Err(CodecError::too_deep());
        }
        self.budget.consume(size.saturating_sub(self.outer_size) + copies * size)?;
        self.outer_size = size;
        Ok(token)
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

    fn read_identifier(&mut self) -> Result<&'de str> {
        match self.read(&Hint::Identifier, 0)? {
            Token::String(name) => Ok(name),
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
            Token::String(value) => return visitor.visit_borrowed_str(value),
            Token::Bytes(value) => return visitor.visit_borrowed_bytes(value),
            Token::Wrapper => visitor.visit_some(&mut *container.deserializer),
            Token::List => visitor.visit_seq(&mut container),
            Token::Map => visitor.visit_map(&mut container),
        };
        container.finish(result)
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
            let token = self.read(&Hint::Scalar(Scalar::$sign { bits: $bits }), 0)?;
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
        deserialize_bool Hint::Scalar(Scalar::Bool);
        deserialize_f64 Hint::Scalar(Scalar::F64);
        deserialize_char Hint::Scalar(Scalar::Char);
        deserialize_str Hint::Scalar(Scalar::String);
        deserialize_string Hint::Scalar(Scalar::String);
        deserialize_bytes Hint::Scalar(Scalar::Bytes);
        deserialize_byte_buf Hint::Scalar(Scalar::Bytes);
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

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_borrowed_str(self.read_identifier()?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let Token::Wrapper = self.read(&Hint::Option, size_of::<V::Value>())? else {
            return visitor.visit_none();
        };
        let mut container = self.container(false);
        let result = visitor.visit_some(&mut *container.deserializer);
        container.finish(result)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value> {
        // This type requests a newtype, but writes and reads a struct.
        if name == "$serde_json::private::RawValue" {
            return self.deserialize_map(visitor);
        }
        let mut container =
            self.open(&Hint::Newtype(TypeKey::new::<V>(name)), size_of::<V::Value>(), &visitor)?;
        let result = visitor.visit_newtype_struct(&mut *container.deserializer);
        container.finish(result)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.read_list(&Hint::List, visitor)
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
        self.read_map(&Hint::Struct(TypeKey::new::<V>(name), fields), visitor)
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

/// An open container.
struct Container<'d, 's, 'de> {
    deserializer: &'d mut ErasedDeserializer<'s, 'de>,
    depth: usize,
    /// Whether the elements are stored outside of the value: those of a list or map, but not the fields of a struct.
    has_own_memory: bool,
}

impl Container<'_, '_, '_> {
    /// Moves to the next element, which takes `size` bytes of memory. Returns false at the end.
    fn advance(&mut self, size: usize) -> Result<bool> {
        self.end_element()?;
        let has_element = self.deserializer.source.advance()?;
        if has_element {
            self.start_element(size)?;
        }
        Ok(has_element)
    }

    #[inline]
    fn start_element(&mut self, size: usize) -> Result<()> {
        self.end_element()?;
        (self.deserializer.outer_size, self.deserializer.has_unread_element) = (size, true);
        self.deserializer.budget.consume(if self.has_own_memory { size } else { 0 })
    }

    /// Makes sure that the source is behind the last element. A `Deserialize` can ignore its input or an error, and the rest
    /// of its value would then be read as the next one.
    #[inline]
    fn end_element(&mut self) -> Result<()> {
        if self.deserializer.depth != self.depth {
            return Err(CodecError::partly_read());
        }
        if self.deserializer.has_unread_element {
            self.deserializer.read(&Hint::Ignored, 0)?;
        }
        Ok(())
    }

    fn close(&mut self) -> Result<()> {
        self.end_element()?;
        self.deserializer.source.close()?;
        self.deserializer.depth -= 1;
        Ok(())
    }

    /// Closes the container unless `result` is an error, so that the source stays at the position of an error.
    fn finish<T>(&mut self, result: Result<T>) -> Result<T> {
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

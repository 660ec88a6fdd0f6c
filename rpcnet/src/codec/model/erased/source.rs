//! The interface between the erased deserializer and a format.

use std::any::TypeId;

use serde::de::{Error as _, Expected, Unexpected};

use super::{AnyVisitor, Scalar};
use crate::codec::{CodecError, model::bulk::NumberType};

type Result<T> = std::result::Result<T, CodecError>;
pub(super) type Names = &'static [&'static str];

/// Provides the content of a value.
pub(crate) trait Source<'de> {
    /// Reads a scalar or the start of a container. A variant contains its name and its content.
    fn read(&mut self, hint: &Hint) -> Result<Token<'de>>;

    // Shortcuts for the most frequent values, whose results fit into registers. After `None`, `read` reads the value.

    fn try_read_str(&mut self) -> Option<&'de str> {
        None
    }

    fn try_read_u64(&mut self) -> Option<u64> {
        None
    }

    fn try_read_f64(&mut self) -> Option<f64> {
        None
    }

    fn try_read_bool(&mut self) -> Option<bool> {
        None
    }

    fn try_read_none(&mut self) -> Option<()> {
        None
    }

    /// Moves to the next entry of the innermost container and reads its key, if the codec has that in a table of names. After
    /// `None`, the source is unchanged.
    fn try_next_name(&mut self) -> Option<&'de str> {
        None
    }

    /// Moves back in front of the key that `try_next_name` has just returned.
    fn unread_name(&mut self) {}

    /// Reads a whole list of numbers, if it is next and the codec has it in one piece.
    fn read_numbers(&mut self, _: NumberType) -> Result<Option<&'de [u8]>> {
        Ok(None)
    }

    /// Reads the JSON of the next value for a `RawValue`, unless it has the form that a `RawValue` writes.
    fn read_raw_json(&mut self) -> Result<Option<&'de str>> {
        Ok(None)
    }

    /// Returns whether a number can select a variant by its index. No error lists the variants of an enum with `other`.
    fn has_indices(&self) -> bool {
        false
    }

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
    pub(super) fn new<V>(name: &'static str) -> Self {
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
    #[inline]
    pub(crate) fn is_buffer(&self) -> bool {
        matches!(self, Hint::Any(AnyVisitor::Buffer))
    }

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
    pub(in crate::codec) fn to_integer<T: TryFrom<u128> + TryFrom<i128>>(self) -> Option<T> {
        match self {
            Token::Unsigned(number) => number.try_into().ok(),
            Token::Negative(number) => number.try_into().ok(),
            _ => None,
        }
    }

    pub(super) fn unexpected(self, expected: &dyn Expected) -> CodecError {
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

//! The types in a schema.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{ServiceSchema, is_default};
use crate::codec::erased::Scalar;

/// The form that a type has in JSON. A `Uuid`, for example, is [`Text`](Type::Text).
// No variant has the name of a common type. Otherwise the compiler would write `std::string::String` in the errors of all users.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Type {
    /// A type whose structure is unknown. Usually it depends on the value, as with `untagged`, `tag`, `flatten` and
    /// `serde_json::Value`.
    Any,
    /// `()` or a unit struct.
    Unit,
    /// `bool`.
    Bool,
    /// An unsigned integer with this number of bits.
    Unsigned(u32),
    /// A signed integer with this number of bits.
    Signed(u32),
    /// A float with this number of bits.
    Float(u32),
    /// `char`.
    Char,
    /// A string.
    #[serde(rename = "string")]
    Text,
    /// `Bytes` or a similar type. A `Vec<u8>` is a [`List`](Type::List).
    #[serde(rename = "bytes")]
    Binary,
    /// An `Option`.
    #[serde(rename = "option")]
    Optional(Box<Type>),
    /// A list or a set.
    List(Box<Type>),
    /// A tuple or an array.
    Tuple(Vec<Type>),
    /// A map with these keys and values.
    Map(Box<Type>, Box<Type>),
    /// An entry of [`ServiceSchema::types`].
    Named(String),
}

impl Type {
    pub(super) fn of_scalar(scalar: Scalar) -> Self {
        match scalar {
            Scalar::Unit => Type::Unit,
            Scalar::Bool => Type::Bool,
            Scalar::Unsigned { bits } => Type::Unsigned(bits),
            Scalar::Signed { bits } => Type::Signed(bits),
            Scalar::F32 => Type::Float(32),
            Scalar::F64 => Type::Float(64),
            Scalar::Char => Type::Char,
            Scalar::String => Type::Text,
            Scalar::Bytes => Type::Binary,
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Type::Any => f.write_str("any"),
            Type::Unit => f.write_str("()"),
            Type::Bool => f.write_str("bool"),
            Type::Unsigned(bits) => write!(f, "u{bits}"),
            Type::Signed(bits) => write!(f, "i{bits}"),
            Type::Float(bits) => write!(f, "f{bits}"),
            Type::Char => f.write_str("char"),
            Type::Text => f.write_str("String"),
            Type::Binary => f.write_str("Bytes"),
            Type::Optional(content) => write!(f, "Option<{content}>"),
            Type::List(element) => write!(f, "Vec<{element}>"),
            Type::Tuple(elements) => {
                write!(f, "({})", elements.iter().map(Type::to_string).collect::<Vec<_>>().join(", "))
            }
            Type::Map(key, value) => write!(f, "Map<{key}, {value}>"),
            Type::Named(name) => f.write_str(name),
        }
    }
}

/// The definition of a struct or enum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Definition {
    /// A newtype or a tuple struct. It is written like this type.
    Newtype(Type),
    /// A struct, or the content of a struct variant.
    Struct {
        /// The fields in order.
        fields: Vec<Field>,
        /// Whether an unknown field is an error: `#[serde(deny_unknown_fields)]`.
        #[serde(default, skip_serializing_if = "is_default")]
        rejects_unknown: bool,
    },
    /// An enum.
    Enum {
        /// The variants in order.
        variants: Vec<Variant>,
        /// Whether an unknown variant without content is accepted: `#[serde(other)]`.
        #[serde(default, skip_serializing_if = "is_default")]
        accepts_unknown: bool,
    },
}

/// A field of a struct, or an argument of a method.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Field {
    /// The name that a sender writes.
    pub name: String,
    /// Further names that a receiver accepts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub aliases: Vec<String>,
    /// The type of the value.
    #[serde(rename = "type")]
    pub value: Type,
    /// Whether a receiver requires the field.
    #[serde(default, skip_serializing_if = "is_default")]
    pub presence: Presence,
    /// Whether a sender is known to leave the field out for some values: `#[serde(skip_serializing_if)]`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub may_be_omitted: bool,
    /// Only an inferred field has one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) role: Option<Role>,
}

impl Field {
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.name == name || self.aliases.iter().any(|alias| alias == name)
    }
}

/// The role of a field that its object does not require, although a part of the object does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Role {
    /// A flattened `Option` with these fields requires it.
    RequiredWith(Vec<String>),
    /// Without it, a later variant of an `untagged` enum accepts the object.
    SelectsVariant,
}

/// Whether a receiver requires a field.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Presence {
    /// A missing field is an error.
    #[default]
    Required,
    /// The field is an `Option` or has a default.
    Optional,
    /// The field could not be tested, because an earlier field accepts none of the sample values. [`check`](super::check) assumes that
    /// it is required.
    Unknown,
}

/// A variant of an enum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Variant {
    /// The name that a sender writes.
    pub name: String,
    /// Further names that a receiver accepts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub aliases: Vec<String>,
    /// The type of the content, or `None` for a unit variant.
    #[serde(default, skip_serializing_if = "is_default")]
    pub content: Option<Type>,
    /// Whether only the content identifies the variant. A trace finds no such variants.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_untagged: bool,
}

impl Variant {
    pub(super) fn new(name: &str, content: Option<Type>) -> Self {
        Self { name: name.to_owned(), aliases: Vec::new(), content, is_untagged: false }
    }
}

impl ServiceSchema {
    /// Returns a type without the newtypes around it. Returns [`Type::Any`] if a definition is missing or contains only itself.
    pub fn resolve<'s>(&'s self, mut value: &'s Type) -> &'s Type {
        for _ in 0..=self.types.len() {
            let Type::Named(name) = value else { return value };
            match self.types.get(name) {
                Some(Definition::Newtype(content)) => value = content,
                Some(_) => return value,
                None => break,
            }
        }
        &Type::Any
    }
}

//! The types of a service in plain JSON, the form under `/api` of the HTTP port. For the OpenAPI document and for generated
//! clients.
//!
//! Each representation of an enum becomes a [`Union`](Form::Union) of named objects, so that readers need no rules of serde.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::descriptor::{CallKind, Idempotency};

/// The methods and types of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlainService {
    /// The trait's doc comment.
    pub docs: String,
    /// The methods by name, including those that take a stream.
    pub methods: BTreeMap<String, PlainMethod>,
    /// The definitions for [`Shape::Named`]. The names do not depend on the order of the methods. They can contain any text.
    pub types: BTreeMap<String, NamedType>,
}

/// The signature of a method.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlainMethod {
    /// The method's doc comment.
    pub docs: String,
    /// The directions in which the method streams.
    pub kind: CallKind,
    /// Whether a call can be retried.
    pub idempotency: Idempotency,
    /// The method's `#[rpc(timeout)]` in milliseconds.
    pub timeout_ms: Option<u64>,
    /// The arguments in order, without the request id and the stream.
    pub arguments: Vec<Member>,
    /// The type of `Ok`, or of the items if the method returns a stream.
    pub result: Shape,
    /// The type of `Err`, or `None` for [`AppError`](crate::AppError).
    pub error: Option<Shape>,
}

/// The type of a value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shape {
    /// Any JSON value.
    Any,
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool,
    /// An unsigned integer with this number of bits.
    Unsigned(u32),
    /// A signed integer with this number of bits.
    Signed(u32),
    /// A float with this number of bits. The strings `NaN`, `Infinity` and `-Infinity` stand for the other values.
    Float(u32),
    /// A string of one character.
    Char,
    /// A string, with its format in JSON Schema: `uuid`, `date-time`.
    Text(Option<String>),
    /// Exactly this string: the tag of a variant, or a variant without content.
    Literal(String),
    /// A string with base64.
    Binary,
    /// This type or `null`. The content is never `Nullable`, `Null` or `Any`.
    Nullable(Box<Shape>),
    /// An array.
    List(Box<Shape>),
    /// An array of fixed length.
    Tuple(Vec<Shape>),
    /// An object with these keys and values. A key that is not a string is written as its JSON text: `"7"`, `"[1,2]"`.
    Map(Box<Shape>, Box<Shape>),
    /// An entry of [`PlainService::types`].
    Named(String),
}

/// A type with a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedType {
    /// The type's doc comment.
    pub docs: String,
    /// The structure of the type.
    pub form: Form,
}

/// The structure of a named type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Form {
    /// Another name for a type: a newtype or a tuple struct.
    Alias(Shape),
    /// A struct, or one variant of an enum. The variant `Circle(f64)` without `tag` has the one member `Circle`.
    Object {
        /// The members in order.
        members: Vec<Member>,
        /// The values of all further members: a flattened map. With `None`, callers must send no further members.
        rest: Option<Shape>,
    },
    /// One of these strings: an enum whose variants have no content.
    Strings(Vec<String>),
    /// The first of these types that matches: any other enum.
    Union {
        /// The variants in order. A variant that is an object is a [`Shape::Named`], such as `Figure.Circle`.
        variants: Vec<Shape>,
        /// The member that is another [`Shape::Literal`] in each variant: `#[serde(tag)]`.
        tag: Option<String>,
    },
}

/// A member of an object, or an argument of a method.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The name in JSON.
    pub name: String,
    /// The field's doc comment.
    pub docs: String,
    /// The type of the value.
    pub shape: Shape,
    /// Whether a caller must send the member.
    pub is_required: bool,
    /// Whether a server can leave the member out of a response: `#[serde(skip_serializing_if)]`.
    pub may_be_omitted: bool,
}

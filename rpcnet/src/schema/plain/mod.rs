//! The types of a service in plain JSON, the form under `/api` of the HTTP port. For the OpenAPI document and for generated
//! clients.
//!
//! Schema files contain these types if a trait has the option `schemars`, so their serialized form must stay readable.
//!
//! Each representation of an enum becomes a [`Union`](Form::Union) of named objects, so that readers need no rules of serde.

#[cfg(feature = "schemars")]
mod described;
mod draft;
mod names;
mod stored;
mod traced;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[cfg(feature = "schemars")]
pub(super) use self::described::describe;
pub(super) use self::{
    stored::StoredModel,
    traced::{Formats, Place},
};
use super::{MethodSchema, ServiceSchema, is_default};
use crate::descriptor::{CallKind, Idempotency};

impl ServiceSchema {
    /// Returns the methods and types of the service in plain JSON.
    #[doc(hidden)]
    pub fn plain(&self) -> PlainService {
        let described = self.plain.as_ref().and_then(|model| model.to_draft(self));
        described.unwrap_or_else(|| traced::convert(self)).finish()
    }

    /// Like [`plain`](Self::plain), with an [inferred](Shape::is_inferred) string for each unknown type that writes only strings, as a decimal does.
    #[doc(hidden)]
    pub fn plain_with_inferred_strings(&self) -> PlainService {
        let mut plain = self.plain();
        let mut detailed = self.inferred().unwrap_or_default().apply(self).plain();

        for (method, other) in plain.methods.values_mut().zip(detailed.methods.values_mut()) {
            method.shapes_mut().zip(other.shapes_mut()).for_each(Shape::adopt_strings);
        }
        for (name, named) in &mut plain.types {
            let others = detailed.types.get_mut(name).into_iter().flat_map(|other| other.form.shapes_mut());
            named.form.shapes_mut().into_iter().zip(others).for_each(Shape::adopt_strings);
        }
        plain
    }
}

/// The methods and types of a service.
///
/// [`ServiceSchema::plain`] returns a well-formed model for any schema:
///
/// - Each [`Shape::Named`] has a definition, and a method uses each definition.
/// - Each cycle of types passes through an array or an object.
/// - Integers have 8, 16, 32, 64 or 128 bits, and floats have 32 or 64.
/// - The members of an object differ in their names. An enum has at least one variant.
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
    /// See [`MethodSchema::durable`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub durable: bool,
    /// The method's `#[rpc(timeout)]` in milliseconds.
    pub timeout_ms: Option<u64>,
    /// See [`MethodSchema::resume`].
    pub resume: Option<String>,
    /// See [`MethodSchema::cursor`].
    pub cursor: Option<String>,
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
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NamedType {
    /// The type's doc comment. It ends with a list of the comments of those variants that are not objects.
    #[serde(default, skip_serializing_if = "is_default")]
    pub docs: String,
    /// The structure of the type.
    pub form: Form,
}

/// The structure of a named type.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Form {
    /// Another name for a type: a newtype or a tuple struct.
    Alias(Shape),
    /// A struct, or one variant of an enum. The variant `Circle(f64)` without `tag` has the one member `Circle`.
    Object {
        /// The members in order.
        members: Vec<Member>,
        /// The values of all further members: a flattened map. With `None`, callers must send no further members.
        #[serde(default, skip_serializing_if = "is_default")]
        rest: Option<Shape>,
    },
    /// One of these strings: an enum whose variants have no content.
    Strings(Vec<String>),
    /// The first of these types that matches: any other enum.
    Union {
        /// The variants in order. A variant that is an object is a [`Shape::Named`], such as `Figure.Circle`.
        variants: Vec<Shape>,
        /// The member that is another [`Shape::Literal`] in each variant: `#[serde(tag)]`.
        #[serde(default, skip_serializing_if = "is_default")]
        tag: Option<String>,
    },
}

/// A member of an object, or an argument of a method.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Member {
    /// The name in JSON.
    pub name: String,
    /// The field's doc comment.
    #[serde(default, skip_serializing_if = "is_default")]
    pub docs: String,
    /// The type of the value.
    pub shape: Shape,
    /// Whether a caller must send the member.
    pub is_required: bool,
    /// Whether a server can leave the member out of a response: `#[serde(skip_serializing_if)]`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub may_be_omitted: bool,
}

impl PlainService {
    /// Returns the outermost shapes of all methods and types.
    fn shapes_mut(&mut self) -> impl Iterator<Item = &mut Shape> {
        let in_methods = self.methods.values_mut().flat_map(PlainMethod::shapes_mut);
        in_methods.chain(self.types.values_mut().flat_map(|named| named.form.shapes_mut()))
    }
}

impl PlainMethod {
    fn new(method: &MethodSchema, arguments: Vec<Member>, result: Shape, error: Option<Shape>) -> Self {
        let MethodSchema { docs, kind, idempotency, durable, timeout_ms, resume, cursor, .. } =
            method.clone();
        Self { docs, kind, idempotency, durable, timeout_ms, resume, cursor, arguments, result, error }
    }

    fn shapes_mut(&mut self) -> impl Iterator<Item = &mut Shape> {
        let arguments = self.arguments.iter_mut().map(|argument| &mut argument.shape);
        arguments.chain([&mut self.result]).chain(&mut self.error)
    }
}

impl Form {
    fn shapes_mut(&mut self) -> Vec<&mut Shape> {
        match self {
            Form::Alias(shape) => vec![shape],
            Form::Object { members, rest } => {
                members.iter_mut().map(|member| &mut member.shape).chain(rest).collect()
            }
            Form::Strings(_) => Vec::new(),
            Form::Union { variants, .. } => variants.iter_mut().collect(),
        }
    }
}

impl Shape {
    const INFERRED: &str = "inferred";

    /// Returns whether this type has written a string for each sample value. It can accept other values too.
    pub fn is_inferred(&self) -> bool {
        matches!(self, Shape::Text(Some(format)) if format == Self::INFERRED)
    }

    fn adopt_strings((shape, detailed): (&mut Shape, &mut Shape)) {
        if *shape == Shape::Any && matches!(detailed.without_null(), Shape::Text(_)) {
            let text = Shape::Text(Some(Self::INFERRED.to_owned()));
            *shape = if matches!(detailed, Shape::Nullable(_)) { Shape::Nullable(text.into()) } else { text };
        }
        shape.children_mut().into_iter().zip(detailed.children_mut()).for_each(Self::adopt_strings);
    }

    fn children_mut(&mut self) -> Vec<&mut Shape> {
        match self {
            Shape::Nullable(content) | Shape::List(content) => vec![content],
            Shape::Tuple(elements) => elements.iter_mut().collect(),
            Shape::Map(key, value) => vec![key, value],
            _ => Vec::new(),
        }
    }

    /// Returns the names in this shape.
    fn references(&mut self) -> Vec<String> {
        match self {
            Shape::Named(name) => vec![name.clone()],
            _ => self.children_mut().into_iter().flat_map(Shape::references).collect(),
        }
    }

    fn rename(&mut self, new_name: &dyn Fn(&str) -> String) {
        match self {
            Shape::Named(name) => *name = new_name(name),
            _ => self.children_mut().into_iter().for_each(|child| child.rename(new_name)),
        }
    }

    fn literal(&self) -> Option<&str> {
        if let Shape::Literal(text) = self { Some(text) } else { None }
    }

    fn without_null(&self) -> &Shape {
        if let Shape::Nullable(content) = self { content } else { self }
    }
}

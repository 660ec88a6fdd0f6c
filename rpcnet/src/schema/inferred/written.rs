//! The structure of a sample, as it appears in JSON.

use std::{any::TypeId, mem::take};

use crate::codec::{
    erased::Scalar,
    reflect::recorded::{self, Recorded},
};

/// A value without its content. `Some` and newtypes are not shown.
#[derive(Clone, Default)]
pub(super) struct Written {
    pub(super) kind: Kind,
    /// The name of the field or variant that contains the value, or else empty.
    pub(super) name: String,
    /// The outermost Rust type. The content of a struct variant has none.
    pub(super) rust_type: Option<TypeId>,
    pub(super) type_name: &'static str,
    /// Whether it is written as a map, as a struct with `flatten` is.
    pub(super) is_map: bool,
    pub(super) children: Vec<Written>,
}

#[derive(Clone, Default, PartialEq)]
pub(super) enum Kind {
    #[default]
    None,
    /// A field that `skip_serializing_if` has left out.
    Skipped,
    Scalar(Scalar),
    /// The value of `#[serde(tag)]`.
    Tag(String),
    UnitVariant(&'static str),
    Variant,
    List,
    Tuple,
    /// Its children are its keys and values.
    Map,
    Object,
}

/// Selects a child of a value.
#[derive(Clone)]
pub(super) enum Step {
    Name(String),
    Index(usize),
}

impl Written {
    pub(super) fn into_child(self, step: &Step) -> Option<Self> {
        let mut children = self.children.into_iter();
        match step {
            Step::Name(name) => children.find(|child| child.name == *name),
            Step::Index(index) => children.nth(*index),
        }
    }

    pub(super) fn fields(&self) -> impl Iterator<Item = &Self> {
        self.children.iter().filter(|child| !child.name.is_empty())
    }

    pub(super) fn has_field(&self, name: &str) -> bool {
        self.fields().any(|field| field.name == name)
    }

    /// Returns the variant that this field selects, if it is a tag.
    pub(super) fn tag(&self, name: &str) -> Option<&String> {
        self.fields().find_map(|field| match &field.kind {
            Kind::Tag(variant) if field.name == name => Some(variant),
            _ => None,
        })
    }
}

impl From<Recorded> for Written {
    fn from(Recorded { kind, field, rust_type, type_name, mut children, .. }: Recorded) -> Self {
        let is_map = matches!(kind, recorded::Kind::Map { .. });
        let (kind, first_name) = match kind {
            recorded::Kind::Option if let Some(content) = children.pop() => {
                let content = Self::from(content);
                let type_name = if content.type_name.is_empty() { type_name } else { content.type_name };
                return Self {
                    name: field.to_owned(),
                    rust_type: rust_type.or(content.rust_type),
                    type_name,
                    ..content
                };
            }
            recorded::Kind::Option => (Kind::None, ""),
            recorded::Kind::Skipped => (Kind::Skipped, ""),
            recorded::Kind::Scalar(scalar) => (Kind::Scalar(scalar), ""),
            recorded::Kind::Variant(_, name) if children.is_empty() => (Kind::UnitVariant(name), ""),
            recorded::Kind::Variant(_, name) => (Kind::Variant, name),
            recorded::Kind::List => (Kind::List, ""),
            recorded::Kind::Tuple => (Kind::Tuple, ""),
            recorded::Kind::Map { has_len: true } => (Kind::Map, ""),
            recorded::Kind::Map { has_len: false } | recorded::Kind::Struct => (Kind::Object, ""),
        };

        let mut value =
            Self { kind, name: field.to_owned(), rust_type, type_name, is_map, children: Vec::new() };
        let mut next_name = first_name.to_owned();
        for mut child in children {
            let (text, mut child) = (child.name_or_tag.take(), Self::from(child));
            child.name += &take(&mut next_name);

            // An enum with `tag` and `content` is a struct whose first field is an enum of the same name.
            let can_be_tag =
                value.kind == Kind::Object && value.children.is_empty() && child.type_name == type_name;
            match (text, &child.kind) {
                (Some(name), _) if child.name.is_empty() => (value.kind, next_name) = (Kind::Object, name),
                (Some(tag), _) => value.children.push(Self { kind: Kind::Tag(tag), ..child }),
                (_, &Kind::UnitVariant(tag)) if can_be_tag => {
                    value.children.push(Self { kind: Kind::Tag(tag.to_owned()), ..child });
                }
                _ => value.children.push(child),
            }
        }
        value
    }
}

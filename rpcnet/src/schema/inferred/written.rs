//! The structure of a sample, as its `Serialize` writes it.

use std::{any::TypeId, mem::take};

use crate::codec::erased::{Event, Scalar, Sink};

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

/// Builds a [`Written`].
#[derive(Default)]
pub(super) struct Recorder {
    pub(super) root: Option<Written>,
    /// `None` stands for a `Some`.
    open: Vec<Option<Written>>,
    next: Written,
}

impl Recorder {
    fn container(&mut self) -> Option<&mut Written> {
        self.open.iter_mut().rev().flatten().next()
    }

    fn open(&mut self, kind: Kind) {
        self.open.push(Some(Written { kind, ..take(&mut self.next) }));
    }

    fn add(&mut self, kind: Kind) {
        self.open(kind);
        self.close();
    }

    fn close(&mut self) {
        let Some(value) = self.open.pop().flatten() else { return };
        match self.container() {
            Some(container) => container.children.push(value),
            None => self.root = Some(value),
        }
    }

    /// serde writes tags, and the names of flattened fields, as `str`. No field has this type.
    fn add_str(&mut self, text: &str) {
        if !self.next.name.is_empty() {
            return self.add(Kind::Tag(text.to_owned()));
        }

        self.next = Written { name: text.to_owned(), ..Written::default() };
        if let Some(container) = self.container() {
            container.kind = Kind::Object;
        }
    }

    /// An enum with `tag` and `content` is a struct whose first field is an enum of the same name.
    fn add_unit_variant(&mut self, name: &'static str) {
        let type_name = self.next.type_name;
        let is_tag = |outer: &mut Written| {
            outer.kind == Kind::Object && outer.type_name == type_name && outer.children.is_empty()
        };

        let is_tag = self.container().is_some_and(is_tag);
        self.add(if is_tag { Kind::Tag(name.to_owned()) } else { Kind::UnitVariant(name) });
    }
}

impl Sink for Recorder {
    fn write(&mut self, event: Event<'_>) {
        self.next.is_map = matches!(event, Event::Map { .. });
        match event {
            Event::TypeName(name) => self.next.type_name = name,
            Event::Field(name) => self.next.name = name.to_owned(),
            Event::SkippedField(name) => {
                self.next.name = name.to_owned();
                self.add(Kind::Skipped);
            }
            Event::String(text) if self.next.rust_type == Some(TypeId::of::<str>()) => self.add_str(text),
            Event::UnitVariant(_, name) => self.add_unit_variant(name),
            Event::Variant(_, name) => {
                self.open(Kind::Variant);
                self.next.name = name.to_owned();
            }
            Event::Some => self.open.push(None),
            Event::List => self.open(Kind::List),
            Event::Tuple => self.open(Kind::Tuple),
            Event::Map { has_len: true } => self.open(Kind::Map),
            Event::Struct | Event::Map { has_len: false } => self.open(Kind::Object),
            Event::End => self.close(),
            _ => self.add(event.scalar().map_or(Kind::None, Kind::Scalar)),
        }
    }

    fn start_value(&mut self, value_type: TypeId) {
        self.next.rust_type.get_or_insert(value_type);
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}

//! The structure of a sample, as its `Serialize` writes it.

use std::{any::TypeId, mem::take};

use crate::codec::model::erased::{Event, Order, Scalar, Sink};

/// A serialized value.
#[derive(Default)]
pub(crate) struct Recorded {
    pub(crate) kind: Kind,
    /// The name of the value, if it is a field.
    pub(crate) field: &'static str,
    /// The outermost Rust type, if the types were written. The content of a struct variant has none.
    pub(crate) rust_type: Option<TypeId>,
    pub(crate) type_name: &'static str,
    /// The content of a `str`. serde writes tags, and the names of flattened fields, with this type, which no field has.
    pub(crate) name_or_tag: Option<String>,
    /// Whether the value is a scalar that equals its `Default`.
    pub(super) is_default: bool,
    /// Whether the value is a scalar other than the first sample value of its type.
    pub(super) is_other_scalar: bool,
    is_set: bool,
    pub(crate) children: Vec<Recorded>,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Kind {
    Scalar(Scalar),
    #[default]
    Option,
    List,
    Tuple,
    Map {
        has_len: bool,
    },
    Struct,
    Variant(u32, &'static str),
    /// A field that `skip_serializing_if` has left out. The bincode encoder rejects such a sample.
    Skipped,
}

impl Recorded {
    pub(super) fn has_unordered_parts(&self) -> bool {
        self.is_set
            || matches!(self.kind, Kind::Map { .. })
            || self.children.iter().any(Self::has_unordered_parts)
    }
}

/// Builds a [`Recorded`].
pub(crate) struct Recorder {
    open: Vec<Recorded>,
    next: Recorded,
    pub(crate) result: Option<Recorded>,
    is_human_readable: bool,
}

impl Recorder {
    pub(crate) fn new(is_human_readable: bool) -> Self {
        Self { open: Vec::new(), next: Recorded::default(), result: None, is_human_readable }
    }

    fn open(&mut self, kind: Kind) {
        self.open.push(Recorded { kind, ..take(&mut self.next) });
    }

    fn close(&mut self) {
        let value = self.open.pop();
        match self.open.last_mut() {
            Some(outer) => outer.children.extend(value),
            None => self.result = value,
        }
    }

    fn add_scalar(&mut self, event: Event<'_>) {
        let kind = Kind::Scalar(event.scalar().expect("`write` handles all other events"));
        self.next.is_default = matches!(
            event,
            Event::Bool(false)
                | Event::Unsigned { value: 0, .. }
                | Event::Signed { value: 0, .. }
                | Event::F32(0.0)
                | Event::F64(0.0)
                | Event::Char('\0')
                | Event::String("")
                | Event::Bytes([])
        );
        self.next.is_other_scalar = !matches!(
            event,
            Event::Unit
                | Event::Bool(true)
                | Event::Unsigned { value: 1, .. }
                | Event::Signed { value: 1, .. }
                | Event::F32(1.0)
                | Event::F64(1.0)
                | Event::Char('a')
                | Event::String("1")
                | Event::Bytes([1, ..])
        );
        if let Event::String(text) = event {
            self.next.name_or_tag =
                (self.next.rust_type == Some(TypeId::of::<str>())).then(|| text.to_owned());
        }
        self.add(kind);
    }

    fn add(&mut self, kind: Kind) {
        self.open(kind);
        self.close();
    }
}

impl Sink for Recorder {
    fn write(&mut self, event: Event<'_>) {
        match event {
            Event::TypeName(name) => self.next.type_name = name,
            Event::None => self.add(Kind::Option),
            Event::UnitVariant(index, name) => self.add(Kind::Variant(index, name)),
            Event::Field(name) => self.next.field = name,
            Event::SkippedField(name) => {
                self.next.field = name;
                self.add(Kind::Skipped);
            }
            Event::Some => self.open(Kind::Option),
            Event::List => self.open(Kind::List),
            Event::Tuple => self.open(Kind::Tuple),
            Event::Map { has_len } => self.open(Kind::Map { has_len }),
            Event::Struct => self.open(Kind::Struct),
            Event::Variant(index, name) => self.open(Kind::Variant(index, name)),
            Event::End => self.close(),
            _ => self.add_scalar(event),
        }
    }

    fn start_value(&mut self, value_type: TypeId) {
        self.next.rust_type.get_or_insert(value_type);
    }

    fn start_collection(&mut self, iterator: &'static str) {
        self.next.is_set = Order::of_iterator(iterator) == Some(Order::Arbitrary);
    }

    fn is_human_readable(&self) -> bool {
        self.is_human_readable
    }
}

//! Writes a value without its fields and arguments that are `None`, like a version of its type that lacks them.
//!
//! Stores contain hashes of the result, so it must never change.

use std::{any::TypeId, collections::BTreeSet};

use crate::codec::{
    CodecError,
    model::{
        arguments::tuple_depth,
        bulk::Numbers,
        erased::{ErasedSerialize, ErasedSerializer, Event, Sink},
    },
};

/// A value that leaves out its fields with these names where they are `None`.
pub(in crate::codec) struct WithoutFields<'v> {
    pub(in crate::codec) value: &'v dyn ErasedSerialize,
    pub(in crate::codec) names: &'v BTreeSet<String>,
}

impl ErasedSerialize for WithoutFields<'_> {
    fn serialize_erased(&self, serializer: &mut ErasedSerializer<'_>) -> Result<(), CodecError> {
        self.value.write_to(&mut FieldFilter::new(serializer.sink(), &mut |name| self.names.contains(name)))
    }

    fn value_type(&self) -> TypeId {
        self.value.value_type()
    }
}

/// Passes a value on to a sink, without some of its fields that are `None`.
pub(in crate::codec) struct FieldFilter<'s> {
    sink: &'s mut dyn Sink,
    /// Gets the name of each field that is `None`, and returns whether it is left out.
    omits: &'s mut dyn FnMut(&str) -> bool,
    /// The field whose value comes next. The sink has not received it yet.
    field: Option<FieldName>,
    /// The names of the newtypes around that value.
    type_names: Vec<&'static str>,
    /// For each open container that can be a struct with `flatten`: whether a key comes next.
    containers: Vec<Option<bool>>,
}

enum FieldName {
    OfStruct(&'static str),
    Flattened(String),
}

impl<'s> FieldFilter<'s> {
    pub(in crate::codec) fn new(sink: &'s mut dyn Sink, omits: &'s mut dyn FnMut(&str) -> bool) -> Self {
        Self { sink, omits, field: None, type_names: Vec::new(), containers: Vec::new() }
    }

    /// Returns whether the value that starts is the name of a flattened field.
    fn start_value(&mut self) -> bool {
        match self.containers.last_mut() {
            Some(Some(is_key)) => std::mem::replace(is_key, !*is_key),
            _ => false,
        }
    }

    fn omits_field(&mut self) -> bool {
        match &self.field {
            Some(FieldName::OfStruct(name)) => (self.omits)(name),
            Some(FieldName::Flattened(name)) => (self.omits)(name),
            None => false,
        }
    }

    fn flush_field(&mut self) {
        match self.field.take() {
            Some(FieldName::OfStruct(name)) => self.sink.write(Event::Field(name)),
            Some(FieldName::Flattened(name)) => self.sink.write(Event::String(&name)),
            None => return,
        }
        for name in self.type_names.drain(..) {
            self.sink.write(Event::TypeName(name));
        }
    }
}

impl Sink for FieldFilter<'_> {
    fn write(&mut self, event: Event<'_>) {
        let is_key = !matches!(event, Event::End | Event::TypeName(_)) && self.start_value();
        match event {
            Event::End => _ = self.containers.pop(),
            Event::Map { has_len: false } => self.containers.push(Some(true)),
            _ if starts_container(event) => self.containers.push(None),
            _ => {}
        }

        match event {
            Event::Field(name) => self.field = Some(FieldName::OfStruct(name)),
            Event::String(name) if is_key => self.field = Some(FieldName::Flattened(name.to_owned())),
            Event::TypeName(name) if self.field.is_some() => self.type_names.push(name),
            Event::None if self.omits_field() => {
                self.field = None;
                self.type_names.clear();
            }
            _ => {
                self.flush_field();
                self.sink.write(event);
            }
        }
    }

    fn write_numbers(&mut self, numbers: Numbers<'_>) {
        self.start_value();
        self.flush_field();
        self.sink.write_numbers(numbers);
    }

    fn start_collection(&mut self, iterator: &'static str) {
        self.flush_field();
        self.sink.start_collection(iterator);
    }

    fn is_human_readable(&self) -> bool {
        self.sink.is_human_readable()
    }
}

/// Passes the arguments of a method on to a sink as one tuple, without the optional ones that are `None`.
///
/// The names of the other optional arguments follow the tuple, so that `(None, Some(1))` differs from `(Some(1), None)`.
pub(in crate::codec) struct ArgumentFilter<'s> {
    sink: &'s mut dyn Sink,
    /// For each remaining argument: its name if it is an `Option`.
    optional_names: std::slice::Iter<'s, Option<&'static str>>,
    present_names: Vec<&'static str>,
    /// The number of tuples around each argument.
    tuple_depth: usize,
    depth: usize,
}

impl<'s> ArgumentFilter<'s> {
    pub(in crate::codec) fn write_arguments(
        arguments: &dyn ErasedSerialize,
        optional_names: &'s [Option<&'static str>],
        sink: &'s mut dyn Sink,
    ) -> Result<(), CodecError> {
        let mut filter = Self {
            sink,
            optional_names: optional_names.iter(),
            present_names: Vec::new(),
            tuple_depth: tuple_depth(optional_names.len()),
            depth: 0,
        };

        filter.sink.write(Event::Tuple);
        arguments.write_to(&mut filter)?;
        filter.sink.write(Event::End);

        for name in filter.present_names {
            filter.sink.write(Event::Field(name));
        }
        Ok(())
    }

    /// Returns whether the value that starts is passed on.
    fn start_value(&mut self, is_none: bool) -> bool {
        if self.depth != self.tuple_depth {
            return self.depth > self.tuple_depth;
        }

        let Some(Some(name)) = self.optional_names.next() else { return true };
        if !is_none {
            self.present_names.push(name);
        }
        !is_none
    }
}

impl Sink for ArgumentFilter<'_> {
    fn write(&mut self, event: Event<'_>) {
        let is_passed = match event {
            Event::TypeName(_) => false,
            Event::End => {
                self.depth -= 1;
                self.depth >= self.tuple_depth
            }
            _ => self.start_value(matches!(event, Event::None)),
        };

        self.depth += usize::from(starts_container(event));
        if is_passed {
            self.sink.write(event);
        }
    }

    fn write_numbers(&mut self, numbers: Numbers<'_>) {
        self.start_value(false);
        self.sink.write_numbers(numbers);
    }

    fn start_collection(&mut self, iterator: &'static str) {
        self.sink.start_collection(iterator);
    }

    fn is_human_readable(&self) -> bool {
        self.sink.is_human_readable()
    }
}

fn starts_container(event: Event<'_>) -> bool {
    matches!(
        event,
        Event::Some | Event::List | Event::Tuple | Event::Map { .. } | Event::Struct | Event::Variant(..)
    )
}

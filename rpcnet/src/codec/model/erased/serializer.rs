//! A serializer that writes events to a [`Sink`].

use std::any::{TypeId, type_name};

use serde::ser::{self, Serialize, Serializer};

use super::Scalar;
use crate::codec::{
    CodecError, NESTING_DEPTH_MAX,
    model::bulk::{CollectedNumbers, Numbers, may_be_numbers},
};

type Result<T = ()> = std::result::Result<T, CodecError>;
type Name = &'static str;

/// Added to the depth of a serializer that reports types. The test of the depth then also covers this case, at no cost for the others.
const REPORTS_TYPES: usize = 1 << 16;

/// Receives the content of a value.
pub(crate) trait Sink {
    fn write(&mut self, event: Event<'_>);

    // The most frequent events have their own methods, in which the compiler keeps only one case of `write`.

    fn write_field(&mut self, name: Name) {
        self.write(Event::Field(name));
    }

    fn write_str(&mut self, value: &str) {
        self.write(Event::String(value));
    }

    fn write_unsigned(&mut self, bits: u32, value: u64) {
        self.write(Event::Unsigned { bits, value: value.into() });
    }

    fn write_f64(&mut self, value: f64) {
        self.write(Event::F64(value));
    }

    fn write_bool(&mut self, value: bool) {
        self.write(Event::Bool(value));
    }

    fn write_none(&mut self) {
        self.write(Event::None);
    }

    fn start_struct(&mut self, name: Name) {
        self.write(Event::TypeName(name));
        self.write(Event::Struct);
    }

    fn end_container(&mut self) {
        self.write(Event::End);
    }

    /// Receives a whole list of numbers.
    fn write_numbers(&mut self, numbers: Numbers<'_>) {
        numbers.for_each_event(|event| self.write(event));
    }

    /// Receives the Rust type of the next value, if the writing was started with `write_with_types_to`.
    fn start_value(&mut self, _: TypeId) {}

    /// Receives the type name of the iterator that provides the next list or map. Not each list or map has one.
    fn start_collection(&mut self, _iterator: &'static str) {}

    fn is_human_readable(&self) -> bool;
}

/// A part of a value. A newtype only has a [`TypeName`](Self::TypeName).
#[derive(Debug, Clone, Copy)]
pub(crate) enum Event<'v> {
    Unit,
    Bool(bool),
    Unsigned {
        bits: u32,
        value: u128,
    },
    Signed {
        bits: u32,
        value: i128,
    },
    F32(f32),
    F64(f64),
    Char(char),
    String(&'v str),
    Bytes(&'v [u8]),
    None,
    UnitVariant(u32, Name),
    /// The name of the struct or enum that follows.
    TypeName(Name),
    /// The name of the next value in a struct.
    Field(Name),
    /// A field that is left out.
    SkippedField(Name),
    // The following events start a container.
    Some,
    List,
    Tuple,
    /// serde writes a struct with `flatten` as a map without a length.
    Map {
        has_len: bool,
    },
    Struct,
    Variant(u32, Name),
    /// Ends the innermost container.
    End,
}

impl Event<'_> {
    /// Returns the type of the value if it is a scalar.
    pub(crate) fn scalar(self) -> Option<Scalar> {
        Some(match self {
            Event::Unit => Scalar::Unit,
            Event::Bool(_) => Scalar::Bool,
            Event::Unsigned { bits, .. } => Scalar::Unsigned { bits },
            Event::Signed { bits, .. } => Scalar::Signed { bits },
            Event::F32(_) => Scalar::F32,
            Event::F64(_) => Scalar::F64,
            Event::Char(_) => Scalar::Char,
            Event::String(_) => Scalar::String,
            Event::Bytes(_) => Scalar::Bytes,
            _ => return None,
        })
    }
}

/// `Serialize` as a trait object.
pub(crate) trait ErasedSerialize {
    fn serialize_erased(&self, serializer: &mut ErasedSerializer<'_>) -> Result;

    fn value_type(&self) -> TypeId;
}

impl<T: Serialize> ErasedSerialize for T {
    fn serialize_erased(&self, serializer: &mut ErasedSerializer<'_>) -> Result {
        if const { may_be_numbers::<T>() } {
            Borrowed(self).serialize_erased(serializer)
        } else {
            self.serialize(serializer)
        }
    }

    fn value_type(&self) -> TypeId {
        typeid::of::<T>()
    }
}

impl Numbers<'_> {
    /// Passes the list to `write`, element by element.
    #[inline]
    pub(crate) fn for_each_event(self, mut write: impl FnMut(Event<'_>)) {
        write(Event::List);
        match self {
            Self::U8(list) => {
                list.iter().for_each(|byte| write(Event::Unsigned { bits: 8, value: (*byte).into() }));
            }
            Self::F32(list) => list.iter().for_each(|float| write(Event::F32(*float))),
            Self::F64(list) => list.iter().for_each(|float| write(Event::F64(*float))),
        }
        write(Event::End);
    }

    fn serialize_erased(&self, serializer: &mut ErasedSerializer<'_>) -> Result {
        if serializer.depth % REPORTS_TYPES >= NESTING_DEPTH_MAX && self.len() > 0 {
            return Err(CodecError::too_deep());
        }

        serializer.sink.write_numbers(*self);
        Ok(())
    }
}

/// A reference to a value. Unlike `&T`, it passes a list of numbers in one piece.
pub(crate) struct Borrowed<'v, T: ?Sized>(pub(crate) &'v T);

impl<T: Serialize + ?Sized> ErasedSerialize for Borrowed<'_, T> {
    fn serialize_erased(&self, serializer: &mut ErasedSerializer<'_>) -> Result {
        // `const`, so that the casts are not compiled for types that cannot be lists.
        if const { std::mem::needs_drop::<T>() }
            && let Some(numbers) = Numbers::of(self.0)
        {
            return numbers.serialize_erased(serializer);
        }
        self.0.serialize(serializer)
    }

    fn value_type(&self) -> TypeId {
        typeid::of::<T>()
    }
}

impl dyn ErasedSerialize + '_ {
    pub(crate) fn write_to(&self, sink: &mut dyn Sink) -> Result {
        self.write_from(sink, 0)
    }

    /// Also calls [`Sink::start_value`] for each nested value.
    pub(crate) fn write_with_types_to(&self, sink: &mut dyn Sink) -> Result {
        self.write_from(sink, REPORTS_TYPES)
    }

    fn write_from(&self, sink: &mut dyn Sink, depth: usize) -> Result {
        let mut serializer = ErasedSerializer { sink, depth, numbers: None, error: None };
        self.serialize_erased(&mut serializer)?;
        serializer.error.map_or(Ok(()), Err)
    }
}

/// Serializes a value to a [`Sink`].
pub(crate) struct ErasedSerializer<'s> {
    sink: &'s mut dyn Sink,
    depth: usize,
    /// Present inside a list of numbers.
    numbers: Option<CollectedNumbers>,
    /// The first error of an element. If a `Serialize` ignores it, the next element takes the place of the incomplete one.
    error: Option<CodecError>,
}

impl ErasedSerializer<'_> {
    pub(in crate::codec) fn sink(&mut self) -> &mut dyn Sink {
        self.sink
    }

    fn write(&mut self, event: Event<'_>) -> Result {
        self.sink.write(event);
        Ok(())
    }

    fn open(&mut self, event: Event<'_>) -> Result<&mut Self> {
        self.sink.write(event);
        Ok(self)
    }

    fn named(&mut self, name: Name) -> &mut Self {
        self.sink.write(Event::TypeName(name));
        self
    }

    fn write_nested(&mut self, value: &dyn ErasedSerialize) -> Result {
        self.depth += 1;
        let result = if self.depth > NESTING_DEPTH_MAX {
            self.write_with_type(value)
        } else {
            value.serialize_erased(self)
        };
        self.depth -= 1;
        result.inspect_err(|error| _ = self.error.get_or_insert_with(|| error.clone()))
    }

    #[cold]
    fn write_with_type(&mut self, value: &dyn ErasedSerialize) -> Result {
        if self.depth % REPORTS_TYPES > NESTING_DEPTH_MAX {
            return Err(CodecError::too_deep());
        }

        // The elements of such a list arrive in one piece, after their types.
        if self.numbers.is_none() {
            self.sink.start_value(value.value_type());
        }
        value.serialize_erased(self)
    }

    fn open_list(&mut self, iterator: &'static str, element: TypeId) {
        self.sink.start_collection(iterator);
        self.numbers = CollectedNumbers::for_element(element);
        if self.numbers.is_none() {
            self.sink.write(Event::List);
        }
    }

    fn close_list(&mut self) -> Result {
        match self.numbers.take() {
            Some(numbers) => numbers.as_numbers().serialize_erased(self),
            None => self.write(Event::End),
        }
    }

    fn write_field(&mut self, name: Name, value: &dyn ErasedSerialize) -> Result {
        self.sink.write_field(name);
        self.write_nested(value)
    }

    fn write_wrapped(&mut self, wrapper: Event<'_>, value: &dyn ErasedSerialize) -> Result {
        self.open(wrapper)?.write_nested(value)?;
        self.write(Event::End)
    }
}

macro_rules! serialize_integer {
    ($sign:ident: $($method:ident $type:ty),*) => {$(
        fn $method(self, value: $type) -> Result {
            self.write(Event::$sign { bits: <$type>::BITS, value: value.into() })
        }
    )*};
}

macro_rules! serialize_scalar {
    ($($method:ident $event:ident $type:ty;)*) => {$(
        fn $method(self, value: $type) -> Result {
            self.write(Event::$event(value))
        }
    )*};
}

macro_rules! serialize_unsigned {
    ($($method:ident $type:ty),*) => {$(
        fn $method(self, value: $type) -> Result {
            self.sink.write_unsigned(<$type>::BITS, value.into());
            Ok(())
        }
    )*};
}

macro_rules! serialize_number {
    ($($method:ident $list:ident $type:ty, |$sink:ident, $value:ident| $write:expr;)*) => {$(
        fn $method(self, $value: $type) -> Result {
            match (&mut self.numbers, &mut self.sink) {
                (Some(CollectedNumbers::$list(list)), _) => list.push($value),
                (_, $sink) => $write,
            }
            Ok(())
        }
    )*};
}

impl Serializer for &mut ErasedSerializer<'_> {
    type Ok = ();
    type Error = CodecError;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    serialize_integer!(Unsigned: serialize_u128 u128);
    serialize_integer!(Signed: serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64, serialize_i128 i128);
    serialize_scalar! {
        serialize_char Char char;
        serialize_bytes Bytes &[u8];
    }

    serialize_unsigned!(serialize_u16 u16, serialize_u32 u32, serialize_u64 u64);
    serialize_number! {
        serialize_u8 U8 u8, |sink, value| sink.write_unsigned(8, value.into());
        serialize_f32 F32 f32, |sink, value| sink.write(Event::F32(value));
        serialize_f64 F64 f64, |sink, value| sink.write_f64(value);
    }

    fn serialize_str(self, value: &str) -> Result {
        self.sink.write_str(value);
        Ok(())
    }

    fn serialize_bool(self, value: bool) -> Result {
        self.sink.write_bool(value);
        Ok(())
    }

    fn serialize_none(self) -> Result {
        self.sink.write_none();
        Ok(())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        self.write_wrapped(Event::Some, &Borrowed(value))
    }

    fn serialize_unit(self) -> Result {
        self.write(Event::Unit)
    }

    fn serialize_unit_struct(self, name: Name) -> Result {
        self.named(name).write(Event::Unit)
    }

    fn serialize_unit_variant(self, name: Name, index: u32, variant: Name) -> Result {
        self.named(name).write(Event::UnitVariant(index, variant))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Result {
        self.named(name).write_nested(&Borrowed(value))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        index: u32,
        variant: Name,
        value: &T,
    ) -> Result {
        self.named(name).write_wrapped(Event::Variant(index, variant), &Borrowed(value))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self> {
        self.open(Event::List)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self> {
        self.open(Event::Tuple)
    }

    fn serialize_tuple_struct(self, name: Name, _: usize) -> Result<Self> {
        self.named(name).open(Event::Tuple)
    }

    fn serialize_tuple_variant(self, name: Name, index: u32, variant: Name, _: usize) -> Result<Self> {
        self.named(name).open(Event::Variant(index, variant))?.open(Event::Tuple)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Self> {
        self.open(Event::Map { has_len: len.is_some() })
    }

    fn serialize_struct(self, name: Name, _: usize) -> Result<Self> {
        self.sink.start_struct(name);
        Ok(self)
    }

    fn serialize_struct_variant(self, name: Name, index: u32, variant: Name, _: usize) -> Result<Self> {
        self.named(name).open(Event::Variant(index, variant))?.open(Event::Struct)
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> Result {
        self.open_list(type_name::<I::IntoIter>(), typeid::of::<I::Item>());
        for element in elements {
            self.write_nested(&element)?;
        }
        self.close_list()
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(self, entries: I) -> Result {
        let entries = entries.into_iter();
        let (len_min, len_max) = entries.size_hint();
        self.sink.start_collection(type_name::<I::IntoIter>());
        self.write(Event::Map { has_len: len_max == Some(len_min) })?;

        for (key, value) in entries {
            self.write_nested(&key)?;
            self.write_nested(&value)?;
        }
        self.write(Event::End)
    }

    fn is_human_readable(&self) -> bool {
        self.sink.is_human_readable()
    }
}

/// Implements a trait for the content of a container. `$containers` is the number of containers that end with it.
macro_rules! serialize_content {
    ($trait:ident, $containers:literal, $($method:ident($($name:ident)?) => $write:ident),* $(; $skip_field:ident)?) => {
        impl ser::$trait for &mut ErasedSerializer<'_> {
            type Ok = ();
            type Error = CodecError;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? value: &T) -> Result {
                self.$write($($name,)? &Borrowed(value))
            })*

            $(fn $skip_field(&mut self, name: Name) -> Result {
                self.write(Event::SkippedField(name))
            })?

            fn end(self) -> Result {
                (0..$containers).for_each(|_| self.sink.end_container());
                Ok(())
            }
        }
    };
}

serialize_content!(SerializeSeq, 1, serialize_element() => write_nested);
serialize_content!(SerializeTuple, 1, serialize_element() => write_nested);
serialize_content!(SerializeTupleStruct, 1, serialize_field() => write_nested);
serialize_content!(SerializeTupleVariant, 2, serialize_field() => write_nested);
serialize_content!(SerializeMap, 1, serialize_key() => write_nested, serialize_value() => write_nested);
serialize_content!(SerializeStruct, 1, serialize_field(name) => write_field; skip_field);
serialize_content!(SerializeStructVariant, 2, serialize_field(name) => write_field; skip_field);

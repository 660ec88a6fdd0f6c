//! The error of a method as its type prints it. Its encoded form can contain values that the type hides.

use std::fmt;

use serde::{
    Serialize, Serializer,
    ser::{self, Impossible},
};

use crate::{base::error_text::shorten, codec::Layout};

/// Decodes an error, and prints it.
pub(crate) type PrintError = fn(&Layout, &[u8]) -> Option<PrintedError>;

pub(crate) struct PrintedError {
    /// `None` if the type is not an enum, or has the attribute `tag` or `untagged`.
    pub(crate) variant: Option<&'static str>,
    pub(crate) text: String,
}

impl PrintedError {
    pub(crate) fn new(error: &impl Serialize, text: &dyn fmt::Display) -> Self {
        Self { variant: variant_of(error), text: shorten(text) }
    }

    /// For a type that implements neither `Display` nor `Debug`.
    pub(crate) fn name_of<E: Serialize>(error: &E) -> Self {
        Self::new(error, &variant_of(error).unwrap_or(std::any::type_name::<E>()))
    }
}

fn variant_of(value: &impl Serialize) -> Option<&'static str> {
    value.serialize(VariantFinder).err()?.0
}

/// Stops at the outermost value, and returns its variant as the error.
struct VariantFinder;

#[derive(Debug, thiserror::Error)]
#[error("the search for a variant has ended")]
struct Found(Option<&'static str>);

impl ser::Error for Found {
    fn custom<T>(_: T) -> Self {
        Self(None)
    }
}

type Name = &'static str;
type Never = Impossible<(), Found>;

macro_rules! without_variant {
    ($output:ty: $($method:ident($($argument:ty),*))*) => {
        $(fn $method(self, $(_: $argument),*) -> Result<$output, Found> {
            Err(Found(None))
        })*
    };
}

impl Serializer for VariantFinder {
    type Ok = ();
    type Error = Found;
    type SerializeSeq = Never;
    type SerializeTuple = Never;
    type SerializeTupleStruct = Never;
    type SerializeTupleVariant = Never;
    type SerializeMap = Never;
    type SerializeStruct = Never;
    type SerializeStructVariant = Never;

    without_variant! { ():
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_f32(f32) serialize_bool(bool)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_f64(f64) serialize_char(char)
        serialize_str(&str) serialize_bytes(&[u8]) serialize_none() serialize_unit() serialize_unit_struct(Name)
    }

    without_variant! { Never:
        serialize_seq(Option<usize>) serialize_tuple(usize) serialize_tuple_struct(Name, usize)
        serialize_map(Option<usize>) serialize_struct(Name, usize)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Found> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<(), Found> {
        value.serialize(self)
    }

    fn serialize_unit_variant(self, _: Name, _: u32, variant: Name) -> Result<(), Found> {
        Err(Found(Some(variant)))
    }

    fn serialize_newtype_variant<T: ?Sized>(
        self,
        _: Name,
        _: u32,
        variant: Name,
        _: &T,
    ) -> Result<(), Found> {
        Err(Found(Some(variant)))
    }

    fn serialize_tuple_variant(self, _: Name, _: u32, variant: Name, _: usize) -> Result<Never, Found> {
        Err(Found(Some(variant)))
    }

    fn serialize_struct_variant(self, _: Name, _: u32, variant: Name, _: usize) -> Result<Never, Found> {
        Err(Found(Some(variant)))
    }
}

//! An encoder for the standard configuration of bincode 2 that rejects values which would be decoded as different ones.
//!
//! bincode identifies fields by their position. If a value leaves out a field, the receiver reads the next field in its place.
//! The encoder of the bincode crate does not detect this, and a wrapper around it would be compiled for every type.
//! This encoder writes the same bytes as that one, and also detects a wrong length of a sequence or map.

use bytes::{Bytes, BytesMut};
use serde::ser::{self, Serialize, Serializer};

use crate::{
    base::{Attachment, MethodId},
    codec::{
        CodecError, NESTING_DEPTH_MAX, json,
        model::{
            bulk::{Numbers, may_be_numbers},
            erased::ErasedSerialize,
            shared_bytes::as_bytes,
        },
    },
};

type Result<T = ()> = std::result::Result<T, CodecError>;
type Name = &'static str;

/// A hash of the name of a struct or enum, the index of the variant, and the kinds of the fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::codec) struct Shape(u64);

impl Shape {
    /// Inlined, so that the compiler can compute the hash.
    #[inline]
    fn new(name: Name, variant: Option<u32>) -> Self {
        Self(MethodId::from_name(name).to_bits() ^ u64::from(variant.unwrap_or(u32::MAX)) << 32)
    }

    #[inline]
    fn with_field(self, kind: Kind) -> Self {
        Self(self.0.wrapping_mul(33).wrapping_add(kind as u64))
    }
}

/// How a value is written. It is the same for all values of a type whose `Serialize` is derived.
#[derive(Clone, Copy)]
enum Kind {
    Unit,
    Bool,
    U8,
    I8,
    Unsigned,
    Signed,
    F32,
    F64,
    Char,
    Bytes,
    Option,
    List,
    Map,
    Tuple,
    Enum,
}

/// How an encoder treats the shapes in a value. A tuple struct or a handwritten `Serialize` can leave out a field without
/// reporting it. A `serialize_with` can write another type for some values. Only the shape reveals this.
pub(in crate::codec) enum ShapeCheck<'s> {
    Off,
    Collect(&'s mut Vec<Shape>),
    /// Rejects shapes that are not in this sorted list.
    Allow(&'s [Shape]),
}

/// Appends a value to a buffer.
pub(crate) struct Encoder<'e> {
    out: &'e mut BytesMut,
    /// If present, large `Bytes` are added here instead of being copied to `out`.
    pub(super) attachments: Option<&'e mut Vec<Attachment>>,
    shapes: ShapeCheck<'e>,
    depth: usize,
    /// The kind of the value that was written last.
    kind: Kind,
}

impl<'e> Encoder<'e> {
    #[inline]
    pub(in crate::codec) fn new(out: &'e mut BytesMut, shapes: ShapeCheck<'e>) -> Self {
        Self { out, attachments: None, shapes, depth: 0, kind: Kind::Unit }
    }

    #[inline]
    fn put(&mut self, bytes: &[u8]) -> Result {
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    #[inline]
    fn put_varint(&mut self, value: u64) -> Result {
        if value <= 250 { self.put(&[value as u8]) } else { self.put_long_varint(value) }
    }

    fn put_long_varint(&mut self, value: u64) -> Result {
        let [a, b, c, d, e, f, g, h] = value.to_le_bytes();
        match value {
            0..=0xffff => self.put(&[251, a, b]),
            0x1_0000..=0xffff_ffff => self.put(&[252, a, b, c, d]),
            _ => self.put(&[253, a, b, c, d, e, f, g, h]),
        }
    }

    fn put_wide_varint(&mut self, value: u128) -> Result {
        if let Ok(value) = u64::try_from(value) {
            return self.put_varint(value);
        }
        self.put(&[254])?;
        self.put(&value.to_le_bytes())
    }

    fn check_shape(&mut self, name: Name, shape: Shape) -> Result {
        match &mut self.shapes {
            ShapeCheck::Allow(shapes) if shapes.binary_search(&shape).is_err() => {
                return Err(CodecError::new(format_args!(
                    "a value of `{name}` has other fields or types than its type reads"
                )));
            }
            ShapeCheck::Collect(shapes) => shapes.push(shape),
            ShapeCheck::Allow(_) | ShapeCheck::Off => {}
        }
        Ok(())
    }

    #[inline]
    fn open(&mut self) -> Result<&mut Self> {
        self.depth += 1;
        if self.depth > NESTING_DEPTH_MAX { Err(CodecError::too_deep()) } else { Ok(self) }
    }

    #[inline]
    fn close(&mut self, kind: Kind) -> Result {
        self.kind = kind;
        self.depth -= 1;
        Ok(())
    }

    /// Appends a value. Lists of bytes and floats are copied in one piece, with the same result as element by element.
    #[inline]
    pub(in crate::codec) fn put_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
        if let Some(bytes) = as_bytes(value) {
            self.put_shared(bytes)
        } else if const { !std::mem::needs_drop::<T>() } {
            // `const`, so that the casts are not compiled for types that cannot be lists.
            value.serialize(self)
        } else if let Some(numbers) = Numbers::of(value) {
            self.put_numbers(numbers)
        } else {
            value.serialize(self)
        }
    }

    /// Like [`put_value`](Self::put_value), but compiles its casts only for types of the same size as those that it looks for.
    #[inline]
    pub(in crate::codec) fn put_sized<T: Serialize>(&mut self, value: &T) -> Result {
        if const { may_be_numbers::<T>() || size_of::<T>() == size_of::<Bytes>() } {
            self.put_value(value)
        } else {
            value.serialize(self)
        }
    }

    fn put_shared(&mut self, bytes: &Bytes) -> Result {
        self.kind = Kind::Bytes;
        self.put_varint(bytes.len() as u64)?;

        match &mut self.attachments {
            Some(attachments) if bytes.len() >= Attachment::LEN_MIN => {
                attachments.push(Attachment { position: self.out.len(), bytes: bytes.clone() });
                Ok(())
            }
            _ => self.put(bytes),
        }
    }

    fn put_numbers(&mut self, numbers: Numbers<'_>) -> Result {
        self.open()?.put_varint(numbers.len() as u64)?;
        numbers.append_to(self.out);
        self.close(Kind::List)
    }

    /// serde writes the scope id of an IPv6 socket address only in its text form: `[fe80::1%3]:80`.
    fn reject_scope_id(&self, address: &dyn ErasedSerialize) -> Result {
        let mut text = BytesMut::new();
        if matches!(self.shapes, ShapeCheck::Allow(_)) {
            json::encode(address, None, None, &mut text)?;
        }
        if text.contains(&b'%') { Err(CodecError::new("a socket address has a scope id")) } else { Ok(()) }
    }

    fn put_nested<T: Serialize + ?Sized>(&mut self, value: &T) -> Result {
        self.open()?.put_value(value)?;
        self.close(self.kind)
    }

    #[inline]
    fn open_container(&mut self, name: Name, variant: Option<u32>, len: usize) -> Result<Container<'_, 'e>> {
        Ok(Container { encoder: self.open()?, name, shape: Shape::new(name, variant), missing: len })
    }

    #[inline]
    fn end_variant(&mut self, name: Name, shape: Shape) -> Result {
        self.kind = Kind::Enum;
        self.check_shape(name, shape)
    }
}

macro_rules! serialize_as {
    ($($method:ident($type:ty) => $wider:ident;)*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Result {
            self.$wider(value.into())
        }
    )*};
}

macro_rules! serialize_fixed {
    ($($method:ident($type:ty) => $kind:ident;)*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Result {
            self.kind = Kind::$kind;
            self.put(&value.to_le_bytes())
        }
    )*};
}

impl<'c, 'e> Serializer for &'c mut Encoder<'e> {
    type Ok = ();
    type Error = CodecError;
    type SerializeSeq = Container<'c, 'e>;
    type SerializeTuple = Container<'c, 'e>;
    type SerializeTupleStruct = Container<'c, 'e>;
    type SerializeTupleVariant = Container<'c, 'e>;
    type SerializeMap = Container<'c, 'e>;
    type SerializeStruct = Container<'c, 'e>;
    type SerializeStructVariant = Container<'c, 'e>;

    serialize_fixed! {
        serialize_u8(u8) => U8;
        serialize_i8(i8) => I8;
        serialize_f32(f32) => F32;
        serialize_f64(f64) => F64;
    }

    serialize_as! {
        serialize_u16(u16) => serialize_u64;
        serialize_u32(u32) => serialize_u64;
        serialize_i16(i16) => serialize_i64;
        serialize_i32(i32) => serialize_i64;
    }

    #[inline]
    fn serialize_bool(self, value: bool) -> Result {
        self.kind = Kind::Bool;
        self.put(&[value.into()])
    }

    #[inline]
    fn serialize_u64(self, value: u64) -> Result {
        self.kind = Kind::Unsigned;
        self.put_varint(value)
    }

    #[inline]
    fn serialize_i64(self, value: i64) -> Result {
        self.kind = Kind::Signed;
        self.put_varint(((value << 1) ^ (value >> 63)).cast_unsigned())
    }

    fn serialize_i128(self, value: i128) -> Result {
        self.kind = Kind::Signed;
        self.put_wide_varint(((value << 1) ^ (value >> 127)).cast_unsigned())
    }

    fn serialize_u128(self, value: u128) -> Result {
        self.kind = Kind::Unsigned;
        self.put_wide_varint(value)
    }

    fn serialize_char(self, value: char) -> Result {
        self.kind = Kind::Char;
        self.put(value.encode_utf8(&mut [0; 4]).as_bytes())
    }

    #[inline]
    fn serialize_str(self, value: &str) -> Result {
        self.serialize_bytes(value.as_bytes())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result {
        self.kind = Kind::Bytes;
        self.put_varint(value.len() as u64)?;
        self.put(value)
    }

    fn serialize_none(self) -> Result {
        self.kind = Kind::Option;
        self.put(&[0])
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result {
        self.put(&[1])?;
        self.put_nested(value)?;
        self.kind = Kind::Option;
        Ok(())
    }

    fn serialize_unit(self) -> Result {
        self.kind = Kind::Unit;
        Ok(())
    }

    fn serialize_unit_struct(self, _: Name) -> Result {
        self.serialize_unit()
    }

    #[inline]
    fn serialize_unit_variant(self, name: Name, index: u32, _: Name) -> Result {
        self.put_varint(index.into())?;
        self.end_variant(name, Shape::new(name, Some(index)))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result {
        self.put_nested(value)
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        index: u32,
        _: Name,
        value: &T,
    ) -> Result {
        if index == 1 && name == "SocketAddr" {
            self.reject_scope_id(&value)?;
        }
        self.put_varint(index.into())?;
        self.put_nested(value)?;
        self.end_variant(name, Shape::new(name, Some(index)).with_field(self.kind))
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Container<'c, 'e>> {
        let unknown =
            || CodecError::new("a list or map does not provide its length, as with `#[serde(flatten)]`");
        let len = len.ok_or_else(unknown)?;
        self.put_varint(len as u64)?;
        self.serialize_tuple(len)
    }

    #[inline]
    fn serialize_tuple(self, len: usize) -> Result<Container<'c, 'e>> {
        self.open_container("", None, len)
    }

    #[inline]
    fn serialize_tuple_struct(self, name: Name, len: usize) -> Result<Container<'c, 'e>> {
        self.serialize_struct(name, len)
    }

    #[inline]
    fn serialize_tuple_variant(
        self,
        name: Name,
        index: u32,
        variant: Name,
        len: usize,
    ) -> Result<Container<'c, 'e>> {
        self.serialize_struct_variant(name, index, variant, len)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Container<'c, 'e>> {
        // Keys and values count separately.
        self.serialize_seq(len).map(|map| Container { missing: map.missing.saturating_mul(2), ..map })
    }

    #[inline]
    fn serialize_struct(self, name: Name, len: usize) -> Result<Container<'c, 'e>> {
        self.open_container(name, None, len)
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        name: Name,
        index: u32,
        _: Name,
        len: usize,
    ) -> Result<Container<'c, 'e>> {
        self.put_varint(index.into())?;
        self.open_container(name, Some(index), len)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// An open list, map, tuple or struct.
pub(crate) struct Container<'c, 'e> {
    encoder: &'c mut Encoder<'e>,
    /// Empty for a container without a name, whose shape is not checked.
    name: Name,
    shape: Shape,
    /// The announced number of elements minus the written ones. Wraps around.
    missing: usize,
}

impl Container<'_, '_> {
    /// A failed element does not count, so that `close` fails if a `Serialize` ignores the error.
    #[inline]
    fn count_element(&mut self, written: Result) -> Result {
        written?;
        self.missing = self.missing.wrapping_sub(1);
        self.shape = self.shape.with_field(self.encoder.kind);
        Ok(())
    }

    #[inline]
    fn close(self, kind: Kind) -> Result {
        if self.missing != 0 {
            return Err(wrong_length());
        }
        if !self.name.is_empty() {
            self.encoder.check_shape(self.name, self.shape)?;
        }
        self.encoder.close(kind)
    }
}

#[cold]
fn wrong_length() -> CodecError {
    CodecError::new("a `Serialize` writes another number of elements or fields than it announces")
}

/// Implements a trait for the content of a container.
macro_rules! serialize_content {
    ($trait:ident, $kind:ident, $($method:ident($($name:ty)?)),* $(; $skip_field:ident)?) => {
        impl ser::$trait for Container<'_, '_> {
            type Ok = ();
            type Error = CodecError;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Result {
                let result = self.encoder.put_value(value);
                self.count_element(result)
            })*

            $(fn $skip_field(&mut self, name: Name) -> Result {
                Err(CodecError::new(format_args!("the field `{name}` is left out (`#[serde(skip_serializing_if)]`)")))
            })?

            #[inline]
            fn end(self) -> Result {
                self.close(Kind::$kind)
            }
        }
    };
}

serialize_content!(SerializeSeq, List, serialize_element());
serialize_content!(SerializeTuple, Tuple, serialize_element());
serialize_content!(SerializeTupleStruct, Tuple, serialize_field());
serialize_content!(SerializeTupleVariant, Enum, serialize_field());
serialize_content!(SerializeMap, Map, serialize_key(), serialize_value());
serialize_content!(SerializeStruct, Tuple, serialize_field(Name); skip_field);
serialize_content!(SerializeStructVariant, Enum, serialize_field(Name); skip_field);

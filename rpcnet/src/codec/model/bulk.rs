//! Encodes and decodes `Vec<u8>`, `Vec<f32>` and `Vec<f64>` in one piece. Element by element, serde takes up to a hundred times as
//! long.

use std::any::TypeId;

use bytes::BytesMut;
use castaway::cast;
use serde::de::Visitor;

use super::probe::VisitorType;
use crate::codec::CodecError;

/// The type of the elements of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NumberType {
    U8,
    F32,
    F64,
}

impl NumberType {
    #[inline]
    pub(in crate::codec) fn size(self) -> usize {
        match self {
            Self::U8 => 1,
            Self::F32 => 4,
            Self::F64 => 8,
        }
    }
}

/// A list that is encoded.
#[derive(Clone, Copy)]
pub(crate) enum Numbers<'v> {
    U8(&'v [u8]),
    F32(&'v [f32]),
    F64(&'v [f64]),
}

impl<'v> Numbers<'v> {
    /// Returns the numbers if `value` is one of the three lists. Unless it is inlined, the types are compared for each field at run time.
    #[inline(always)]
    pub(in crate::codec) fn of<T: ?Sized>(value: &'v T) -> Option<Self> {
        if let Ok(list) = cast!(value, &Vec<u8>) {
            Some(Self::U8(list))
        } else if let Ok(list) = cast!(value, &Vec<f32>) {
            Some(Self::F32(list))
        } else if let Ok(list) = cast!(value, &Vec<f64>) {
            Some(Self::F64(list))
        } else {
            None
        }
    }

    pub(in crate::codec) fn len(self) -> usize {
        match self {
            Self::U8(list) => list.len(),
            Self::F32(list) => list.len(),
            Self::F64(list) => list.len(),
        }
    }

    pub(in crate::codec) fn byte_len(self) -> usize {
        match self {
            Self::U8(list) => size_of_val(list),
            Self::F32(list) => size_of_val(list),
            Self::F64(list) => size_of_val(list),
        }
    }

    /// Appends the numbers in little-endian order.
    pub(in crate::codec) fn append_to(self, out: &mut BytesMut) {
        match self {
            Self::U8(list) => out.extend_from_slice(list),
            Self::F32(list) => append_floats(list, f32::to_le_bytes, out),
            Self::F64(list) => append_floats(list, f64::to_le_bytes, out),
        }
    }
}

/// Returns whether `T` has the size of a `Vec` and a destructor. Other types cannot be lists of numbers, so a `const` condition with this
/// function compiles [`Numbers::of`] for few types.
pub(in crate::codec) const fn may_be_numbers<T>() -> bool {
    size_of::<T>() == size_of::<Vec<u8>>() && std::mem::needs_drop::<T>()
}

/// The numbers of a list that serde passes one by one: an element of another list, or a list of another type than `Vec`.
pub(in crate::codec) enum CollectedNumbers {
    U8(Vec<u8>),
    F32(Vec<f32>),
    F64(Vec<f64>),
}

impl CollectedNumbers {
    /// Returns an empty list if `element` is a reference to one of the three types of numbers.
    pub(in crate::codec) fn for_element(element: TypeId) -> Option<Self> {
        match element {
            _ if element == TypeId::of::<&u8>() => Some(Self::U8(Vec::new())),
            _ if element == TypeId::of::<&f32>() => Some(Self::F32(Vec::new())),
            _ if element == TypeId::of::<&f64>() => Some(Self::F64(Vec::new())),
            _ => None,
        }
    }

    pub(in crate::codec) fn as_numbers(&self) -> Numbers<'_> {
        match self {
            Self::U8(list) => Numbers::U8(list),
            Self::F32(list) => Numbers::F32(list),
            Self::F64(list) => Numbers::F64(list),
        }
    }
}

fn append_floats<F: Copy, const N: usize>(floats: &[F], to_bytes: impl Fn(F) -> [u8; N], out: &mut BytesMut) {
    let start = out.len();
    out.resize(start + N * floats.len(), 0);

    let (slots, _) = out[start..].as_chunks_mut();
    slots.iter_mut().zip(floats).for_each(|(slot, float)| *slot = to_bytes(*float));
}

/// A decoder that can read a list of numbers in one piece.
pub(in crate::codec) trait NumberSource {
    /// Skips the next value and returns its bytes, if it is such a list. Counts their memory.
    fn take_numbers(&mut self, number_type: NumberType) -> Result<Option<&[u8]>, CodecError>;
}

/// Returns the value that `V` would create, or `None` if the list must be read element by element.
///
/// Only serde's own visitor for `Vec<T>` is bypassed. Other visitors that return such a list can check or change its elements.
#[inline]
pub(in crate::codec) fn read_list<'de, V: Visitor<'de>>(
    source: &mut dyn NumberSource,
) -> Result<Option<V::Value>, CodecError> {
    let mut list = None::<V::Value>;
    let visitor_id = typeid::of::<V>();

    if let Ok(list) = cast!(&mut list, &mut Option<Vec<u8>>)
        && visitor_id == VisitorType::used_by::<Vec<u8>>().id
    {
        *list = source.take_numbers(NumberType::U8)?.map(<[u8]>::to_vec);
    } else if let Ok(list) = cast!(&mut list, &mut Option<Vec<f32>>)
        && visitor_id == VisitorType::used_by::<Vec<f32>>().id
    {
        *list = source.take_numbers(NumberType::F32)?.map(read_f32);
    } else if let Ok(list) = cast!(&mut list, &mut Option<Vec<f64>>)
        && visitor_id == VisitorType::used_by::<Vec<f64>>().id
    {
        *list = source.take_numbers(NumberType::F64)?.map(read_f64);
    }
    Ok(list)
}

fn read_f32(bytes: &[u8]) -> Vec<f32> {
    bytes.as_chunks().0.iter().map(|number| f32::from_le_bytes(*number)).collect()
}

fn read_f64(bytes: &[u8]) -> Vec<f64> {
    bytes.as_chunks().0.iter().map(|number| f64::from_le_bytes(*number)).collect()
}

#[cfg(test)]
mod tests {
    use std::fmt;

    use proptest::prelude::*;
    use serde::de::{Deserializer, SeqAccess};

    use super::*;
    use crate::Codec;

    type Lists = (Vec<u8>, Option<Vec<f32>>, Vec<Vec<f64>>, u8);

    proptest! {
        #[test]
        fn lists_have_the_bytes_of_bincode_and_truncated_ones_are_rejected(
            // By default, a nested list has up to 10 000 numbers, which are slow to generate.
            lists in (any::<Vec<u8>>(), any::<Option<Vec<f32>>>(), prop::collection::vec(any::<Vec<f64>>(), 0..4), any::<u8>()),
            cut in any::<prop::sample::Index>(),
        ) {
            let bytes = Codec::Bincode.encode(&lists).unwrap();
            assert_eq!(bytes, ::bincode::serde::encode_to_vec(&lists, ::bincode::config::standard()).unwrap());
            assert_eq!(Codec::Bincode.decode::<Lists>(&bytes).unwrap(), lists);
            assert!(Codec::Bincode.decode::<Lists>(&bytes[..cut.index(bytes.len())]).is_err());
        }
    }

    #[test]
    fn lists_are_read_in_one_piece() {
        // Element by element, the error would only report the bytes of the first element.
        let errors = [
            Codec::Bincode.decode::<Vec<u8>>(&[80]).unwrap_err(),
            Codec::Bincode.decode::<Vec<f32>>(&[20]).unwrap_err(),
            Codec::Bincode.decode::<Vec<f64>>(&[10]).unwrap_err(),
        ];
        assert!(errors.iter().all(|error| error.to_string().contains("80 more bytes")), "{errors:?}");
    }

    #[test]
    fn a_custom_visitor_of_a_list_is_called() {
        struct SkipZeros;
        impl<'de> Visitor<'de> for SkipZeros {
            type Value = Vec<u8>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<Vec<u8>, A::Error> {
                std::iter::from_fn(|| input.next_element().transpose())
                    .filter(|byte| !matches!(byte, Ok(0)))
                    .collect()
            }
        }
        fn skip_zeros<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<u8>, D::Error> {
            input.deserialize_seq(SkipZeros)
        }
        #[derive(serde::Deserialize)]
        struct Digits(#[serde(deserialize_with = "skip_zeros")] Vec<u8>);

        for codec in [Codec::Bincode, Codec::Named] {
            assert_eq!(
                codec.decode::<Digits>(&codec.encode(&(vec![1_u8, 0, 2])).unwrap()).unwrap().0,
                [1, 2]
            );
        }
    }
}

//! Decodes `Vec<u8>`, `Vec<f32>` and `Vec<f64>` from bincode in one piece. Element by element, serde takes up to a hundred times as long.

use std::any::TypeId;

use castaway::cast;
use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error, Visitor};

use super::bounded::{Bounded, DecodeBudget};

/// Decodes a list of any type.
#[inline]
pub(super) fn deserialize_seq<'de, D: Deserializer<'de>, V: Visitor<'de>>(
    input: D,
    visitor: V,
    budget: &'de DecodeBudget<'de>,
) -> Result<V::Value, D::Error> {
    let (mut list, visitor_id) = (None::<V::Value>, typeid::of::<V>());
    if let Ok(list) = cast!(&mut list, &mut Option<Vec<u8>>)
        && visitor_id == vec_visitor_id::<u8>()
    {
        *list = Some(read_numbers(input, budget, u8::from_le_bytes)?);
    } else if let Ok(list) = cast!(&mut list, &mut Option<Vec<f32>>)
        && visitor_id == vec_visitor_id::<f32>()
    {
        *list = Some(read_numbers(input, budget, f32::from_le_bytes)?);
    } else if let Ok(list) = cast!(&mut list, &mut Option<Vec<f64>>)
        && visitor_id == vec_visitor_id::<f64>()
    {
        *list = Some(read_numbers(input, budget, f64::from_le_bytes)?);
    } else {
        return input.deserialize_seq(Bounded::collection(visitor, budget));
    }
    Ok(list.expect("each branch sets the list"))
}

fn read_numbers<'de, D: Deserializer<'de>, T, const N: usize>(
    input: D,
    budget: &DecodeBudget<'de>,
    from_bytes: impl Fn([u8; N]) -> T,
) -> Result<Vec<T>, D::Error> {
    let bytes = budget.take_list(input, N)?;
    budget.consume_memory(bytes.len())?;
    Ok(bytes.as_chunks().0.iter().map(|number| from_bytes(*number)).collect())
}

/// Returns the type of serde's private visitor for `Vec<T>`. Other visitors that return such a list can check or change its elements.
#[inline]
fn vec_visitor_id<T: DeserializeOwned>() -> TypeId {
    Vec::<T>::deserialize(VisitorProbe).map_or_else(|VisitorId(id)| id, |_| TypeId::of::<()>())
}

/// Fails with the type of the visitor that it gets.
struct VisitorProbe;

#[derive(Debug, thiserror::Error)]
#[error("{0:?}")]
struct VisitorId(TypeId);

impl Error for VisitorId {
    fn custom<T>(_: T) -> Self {
        Self(TypeId::of::<()>())
    }
}

impl<'de> Deserializer<'de> for VisitorProbe {
    type Error = VisitorId;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, VisitorId> {
        Err(VisitorId(typeid::of::<V>()))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use std::fmt;

    use proptest::prelude::*;
    use serde::de::SeqAccess;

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

        assert_eq!(Codec::Bincode.decode::<Digits>(&[3, 1, 0, 2]).unwrap().0, [1, 2]);
    }
}

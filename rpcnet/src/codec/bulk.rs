//! Decodes `Vec<u8>`, `Vec<f32>` and `Vec<f64>` from bincode in one piece. Element by element, serde takes up to a hundred times as long.

use castaway::cast;
use serde::de::Visitor;

use super::{CodecError, decoder::Decoder, probe::VisitorType};

/// Decodes a list of any type.
///
/// Only serde's own visitor for `Vec<T>` is bypassed. Other visitors that return such a list can check or change its elements.
#[inline]
pub(super) fn deserialize_seq<'de, V: Visitor<'de>>(
    decoder: &mut Decoder<'de>,
    visitor: V,
) -> Result<V::Value, CodecError> {
    let (mut list, visitor_id) = (None::<V::Value>, typeid::of::<V>());
    if let Ok(list) = cast!(&mut list, &mut Option<Vec<u8>>)
        && visitor_id == VisitorType::used_by::<Vec<u8>>().id
    {
        *list = Some(read_numbers(decoder, u8::from_le_bytes)?);
    } else if let Ok(list) = cast!(&mut list, &mut Option<Vec<f32>>)
        && visitor_id == VisitorType::used_by::<Vec<f32>>().id
    {
        *list = Some(read_numbers(decoder, f32::from_le_bytes)?);
    } else if let Ok(list) = cast!(&mut list, &mut Option<Vec<f64>>)
        && visitor_id == VisitorType::used_by::<Vec<f64>>().id
    {
        *list = Some(read_numbers(decoder, f64::from_le_bytes)?);
    } else {
        return decoder.read_list(visitor);
    }
    Ok(list.expect("each branch sets the list"))
}

fn read_numbers<T, const N: usize>(
    decoder: &mut Decoder<'_>,
    from_bytes: impl Fn([u8; N]) -> T,
) -> Result<Vec<T>, CodecError> {
    let bytes = decoder.take_list(N)?;
    decoder.memory.consume(bytes.len())?;
    Ok(bytes.as_chunks().0.iter().map(|number| from_bytes(*number)).collect())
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

        assert_eq!(Codec::Bincode.decode::<Digits>(&[3, 1, 0, 2]).unwrap().0, [1, 2]);
    }
}

//! Encodes and decodes large [`Bytes`] without a copy.
//!
//! serde passes only slices, so the codecs recognize the type itself. `Any` needs `'static`, which serde does not demand, and
//! castaway supports only types of the standard library. The casts here are the only `unsafe` code of RpcNet.

use std::{any::TypeId, cell::RefCell};

use bytes::Bytes;
use serde::de::Visitor;

use super::probe::VisitorType;

/// The length from which `Bytes` are shared. Below it, a copy costs less than the bookkeeping.
const SHARED_BYTES_MIN: usize = 32 << 10;

/// The part of a message that a slice must fill at least, in eighths. The slice keeps the whole message in memory.
const SLICE_EIGHTHS_MIN: usize = 7;

thread_local! {
    /// The large message that this thread decodes.
    static MESSAGE: RefCell<Option<Bytes>> = const { RefCell::new(None) };
}

/// Returns `value` if it is `Bytes`, or a reference to them as in a list or map.
#[inline]
#[expect(unsafe_code, reason = "no safe cast exists for a type that may have lifetimes")]
pub(in crate::codec) fn as_bytes<T: ?Sized>(value: &T) -> Option<&Bytes> {
    let (type_id, pointer) = (typeid::of::<T>(), std::ptr::from_ref(value));

    if type_id == TypeId::of::<Bytes>() {
        // SAFETY: `typeid` ignores only lifetimes, and `Bytes` has none. So `T` is `Bytes`.
        Some(unsafe { &*pointer.cast::<Bytes>() })
    } else if type_id == TypeId::of::<&Bytes>() {
        // SAFETY: `T` is `&Bytes` with some lifetime, which outlives that of `value` and therefore that of the result.
        Some(unsafe { *pointer.cast::<&Bytes>() })
    } else {
        None
    }
}

/// Returns `value` if `T` is `Bytes`.
#[inline]
#[expect(unsafe_code, reason = "no safe cast exists for a type that may have lifetimes")]
fn as_optional_bytes<T>(value: &mut Option<T>) -> Option<&mut Option<Bytes>> {
    let is_bytes = typeid::of::<T>() == TypeId::of::<Bytes>();

    // SAFETY: `typeid` ignores only lifetimes, and `Bytes` has none. So `T` is `Bytes`.
    is_bytes.then(|| unsafe { &mut *std::ptr::from_mut(value).cast::<Option<Bytes>>() })
}

/// While this exists, the `Bytes` that this thread decodes from a message can be a slice of it.
pub(crate) struct SharedMessage {
    /// A `Deserialize` can decode another message.
    outer: Option<Bytes>,
}

impl SharedMessage {
    /// Returns `None` if the message is too small.
    #[inline]
    pub(crate) fn new(message: &Bytes) -> Option<Self> {
        if message.len() < SHARED_BYTES_MIN {
            return None;
        }

        // This fails if the thread is ending.
        MESSAGE.try_with(|current| Self { outer: current.replace(Some(message.clone())) }).ok()
    }
}

impl Drop for SharedMessage {
    fn drop(&mut self) {
        let _ = MESSAGE.try_with(|current| current.replace(self.outer.take()));
    }
}

/// Passes `bytes` to a visitor. Only the visitor of `Bytes` itself is bypassed, because others can check or change their input.
#[inline]
pub(in crate::codec) fn visit_bytes<'de, V: Visitor<'de>, E: serde::de::Error>(
    visitor: V,
    bytes: &'de [u8],
) -> Result<V::Value, E> {
    let mut value = None::<V::Value>;
    if bytes.len() >= SHARED_BYTES_MIN
        && let Some(value) = as_optional_bytes(&mut value)
        && typeid::of::<V>() == VisitorType::used_by::<Bytes>().id
    {
        *value = slice_of_message(bytes);
    }

    value.map_or_else(|| visitor.visit_borrowed_bytes(bytes), Ok)
}

/// Returns `None` if `bytes` are a small part of the message, were converted from it, or are not aligned.
fn slice_of_message(bytes: &[u8]) -> Option<Bytes> {
    // Programs read `Bytes` as `&[f32]`. A copy permits this, because allocators align it for all primitive types.
    if !bytes.as_ptr().cast::<u128>().is_aligned() {
        return None;
    }

    let slice = |message: &Bytes| {
        let (whole, part) = (message.as_ptr_range(), bytes.as_ptr_range());
        let is_inside = whole.start <= part.start && part.end <= whole.end;
        (is_inside && bytes.len() >= message.len() / 8 * SLICE_EIGHTHS_MIN).then(|| message.slice_ref(bytes))
    };
    MESSAGE.try_with(|message| message.borrow().as_ref().and_then(slice)).ok()?
}

#[cfg(test)]
mod tests {
    use std::fmt;

    use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};

    use super::*;
    use crate::Codec;

    fn large(byte: u8) -> Bytes {
        vec![byte; SHARED_BYTES_MIN].into()
    }

    /// Returns the decoded value and its message.
    fn round_trip<T: DeserializeOwned>(codec: Codec, value: &impl Serialize) -> (T, Bytes) {
        let message = codec.encode(value).unwrap();
        let _shared = SharedMessage::new(&message);
        (codec.decode(&message).unwrap(), message)
    }

    #[test]
    fn only_bytes_and_references_to_them_are_cast() {
        let bytes = large(1);

        assert_eq!(as_bytes(&bytes), Some(&bytes));
        assert_eq!(as_bytes(&&bytes), Some(&bytes));
        assert_eq!(as_bytes(&&&bytes), None);
        assert_eq!(as_bytes(&bytes[..]), None);
        assert_eq!(as_bytes(&(bytes.clone(),)), None);
        assert_eq!(as_optional_bytes(&mut Some(bytes.to_vec())), None);
    }

    #[test]
    fn bytes_that_fill_their_message_are_a_slice_of_it_only_where_they_are_aligned() {
        for codec in [Codec::Bincode, Codec::Named] {
            let mut slices = 0;

            for length in 0..align_of::<u128>() {
                let value = ("x".repeat(length), Some(large(1)), 7_u32);
                let (decoded, message): ((String, Option<Bytes>, u32), _) = round_trip(codec, &value);
                assert_eq!(decoded, value);

                let start = decoded.1.unwrap().as_ptr();
                assert!(start.cast::<u128>().is_aligned(), "{codec:?}, after {length} bytes");
                assert!(message.is_unique(), "the thread still has the message");
                slices += usize::from(message.as_ptr_range().contains(&start));
            }
            assert_eq!(slices, 1, "{codec:?}");
        }
    }

    #[test]
    fn a_small_part_does_not_keep_its_message_in_memory() {
        for codec in [Codec::Bincode, Codec::Named] {
            let value = (large(1), "x".repeat(SHARED_BYTES_MIN / 6));
            let (decoded, message): ((Bytes, String), _) = round_trip(codec, &value);

            assert_eq!(decoded, value);
            assert!(message.is_unique(), "{codec:?}");
        }
    }

    #[test]
    fn bytes_of_another_message_are_copied() {
        let other = Codec::Bincode.encode(&large(2)).unwrap();
        let _shared = SharedMessage::new(&large(1));

        assert_eq!(Codec::Bincode.decode::<Bytes>(&other).unwrap(), large(2));
    }

    #[test]
    fn a_custom_visitor_of_bytes_is_called() {
        struct FirstByte;
        impl Visitor<'_> for FirstByte {
            type Value = Bytes;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Bytes, E> {
                Ok(Bytes::copy_from_slice(&bytes[..1]))
            }
        }
        fn first_byte<'de, D: Deserializer<'de>>(input: D) -> Result<Bytes, D::Error> {
            input.deserialize_byte_buf(FirstByte)
        }
        #[derive(Deserialize)]
        struct Preview(#[serde(deserialize_with = "first_byte")] Bytes);

        for codec in [Codec::Bincode, Codec::Named] {
            assert_eq!(round_trip::<Preview>(codec, &large(1)).0.0, [1][..]);
        }
    }
}

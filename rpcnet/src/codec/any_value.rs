//! The value of a message as a trait object.
//!
//! Each function that is generic over a message is compiled again for each method of a user's program. The code around `Serialize`
//! and `Deserialize` therefore works with these objects, and is compiled once, in this crate.

use std::any::Any;

use serde::{Serialize, de::DeserializeOwned};

use super::{
    CodecError,
    bincode::{self, encoder::Encoder},
    model::erased::{ErasedDeserializer, ErasedSerialize},
};

type Result<T> = std::result::Result<T, CodecError>;

/// A value that each codec can encode.
pub(crate) trait AnyValue: ErasedSerialize + Any {
    /// Appends the value in bincode.
    fn put(&self, encoder: &mut Encoder<'_>) -> Result<()>;
}

impl<T: Serialize + 'static> AnyValue for T {
    fn put(&self, encoder: &mut Encoder<'_>) -> Result<()> {
        encoder.put_sized(self)
    }
}

pub(crate) type BoxedValue = Box<dyn AnyValue>;

/// An instance of [`read_boxed`].
pub(crate) type ReadBoxed = fn(&mut ErasedDeserializer<'_, '_>) -> Result<BoxedValue>;

/// Reads a value in an encoding with names. A `map` in place of the `match` would be two more functions per type.
pub(super) fn read_boxed<T: Serialize + DeserializeOwned + 'static>(
    deserializer: &mut ErasedDeserializer<'_, '_>,
) -> Result<BoxedValue> {
    match T::deserialize(deserializer) {
        Ok(value) => Ok(Box::new(value)),
        Err(error) => Err(error),
    }
}

/// Like [`read_boxed`], for a message in bincode.
pub(super) fn decode_boxed<T: Serialize + DeserializeOwned + 'static>(message: &[u8]) -> Result<BoxedValue> {
    match bincode::decode::<T>(message) {
        Ok(value) => Ok(Box::new(value)),
        Err(error) => Err(error),
    }
}

/// Returns the value that [`read_boxed`] or [`decode_boxed`] has returned for the same `T`.
#[inline(never)]
pub(super) fn unbox<T: 'static>(decoded: Result<BoxedValue>) -> Result<T> {
    let value: Box<dyn Any> = decoded?;
    match value.downcast() {
        Ok(value) => Ok(*value),
        Err(_) => unreachable!("the value was read as this type"),
    }
}

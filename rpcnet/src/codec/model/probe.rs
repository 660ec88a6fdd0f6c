//! Finds the private visitors of serde by running a `Deserialize` that uses them.

use std::any::{TypeId, type_name};

use serde::de::{DeserializeOwned, Deserializer, Error, Visitor};

/// The type of a visitor.
#[derive(Debug, thiserror::Error)]
#[error("{name}")]
pub(in crate::codec) struct VisitorType {
    pub(in crate::codec) id: TypeId,
    pub(in crate::codec) name: &'static str,
}

impl VisitorType {
    /// Returns the first visitor that `T` passes to a deserializer.
    #[inline]
    pub(in crate::codec) fn used_by<T: DeserializeOwned>() -> Self {
        T::deserialize(Probe).err().unwrap_or_else(Self::of::<()>)
    }

    fn of<V>() -> Self {
        Self { id: typeid::of::<V>(), name: type_name::<V>() }
    }
}

impl Error for VisitorType {
    fn custom<T>(_: T) -> Self {
        Self::of::<()>()
    }
}

/// Fails with the type of the visitor that it gets.
struct Probe;

impl<'de> Deserializer<'de> for Probe {
    type Error = VisitorType;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, VisitorType> {
        Err(VisitorType::of::<V>())
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    }
}

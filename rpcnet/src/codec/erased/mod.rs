//! A serializer and a deserializer whose format is a trait object.
//!
//! The `Serialize` and `Deserialize` of each type are compiled once per serializer and deserializer. JSON and the trace of a
//! type share these two, and all work that does not depend on the type is in functions that are compiled only once.

mod deserializer;
mod serializer;

pub(crate) use deserializer::{ErasedDeserializer, Hint, Source, Token};
pub(crate) use serializer::{ErasedSerialize, Event, Sink};

/// A type of serde's data model that contains no other values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scalar {
    Unit,
    Bool,
    Unsigned { bits: u32 },
    Signed { bits: u32 },
    F32,
    F64,
    Char,
    String,
    Bytes,
}

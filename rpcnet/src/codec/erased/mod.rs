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

/// The visitor of a `deserialize_any`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AnyVisitor {
    /// Copies the value into a buffer, which serde converts later: for `untagged`, `tag` and `flatten`.
    Buffer,
    /// Creates a common type that contains no types of the user, so that the sender does not have to check it.
    SelfContained,
    Unknown,
}

impl AnyVisitor {
    /// The visitors are private, so only the names of their types identify them.
    fn from_name(name: &str) -> Self {
        if name.contains("ContentVisitor") {
            Self::Buffer
        } else if ["serde_json::", "rust_decimal::"]
            .iter()
            .any(|path| name.trim_start_matches('<').starts_with(path))
        {
            Self::SelfContained
        } else {
            Self::Unknown
        }
    }
}

//! A serializer and a deserializer whose format is a trait object.
//!
//! The `Serialize` and `Deserialize` of each type are compiled once per serializer and deserializer. JSON and the trace of a
//! type share these two, and all work that does not depend on the type is in functions that are compiled only once.

mod deserializer;
mod serializer;
mod source;

use std::sync::LazyLock;

use super::probe::VisitorType;

pub(crate) use deserializer::ErasedDeserializer;
pub(crate) use serializer::{Borrowed, ErasedSerialize, ErasedSerializer, Event, Sink};
pub(crate) use source::{Hint, Source, Token};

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

/// The module of the visitors that fill serde's buffer. It is private, so any version of serde can rename it and its types.
static BUFFER_MODULE: LazyLock<&str> = LazyLock::new(|| {
    #[derive(serde::Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Empty,
    }

    let name = VisitorType::used_by::<Untagged>().name;
    let path = name.split_once('<').map_or(name, |(path, _)| path);
    path.rsplit_once("::").map_or(path, |(module, _)| module)
});

impl AnyVisitor {
    /// The visitors are private, so only the names of their types identify them.
    fn from_name(name: &str) -> Self {
        // Crates such as serde_with have a copy of serde's visitor.
        if name.starts_with(*BUFFER_MODULE) || name.contains("ContentVisitor") {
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

/// Whether the order of a collection is part of its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Significant,
    Arbitrary,
}

impl Order {
    /// Returns the order of the collection that an iterator of this type reads, if it is known.
    ///
    /// serde writes a set like a list, so only the name of its iterator identifies it.
    pub(crate) fn of_iterator(mut name: &str) -> Option<Self> {
        const ADAPTERS: [&str; 5] =
            ["map::Map<", "cloned::Cloned<", "copied::Copied<", "filter::Filter<", "filter_map::FilterMap<"];
        const ARBITRARY: [&str; 5] = [
            "std::collections::hash::",
            "alloc::collections::btree::set::",
            "alloc::collections::binary_heap::",
            "hashbrown::",
            "indexmap::set::",
        ];
        const SIGNIFICANT: [&str; 2] = ["core::slice::", "alloc::vec::"];

        while let Some(adapter) = name.strip_prefix("core::iter::adapters::") {
            name = ADAPTERS.iter().find_map(|known| adapter.strip_prefix(known))?;
        }

        let is_in = |modules: &[&str]| modules.iter().any(|module| name.starts_with(module));
        if is_in(&ARBITRARY) {
            Some(Self::Arbitrary)
        } else {
            is_in(&SIGNIFICANT).then_some(Self::Significant)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffers_of_serde_are_recognized_under_any_name() {
        #[derive(serde::Deserialize)]
        #[serde(tag = "kind")]
        enum Tagged {
            Empty,
        }

        let renamed = VisitorType::used_by::<Tagged>().name.replace("ContentVisitor", "Collector");
        assert_eq!(AnyVisitor::from_name(&renamed), AnyVisitor::Buffer);
        assert_eq!(AnyVisitor::from_name("orders::Collector"), AnyVisitor::Unknown);
    }
}

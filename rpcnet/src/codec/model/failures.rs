//! Records the errors that a `Deserialize` creates.
//!
//! For `tag`, `untagged` and `flatten`, serde converts a buffer of its own, and calls the codec only to create an error. It also
//! discards some of these errors. So they are the only view into this conversion.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
};

use serde::de::Unexpected;

use super::hash::hash;

/// The number of recent failures that are kept. An `untagged` enum fails once per variant.
const RECENT_MAX: usize = 32;

thread_local! {
    /// `None` outside of [`Failures::observe`].
    static FAILURES: RefCell<Option<Failures>> = const { RefCell::new(None) };
}

/// The errors of one decoding.
#[derive(Default)]
pub(in crate::codec) struct Failures {
    pub(in crate::codec) count: usize,
    /// Starts with the last one.
    pub(in crate::codec) recent: VecDeque<Failure>,
    /// A hash of all messages.
    pub(in crate::codec) digest: u64,
    /// The enums without a tag that have found none of their variants, by the hash of their message.
    pub(in crate::codec) unmatched: BTreeMap<u64, Unmatched>,
    /// The last missing field, unless a value was rejected since then.
    missing: Option<&'static str>,
}

/// An enum that has found none of its variants.
#[derive(Clone, Copy, Default)]
pub(in crate::codec) struct Unmatched {
    pub(in crate::codec) count: usize,
    /// False for an enum whose variants are the names of members, and which is therefore flattened.
    pub(in crate::codec) is_untagged: bool,
    /// A field that a variant has missed the last time.
    pub(in crate::codec) missing: Option<&'static str>,
}

/// The cause of an error.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(in crate::codec) enum Failure {
    /// The type needs another kind of value.
    Type(Found),
    /// The type needs another value of this kind.
    Value(Found),
    /// Also contains the known variants.
    UnknownVariant(Found, &'static [&'static str]),
    Missing(&'static str),
    Duplicate(&'static str),
    /// An error with only a message. An `untagged` enum creates one after those of its variants.
    Custom,
    /// An error of the codec itself.
    Unreadable,
}

/// An error about a field, an element or a variant. A trace finds required fields and aliases through these errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FieldError {
    Missing(&'static str),
    Duplicate(&'static str),
    /// A tuple or list has too few or too many elements.
    Length,
    /// Contains the known variants.
    UnknownVariant(&'static [&'static str]),
}

impl Failure {
    pub(in crate::codec) fn field_error(self) -> Option<FieldError> {
        match self {
            Self::Missing(field) => Some(FieldError::Missing(field)),
            Self::Duplicate(field) => Some(FieldError::Duplicate(field)),
            Self::Value(Found::List) => Some(FieldError::Length),
            Self::UnknownVariant(_, known) => Some(FieldError::UnknownVariant(known)),
            _ => None,
        }
    }
}

/// A value in an error.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(in crate::codec) enum Found {
    Null,
    Bool(bool),
    Integer(i128),
    Float {
        bits: u64,
    },
    /// serde's buffers borrow their strings, so the address identifies a string of the message.
    String {
        address: usize,
    },
    List,
    Map,
    Other,
}

impl From<Unexpected<'_>> for Found {
    fn from(found: Unexpected<'_>) -> Self {
        match found {
            Unexpected::Unit => Self::Null,
            Unexpected::Bool(value) => Self::Bool(value),
            Unexpected::Unsigned(value) => Self::Integer(value.into()),
            Unexpected::Signed(value) => Self::Integer(value.into()),
            Unexpected::Float(value) => Self::Float { bits: value.to_bits() },
            Unexpected::Str(value) => Self::String { address: value.as_ptr().addr() },
            Unexpected::Seq => Self::List,
            Unexpected::Map => Self::Map,
            _ => Self::Other,
        }
    }
}

/// Restores the failures of an outer decoding, because a `Deserialize` can decode another message.
struct Outer(Option<Failures>);

impl Drop for Outer {
    fn drop(&mut self) {
        FAILURES.set(self.0.take());
    }
}

impl Failures {
    /// Also returns the errors that `decode` creates.
    #[inline]
    pub(in crate::codec) fn observe<T>(decode: impl FnOnce() -> T) -> (T, Self) {
        let _outer = Outer(FAILURES.replace(Some(Self::default())));
        (decode(), FAILURES.take().unwrap_or_default())
    }

    pub(in crate::codec) fn last_field_error(&self) -> Option<FieldError> {
        self.recent.iter().find_map(|failure| failure.field_error())
    }

    pub(in crate::codec) fn has_unknown_variant(&self) -> bool {
        self.recent.iter().any(|failure| matches!(failure, Failure::UnknownVariant(..)))
    }

    pub(super) fn record(failure: Failure, text: &str) {
        let _ = FAILURES.try_with(|failures| {
            if let Some(failures) = &mut *failures.borrow_mut() {
                failures.add(failure, text);
            }
        });
    }

    fn add(&mut self, failure: Failure, text: &str) {
        self.count += 1;
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front(failure);
        self.digest = hash((self.digest, text));

        let is_untagged = text.starts_with("data did not match any variant");
        match failure {
            Failure::Custom if is_untagged || text.ends_with("found in flattened data") => {
                let unmatched = self.unmatched.entry(hash(text)).or_default();
                *unmatched = Unmatched { count: unmatched.count + 1, is_untagged, missing: self.missing };
            }
            Failure::Missing(field) => self.missing = Some(field),
            Failure::Type(Found::Map) | Failure::Custom => {}
            _ => self.missing = None,
        }
    }
}

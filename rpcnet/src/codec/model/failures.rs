//! Records the errors that a `Deserialize` creates.
//!
//! For `tag`, `untagged` and `flatten`, serde converts a buffer of its own, and calls the codec only to create an error. It also
//! discards some of these errors. So they are the only view into this conversion.

use std::{
    cell::RefCell,
    collections::{BTreeSet, VecDeque},
};

use serde::de::Unexpected;

/// The number of recent failures that are kept. An `untagged` enum fails once per variant.
const RECENT_MAX: usize = 32;

/// The length of the longest name of a variant that is kept.
const UNKNOWN_BYTES_MAX: usize = 128;

thread_local! {
    /// `None` without an [`Observer`].
    static FAILURES: RefCell<Option<Failures>> = const { RefCell::new(None) };
}

/// The errors of one decoding.
#[derive(Default)]
pub(in crate::codec) struct Failures {
    pub(in crate::codec) count: usize,
    /// Starts with the last one.
    pub(in crate::codec) recent: VecDeque<Failure>,
    /// The names that no variant has, and the digits of the integers that were out of range.
    pub(in crate::codec) unknown: BTreeSet<String>,
    /// Whether a flattened enum has found none of its variants.
    pub(in crate::codec) lacks_variant: bool,
}

/// The cause of an error.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(in crate::codec) enum Failure {
    /// The type needs another kind of value.
    Type(Found),
    /// The type needs another value of this kind.
    Value(Found),
    UnknownVariant(Found),
    Missing(&'static str),
    Duplicate(&'static str),
    /// An error with only a message. An `untagged` enum creates one after those of its variants.
    Custom,
    /// An error of the codec itself.
    Unreadable,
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

/// Collects the errors that this thread creates. It restores an outer observer, because a `Deserialize` can decode another message.
pub(in crate::codec) struct Observer {
    outer: Option<Failures>,
}

impl Observer {
    pub(in crate::codec) fn finish(self) -> Failures {
        FAILURES.take().unwrap_or_default()
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        FAILURES.set(self.outer.take());
    }
}

impl Failures {
    pub(in crate::codec) fn observer() -> Observer {
        Observer { outer: FAILURES.replace(Some(Self::default())) }
    }

    /// Records an error. `text` is the name of an unknown variant, or else the message.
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

        match failure {
            Failure::UnknownVariant(_) if text.len() <= UNKNOWN_BYTES_MAX => {
                _ = self.unknown.insert(text.to_owned());
            }
            Failure::Value(Found::Integer(number)) => _ = self.unknown.insert(number.to_string()),
            Failure::Custom => self.lacks_variant |= text.ends_with("found in flattened data"),
            _ => {}
        }
    }
}

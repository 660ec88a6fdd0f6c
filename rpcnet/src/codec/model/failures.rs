//! Records the errors that a `Deserialize` creates.
//!
//! For `tag`, `untagged` and `flatten`, serde converts a buffer of its own, and calls the codec only to create an error. It also
//! discards some of these errors. So they are the only view into this conversion.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeSet, VecDeque},
};

use serde::de::Unexpected;

use super::hash::hash;

/// The number of recent failures that are kept. An `untagged` enum fails once per variant.
const RECENT_MAX: usize = 32;

thread_local! {
    /// `None` without an [`Observer`].
    static FAILURES: RefCell<Option<Failures>> = const { RefCell::new(None) };
    static LAST_CONTAINER: Cell<usize> = const { Cell::new(0) };
}

/// The errors of one decoding.
#[derive(Default)]
pub(in crate::codec) struct Failures {
    pub(in crate::codec) count: usize,
    /// Starts with the last one.
    pub(in crate::codec) recent: VecDeque<Failure>,
    /// A hash of all messages.
    pub(in crate::codec) digest: u64,
    /// The places of the containers in which an enum without a tag has found none of its variants.
    pub(in crate::codec) without_variant: BTreeSet<usize>,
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

    /// Records the place of a container that has ended. serde converts the buffers with its content next.
    #[inline]
    pub(in crate::codec) fn end_container(place: usize) {
        LAST_CONTAINER.set(place);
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
        self.digest = hash((self.digest, text));

        if failure == Failure::Custom
            && (text.ends_with("found in flattened data")
                || text.starts_with("data did not match any variant"))
        {
            self.without_variant.insert(LAST_CONTAINER.get());
        }
    }
}

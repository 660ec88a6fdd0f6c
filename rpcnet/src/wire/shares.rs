//! The part of a connection's limits that each caller holds.

use std::{collections::BTreeMap, num::NonZeroU32};

/// The caller for which a client makes a call, or `None` for the client itself.
pub(crate) type Origin = Option<NonZeroU32>;

/// The use of one limit of a connection, as a new call finds it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LimitUse {
    pub(crate) max: usize,
    /// Whether the server has set less than the default.
    pub(crate) is_lowered: bool,
    /// The use of all callers.
    pub(crate) total: usize,
    /// The use of the call's origin.
    pub(crate) held: usize,
    pub(crate) needed: usize,
}

impl LimitUse {
    /// Returns whether the call has to wait for this limit.
    pub(crate) fn is_full(&self) -> bool {
        self.needed > 0 && self.total + self.needed > self.max
    }
}

/// An amount of `calls_max` and of `buffered_bytes_max`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Share {
    pub(super) calls: usize,
    pub(super) bytes: usize,
}

/// The shares of the origins that have calls.
#[derive(Debug, Default)]
pub(super) struct Shares(BTreeMap<Origin, Share>);

impl Shares {
    pub(super) fn get(&self, origin: Origin) -> Share {
        self.0.get(&origin).copied().unwrap_or_default()
    }

    pub(super) fn add_call(&mut self, origin: Origin, bytes: usize) {
        let share = self.0.entry(origin).or_default();
        share.calls += 1;
        share.bytes += bytes;
    }

    pub(super) fn release(&mut self, origin: Origin, released: Share) {
        let Some(share) = self.0.get_mut(&origin) else { return };
        share.calls -= released.calls;
        share.bytes -= released.bytes;

        if share.calls == 0 {
            self.0.remove(&origin);
        }
    }
}

//! Remembers the methods whose calls all workers refuse, for example because of a wrong token.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use rpcnet::MethodId;

/// Decides whether a refused call goes to another worker.
///
/// This helps if one worker has an old version or a wrong access rule. If the call itself is wrong, it only multiplies the load.
#[derive(Debug, Default)]
pub(super) struct CommonRefusals {
    /// Until when the refused calls of each method are not retried.
    until: BTreeMap<MethodId, Instant>,
}

impl CommonRefusals {
    const DURATION: Duration = Duration::from_secs(10);
    /// The maximum number of methods. Untyped calls can have any number of names.
    const METHODS_MAX: usize = 1_024;

    /// Records that each of several workers has refused a call.
    pub(super) fn insert(&mut self, now: Instant, method: MethodId) {
        if self.until.len() >= Self::METHODS_MAX {
            self.until.clear();
        }
        self.until.insert(method, now + Self::DURATION);
    }

    pub(super) fn contains(&self, now: Instant, method: MethodId) -> bool {
        self.until.get(&method).is_some_and(|until| now < *until)
    }
}

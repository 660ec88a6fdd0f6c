//! Remembers that all workers refuse the calls of a method, for example because of a wrong token.

use std::time::{Duration, Instant};

use rpcnet::CallOptions;

use crate::balance::hash_key;

/// Decides whether a refused call goes to another worker.
///
/// This helps if one worker has an old version or a wrong access rule. If the call itself is wrong, it only multiplies the load.
/// Callers are distinguished by their tokens, because a gateway sends the calls of many through one client.
#[derive(Debug, Default)]
pub(super) struct CommonRefusals {
    /// The callers whose refused calls are not retried, and until when. The newest is the first.
    callers: Vec<(Option<u64>, Instant)>,
}

impl CommonRefusals {
    const DURATION: Duration = Duration::from_secs(10);
    /// A further caller replaces the oldest one, whose next refused call then tries several workers again.
    const CALLERS_MAX: usize = 16;

    /// Records that each of several workers has refused a call.
    pub(super) fn insert(&mut self, now: Instant, call: &CallOptions) {
        self.remove(call);
        self.callers.truncate(Self::CALLERS_MAX - 1);
        self.callers.insert(0, (caller_of(call), now + Self::DURATION));
    }

    /// Records that a worker has accepted a call of this caller.
    #[inline]
    pub(super) fn remove(&mut self, call: &CallOptions) {
        if !self.callers.is_empty() {
            let caller = caller_of(call);
            self.callers.retain(|(other, _)| *other != caller);
        }
    }

    pub(super) fn contains(&self, now: Instant, call: &CallOptions) -> bool {
        self.callers.iter().any(|(caller, until)| now < *until && *caller == caller_of(call))
    }
}

fn caller_of(call: &CallOptions) -> Option<u64> {
    Some(hash_key(call.get_metadata()?.get("authorization")?.as_bytes()))
}

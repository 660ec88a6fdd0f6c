//! Remembers that all workers refuse the calls of a method, for example because of a wrong token.

use std::time::{Duration, Instant};

/// Decides whether a refused call goes to another worker.
///
/// This helps if one worker has an old version or a wrong access rule. If the call itself is wrong, it only multiplies the load.
#[derive(Debug, Default)]
pub(super) struct CommonRefusals {
    /// Until when refused calls are not retried.
    until: Option<Instant>,
}

impl CommonRefusals {
    const DURATION: Duration = Duration::from_secs(10);

    /// Records that each of several workers has refused a call.
    pub(super) fn insert(&mut self, now: Instant) {
        self.until = Some(now + Self::DURATION);
    }

    pub(super) fn contains(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }
}

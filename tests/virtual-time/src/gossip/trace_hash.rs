//! A hash of all events of a run, which detects any difference between two runs.

use std::time::Duration;

/// An FNV-1a hash over 64-bit words instead of bytes. A few collisions are acceptable, because the hash only compares runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TraceHash(u64);

impl Default for TraceHash {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl TraceHash {
    pub(crate) fn update(&mut self, at: Duration, node: u32, words: [u64; 3]) {
        for word in [at.as_nanos() as u64, u64::from(node)].into_iter().chain(words) {
            self.0 = (self.0 ^ word).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23);
        }
    }

    pub(crate) fn value(self) -> u64 {
        self.0
    }
}

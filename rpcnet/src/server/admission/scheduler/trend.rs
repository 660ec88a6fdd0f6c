//! Recognizes a queue that keeps growing.
//!
//! Only a new maximum starts a growth. A short pause, a full connection or too long a wait prolongs it.
//!
//! The queue of a fixed number of busy callers is long, but does not grow, and that of a burst has its peak
//! between two looks.

use std::time::{Duration, Instant};

/// The lengths of a queue since it was last empty.
#[derive(Debug, Default)]
pub(super) struct Trend {
    starts: u32,
    /// The calls that found the queue full. They would have made it longer.
    overflows: usize,
    /// The highest of the lengths that are sampled every `STARTS` starts.
    len_max: usize,
    /// The highest length at any start.
    len_peak: usize,
    looked_at: Option<Instant>,
    /// The longest timeout of the calls that have arrived since the last look.
    timeout_max: Duration,
    is_growing: bool,
    grown_at: Option<Instant>,
    /// For how many more starts the last growth can count: as many as calls were waiting.
    held_starts: usize,
    /// For how many more starts a connection counts as full.
    full_starts: u32,
}

impl Trend {
    /// The number of starts between two looks at the length. An overload of 20 % then adds more calls than chance does.
    const STARTS: u32 = 128;
    /// The number of starts for which a connection counts as full. Calls that move between servers leave it briefly.
    const FULL_STARTS: u32 = 4 * Self::STARTS;
    /// The growth can pause for an eighth of the timeout, and at most for this time. The oldest calls wait that much longer.
    const PAUSES_PER_TIMEOUT: u32 = 8;
    const PAUSE_MAX: Duration = Duration::from_secs(2);

    pub(super) fn is_growing(&self) -> bool {
        self.is_growing
    }

    pub(super) fn handle_queued(&mut self, timeout: Option<Duration>) {
        self.timeout_max = self.timeout_max.max(timeout.unwrap_or(Duration::MAX));
    }

    pub(super) fn handle_overflow(&mut self) {
        self.overflows += 1;
    }

    pub(super) fn handle_connection_full(&mut self) {
        self.full_starts = Self::FULL_STARTS;
    }

    pub(super) fn handle_started(&mut self, now: Instant, queued: usize) {
        let len = queued + self.overflows;
        self.starts = self.starts.wrapping_add(1);
        self.len_peak = self.len_peak.max(len);

        self.full_starts = self.full_starts.saturating_sub(1);
        self.held_starts = self.held_starts.saturating_sub(1);

        if !self.starts.is_multiple_of(Self::STARTS) {
            return;
        }
        let Some(looked_at) = self.looked_at.replace(now) else {
            self.len_max = len;
            return;
        };

        let has_passed_peak = len + Self::STARTS as usize / 4 < self.len_peak;
        let has_grown = len > self.len_max + 4 && !has_passed_peak;
        if has_grown {
            (self.grown_at, self.held_starts) = (Some(now), queued);
        }

        // A queue stops growing when its connection is full. Further calls then wait in their client.
        let may_grow_in_client = self.held_starts > 0 && self.full_starts > 0;

        // Oldest first is of no use if no new call would start in time.
        let interval = now.saturating_duration_since(looked_at) / Self::STARTS;
        let timeout = std::mem::take(&mut self.timeout_max);
        let is_too_long =
            !timeout.is_zero() && interval.as_secs_f64() * queued as f64 > timeout.as_secs_f64();

        // With short calls, the looks are so frequent that calls which move between servers hide a slow growth.
        let pause_max = (timeout / Self::PAUSES_PER_TIMEOUT).min(Self::PAUSE_MAX);
        let is_pause = self.grown_at.is_some_and(|at| now.saturating_duration_since(at) < pause_max);

        self.is_growing = has_grown || self.is_growing && (is_pause || may_grow_in_client || is_too_long);
        self.len_max = self.len_max.max(len);
    }
}

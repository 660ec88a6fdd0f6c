//! Recognizes a queue that keeps growing.
//!
//! Only a new maximum counts. The queue of a fixed number of busy callers is long, but does not grow, and that of a burst has its peak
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
    /// The longest timeout of a call that has waited.
    timeout_max: Duration,
    is_growing: bool,
}

impl Trend {
    /// The number of starts between two looks at the length. An overload of 20 % then adds more calls than chance does.
    const STARTS: u32 = 128;

    pub(super) fn is_growing(&self) -> bool {
        self.is_growing
    }

    pub(super) fn handle_queued(&mut self, timeout: Option<Duration>) {
        self.timeout_max = self.timeout_max.max(timeout.unwrap_or(Duration::MAX));
    }

    pub(super) fn handle_overflow(&mut self) {
        self.overflows += 1;
    }

    pub(super) fn handle_started(&mut self, now: Instant, queued: usize) {
        let len = queued + self.overflows;
        self.starts = self.starts.wrapping_add(1);
        self.len_peak = self.len_peak.max(len);

        if !self.starts.is_multiple_of(Self::STARTS) {
            return;
        }
        let Some(looked_at) = self.looked_at.replace(now) else {
            self.len_max = len;
            return;
        };

        let has_passed_peak = len + Self::STARTS as usize / 4 < self.len_peak;
        let has_grown = len > self.len_max + 4 && !has_passed_peak;

        // A queue stops growing when the connections are full. Oldest first is of no use if no new call would then start in time.
        let interval = now.saturating_duration_since(looked_at) / Self::STARTS;
        let is_too_long = interval.as_secs_f64() * queued as f64 > self.timeout_max.as_secs_f64();

        self.is_growing = has_grown || self.is_growing && is_too_long;
        self.len_max = self.len_max.max(len);
    }
}

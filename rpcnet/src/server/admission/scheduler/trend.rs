//! Recognizes a queue that keeps growing.
//!
//! Only a new maximum counts. The queue of a fixed number of busy callers is long, but does not grow, and that of a burst has its peak
//! between two looks.

/// The lengths of a queue since it was last empty.
#[derive(Debug, Default)]
pub(super) struct Trend {
    starts: usize,
    /// The calls that found the queue full. They would have made it longer.
    overflows: usize,
    /// The highest of the lengths that are sampled every `STARTS` starts.
    len_max: usize,
    /// The highest length at any start.
    len_peak: usize,
    /// For how many more starts the queue counts as growing.
    growing_starts: usize,
}

impl Trend {
    /// The number of starts between two looks at the length. An overload of 20 % then adds more calls than chance does.
    const STARTS: usize = 128;

    pub(super) fn is_growing(&self) -> bool {
        self.growing_starts > 0
    }

    pub(super) fn handle_overflow(&mut self) {
        self.overflows += 1;
    }

    /// A new maximum counts for as many starts as calls wait, unless the queue shrinks. The length of a long queue varies much, because
    /// calls move between servers, and it stops growing when the connections are full.
    pub(super) fn handle_started(&mut self, queued: usize) {
        let len = queued + self.overflows;
        self.starts = self.starts.wrapping_add(1);
        self.len_peak = self.len_peak.max(len);

        let has_passed_peak = len + (Self::STARTS / 4).max(self.len_peak / 4) < self.len_peak;
        self.growing_starts = if has_passed_peak { 0 } else { self.growing_starts.saturating_sub(1) };

        if self.starts.is_multiple_of(Self::STARTS) {
            if self.starts > Self::STARTS && len > self.len_max + 4 && !has_passed_peak {
                self.growing_starts = Self::STARTS.max(queued);
            }
            self.len_max = self.len_max.max(len);
        }
    }
}

//! Shows whether the number of calls of a method still rises. It is constant during a batch job, and falls after a burst.

use std::time::Instant;

use super::{NOISE_TIME, RECENT_CALLS, SAMPLE_CALLS};

/// The number of running and waiting calls at the ends of the last two periods.
#[derive(Debug, Default)]
pub(super) struct Demand {
    earlier: usize,
    last: usize,
    /// The calls that have ended in the current period.
    ended_calls: usize,
    compared_at: Option<Instant>,
}

impl Demand {
    /// Records that a call has ended and `calls` others remain. Returns whether this shows a period without an increase.
    #[inline]
    pub(super) fn handle_ended(&mut self, now: Instant, calls: usize) -> bool {
        // Calls that return together, as those of a group commit do, would look like a decrease.
        self.ended_calls += 1;
        if self.compared_at.is_some_and(|at| now < at + NOISE_TIME) {
            return false;
        }
        self.compared_at = Some(now);

        // Other methods pass the queue until this shows the end of a burst, so a period is a small part of the time in the line.
        if self.ended_calls >= (calls / RECENT_CALLS as usize).max(SAMPLE_CALLS as usize) {
            (self.earlier, self.last, self.ended_calls) = (self.last, calls, 0);
        }
        calls <= self.earlier
    }
}

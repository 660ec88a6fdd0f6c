//! The limits of the search for a worker with room.

use std::time::{Duration, Instant};

/// The number of workers that one search tries at least and at most. In between, it ends when it has taken half of the expected wait.
pub(crate) const TRIES_RANGE: (usize, usize) = (2, 16);

/// Limits the searches of a method that find no room. During an overload of all workers, they would only multiply the messages.
#[derive(Debug)]
pub(crate) struct SearchBudget {
    first: Debt,
    /// The searches after a wait. Thousands of waiting calls must not take the first search from a new one.
    repeated: Debt,
}

/// The recent refusals of searches that have found no room.
#[derive(Debug, Clone, Copy)]
struct Debt {
    refusals: f64,
    updated_at: Instant,
}

impl SearchBudget {
    /// Returns the number of refusals that one counts as. After a long wait at one worker, room at another is unlikely.
    pub(crate) fn cost(expected_wait: Duration) -> u32 {
        if expected_wait < Duration::from_millis(250) { 1 } else { 10 }
    }

    pub(crate) fn new(now: Instant) -> Self {
        let debt = Debt { refusals: 0.0, updated_at: now };
        Self { first: debt, repeated: debt }
    }

    /// Returns whether a new call can search.
    #[inline]
    pub(crate) fn permits_search(&mut self, now: Instant) -> bool {
        self.first.is_within_budget(now)
    }

    /// Returns whether a search can go on after this number of tries. A waiting call can always find a worker that has joined.
    pub(crate) fn permits_try(&mut self, now: Instant, has_waited: bool, tries: usize) -> bool {
        has_waited && tries < TRIES_RANGE.0 || self.debt(has_waited).is_within_budget(now)
    }

    /// Counts refusals. A negative number takes them back.
    pub(crate) fn add(&mut self, now: Instant, has_waited: bool, refusals: f64) {
        self.debt(has_waited).add(now, refusals);
    }

    fn debt(&mut self, has_waited: bool) -> &mut Debt {
        if has_waited { &mut self.repeated } else { &mut self.first }
    }
}

impl Debt {
    /// The useless refusals per second, and in one burst.
    const REFUSALS_MAX: f64 = 1_000.0;

    #[inline]
    fn is_within_budget(&mut self, now: Instant) -> bool {
        self.refusals < Self::REFUSALS_MAX || self.add(now, 0.0) < Self::REFUSALS_MAX
    }

    fn add(&mut self, now: Instant, refusals: f64) -> f64 {
        let forgiven = now.saturating_duration_since(self.updated_at).as_secs_f64() * Self::REFUSALS_MAX;

        self.refusals = ((self.refusals - forgiven).max(0.0) + refusals).clamp(0.0, 2.0 * Self::REFUSALS_MAX);
        self.updated_at = self.updated_at.max(now);
        self.refusals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_calls_try_two_workers_when_their_budget_is_spent_and_leave_that_of_new_calls() {
        let now = Instant::now();
        let mut budget = SearchBudget::new(now);
        budget.debt(true).add(now, 20_000.0);

        assert_eq!([1, 2].map(|tries| budget.permits_try(now, true, tries)), [true, false]);
        assert!(budget.permits_search(now) && budget.permits_try(now, false, 15));
        assert!(budget.permits_try(now + Duration::from_secs(2), true, 15));
    }
}

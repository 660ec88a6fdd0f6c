//! Counts that expire after a fixed time.

use std::time::Instant;

/// A ring of `SLOTS` values, each of which collects the data of `SLOT_SECONDS`.
///
/// A slot expires as a whole, so the window covers between `SLOTS - 1` and `SLOTS` slots of time. A time before that of an
/// earlier call counts for the current slot, because threads read the clock before they take a lock.
#[derive(Debug)]
pub(crate) struct SlidingWindow<T, const SLOTS: usize, const SLOT_SECONDS: u64> {
    slots: [T; SLOTS],
    /// The number of the current slot, counted from `started_at`.
    current: u64,
    started_at: Instant,
}

impl<T: Default, const SLOTS: usize, const SLOT_SECONDS: u64> SlidingWindow<T, SLOTS, SLOT_SECONDS> {
    /// Creates an empty window whose first slot starts at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Self { slots: std::array::from_fn(|_| T::default()), current: 0, started_at: now }
    }

    /// Returns the slot that collects the data of `now`.
    pub(crate) fn current(&mut self, now: Instant) -> &mut T {
        self.advance(now);
        &mut self.slots[Self::index(self.current)]
    }

    /// Returns all slots in any order. Those that have expired are empty.
    pub(crate) fn slots(&mut self, now: Instant) -> &[T; SLOTS] {
        self.advance(now);
        &self.slots
    }

    /// Returns whether a whole window has passed since the end of the last slot that was used.
    pub(crate) fn is_idle(&self, now: Instant) -> bool {
        self.slots_passed(now) > SLOTS as u64
    }

    fn advance(&mut self, now: Instant) {
        let passed = self.slots_passed(now);

        for step in 1..=passed.min(SLOTS as u64) {
            self.slots[Self::index(self.current + step)] = T::default();
        }
        self.current += passed;
    }

    fn slots_passed(&self, now: Instant) -> u64 {
        let number = now.saturating_duration_since(self.started_at).as_secs() / SLOT_SECONDS;
        number.saturating_sub(self.current)
    }

    fn index(number: u64) -> usize {
        (number % SLOTS as u64) as usize
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    /// Three slots of 2 s.
    type Window = SlidingWindow<usize, 3, 2>;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn total(window: &mut Window, now: Instant) -> usize {
        window.slots(now).iter().sum()
    }

    #[test]
    fn a_slot_expires_one_window_after_its_start() {
        let start = Instant::now();
        let mut window = Window::new(start);
        *window.current(start + ms(1_999)) += 1;
        *window.current(start + ms(2_000)) += 10;

        let totals = [5_999, 6_000, 7_999, 8_000].map(|millis| total(&mut window, start + ms(millis)));
        assert_eq!(totals, [11, 10, 10, 0]);
    }

    #[test]
    fn an_earlier_time_counts_for_the_current_slot() {
        let start = Instant::now();
        let mut window = Window::new(start);
        *window.current(start + ms(4_000)) += 1;
        *window.current(start) += 1;

        assert_eq!(total(&mut window, start + ms(9_999)), 2);
    }

    #[test]
    fn is_idle_one_window_after_the_end_of_the_last_used_slot() {
        let start = Instant::now();
        let mut window = Window::new(start);
        *window.current(start + ms(2_000)) += 1;

        assert!(!window.is_idle(start + ms(9_999)));
        assert!(window.is_idle(start + ms(10_000)));
    }

    proptest! {
        #[test]
        fn contains_exactly_the_data_of_the_last_slots(pauses in prop::collection::vec(0..9_000_u64, 1..100)) {
            let start = Instant::now();
            let mut window = Window::new(start);
            let mut elapsed = 0;
            let mut used_slots = Vec::new();

            for pause in pauses {
                elapsed += pause;
                *window.current(start + ms(elapsed)) += 1;

                let current = elapsed / 2_000;
                used_slots.push(current);
                used_slots.retain(|slot| current - slot < 3);
                prop_assert_eq!(total(&mut window, start + ms(elapsed)), used_slots.len());
            }
        }
    }
}

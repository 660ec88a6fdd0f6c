//! The recent results of calls, by which a circuit breaker decides.

use std::time::{Duration, Instant};

use super::state_machine::BreakerLimits;

/// Counts successes and failures of the last 30 s, and the consecutive failures.
#[derive(Debug, Default)]
pub(crate) struct SuccessRateWindow {
    slots: [CallCounts; SuccessRateWindow::SLOTS],
    /// The index of the current slot and its start.
    current: Option<(usize, Instant)>,
    consecutive_failures: u32,
}

#[derive(Debug, Clone, Copy, Default)]
struct CallCounts {
    successes: u32,
    failures: u32,
}

impl SuccessRateWindow {
    /// Six slots of 5 s. 30 s are long enough for 20 calls of a client that makes one call per second.
    const SLOTS: usize = 6;
    const SLOT_DURATION: Duration = Duration::from_secs(5);

    pub(crate) fn add(&mut self, now: Instant, success: bool) {
        let slot = self.counts_at(now);
        if success {
            slot.successes = slot.successes.saturating_add(1);
            self.consecutive_failures = 0;
        } else {
            slot.failures = slot.failures.saturating_add(1);
            self.consecutive_failures = self.consecutive_failures.saturating_add(1);
        }
    }

    /// Returns whether the circuit breaker should open.
    pub(crate) fn exceeds_limits(&mut self, now: Instant, limits: &BreakerLimits) -> bool {
        // A success never opens the breaker, even if the success rate is still low.
        if self.consecutive_failures == 0 {
            return false;
        }
        self.counts_at(now);
        let successes: u32 = self.slots.iter().map(|slot| slot.successes).sum();
        let calls = successes + self.slots.iter().map(|slot| slot.failures).sum::<u32>();
        let is_rate_low = f64::from(successes) < limits.success_rate_min * f64::from(calls);
        self.consecutive_failures >= limits.consecutive_failures_max
            || calls >= limits.calls_min && is_rate_low
    }

    /// Returns the current slot, after clearing the slots that have expired.
    fn counts_at(&mut self, now: Instant) -> &mut CallCounts {
        let (mut index, mut started_at) = self.current.unwrap_or((0, now));
        let passed = now.saturating_duration_since(started_at).as_millis() / Self::SLOT_DURATION.as_millis();
        for _ in 0..passed.min(Self::SLOTS as u128) {
            index = (index + 1) % Self::SLOTS;
            self.slots[index] = CallCounts::default();
        }
        if passed > Self::SLOTS as u128 {
            started_at = now;
        } else {
            started_at += Self::SLOT_DURATION * passed as u32;
        }
        self.current = Some((index, started_at));
        &mut self.slots[index]
    }
}

//! The recent results of calls, by which a circuit breaker decides.

use std::time::Instant;

use super::state_machine::BreakerLimits;
use crate::base::SlidingWindow;

/// Counts successes and failures of the last 30 s, and the consecutive failures.
#[derive(Debug, Default)]
pub(crate) struct SuccessRateWindow {
    /// `None` before the first call.
    window: Option<Window>,
    consecutive_failures: u32,
}

/// Six slots of 5 s. 30 s are long enough for 20 calls of a client that makes one call per second.
type Window = SlidingWindow<CallCounts, 6, 5>;

#[derive(Debug, Clone, Copy, Default)]
struct CallCounts {
    successes: u32,
    failures: u32,
}

impl SuccessRateWindow {
    pub(crate) fn add(&mut self, now: Instant, success: bool) {
        let slot = self.window_at(now).current(now);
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

        let slots = self.window_at(now).slots(now);
        let successes: u32 = slots.iter().map(|slot| slot.successes).sum();
        let calls = successes + slots.iter().map(|slot| slot.failures).sum::<u32>();

        let is_rate_low = f64::from(successes) < limits.success_rate_min * f64::from(calls);
        self.consecutive_failures >= limits.consecutive_failures_max
            || calls >= limits.calls_min && is_rate_low
    }

    /// Returns the window. It starts with the first call, and again with the first call after a long pause.
    fn window_at(&mut self, now: Instant) -> &mut Window {
        self.window.take_if(|window| window.is_idle(now));
        self.window.get_or_insert_with(|| Window::new(now))
    }
}

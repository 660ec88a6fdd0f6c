//! The state machine of the public circuit breaker.
//!
//! ```text
//!            too many calls failed:            after this time: one probe
//!            opens for 1 s · 2ⁿ, at most 60 s
//!   Closed ─────────────────────────────────► Open ─────────────────────────► HalfOpen
//!     ▲                                        ▲        the probe failed         │ │
//!     │                                        └─────────────────────────────────┘ │
//!     └────────────────────────────────────────────────────────────────────────────┘
//!                                    the probe succeeded
//! ```
//!
//! Time and random numbers are arguments.

use std::time::{Duration, Instant};

use super::success_rate::SuccessRateWindow;
use crate::base::{CircuitState, jittered_backoff};

#[cfg(test)]
mod tests;

/// When a circuit breaker opens because of failed calls, and for how long.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct BreakerLimits {
    /// Opens the breaker after this number of consecutive failures.
    pub(crate) consecutive_failures_max: u32,
    /// Opens the breaker if a smaller share of the calls of the last 30 s succeeded.
    pub(crate) success_rate_min: f64,
    /// The minimum number of calls for `success_rate_min`.
    pub(crate) calls_min: u32,
    /// The first open time. It doubles each time the breaker opens again.
    pub(crate) open_duration_base: Duration,
    pub(crate) open_duration_max: Duration,
}

impl BreakerLimits {
    /// Five consecutive failures: if one call in ten fails at random, this happens once in 100 000 calls. 80 % of 20 calls:
    /// a service that fails every third call rarely fails five times in a row. One second covers a restarted
    /// dependency; one minute is frequent enough for a service that stays broken.
    ///
    /// Envoy's outlier detection also uses five consecutive failures, a minimum success rate, and a growing ejection time.
    /// Its `base_ejection_time` is longer, because it sends all calls after this time, not a single probe.
    pub(crate) const DEFAULT: Self = Self {
        consecutive_failures_max: 5,
        success_rate_min: 0.8,
        calls_min: 20,
        open_duration_base: Duration::from_secs(1),
        open_duration_max: Duration::from_secs(60),
    };
}

/// The result of a call, as far as it affects the circuit breaker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BreakerOutcome {
    Success,
    Failure,
    /// The call was cancelled.
    Ignored,
}

/// The number of state changes when a call started. Results of calls from an earlier epoch are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BreakerEpoch(u64);

#[derive(Debug, Clone, Copy)]
enum BreakerState {
    Closed,
    /// Rejects calls before `until`. The first call after it is the probe.
    Open {
        until: Instant,
    },
    /// A probe is running. If it has no result by `until`, another call can be a probe too.
    HalfOpen {
        until: Instant,
    },
}

/// A circuit breaker.
///
/// Check [`admits`](Self::admits) before a call. Call [`handle_picked`](Self::handle_picked) when it starts, and
/// [`handle_ended`](Self::handle_ended) with the returned epoch when it ends.
///
/// Sources: Nygard, "Release It!" (2007); Envoy's outlier detection,
/// <https://www.envoyproxy.io/docs/envoy/latest/intro/arch_overview/upstream/outlier>.
#[derive(Debug)]
pub(crate) struct BreakerCore {
    pub(super) limits: BreakerLimits,
    state: BreakerState,
    success_rate: SuccessRateWindow,
    /// The number of state changes.
    epoch: u64,
    /// The number of times that the breaker has opened because of failed calls. Reset after
    /// [`RESET_AFTER`](Self::RESET_AFTER) in the closed state.
    open_count: u32,
    closed_at: Option<Instant>,
}

impl Default for BreakerCore {
    fn default() -> Self {
        Self::new(BreakerLimits::DEFAULT)
    }
}

impl BreakerCore {
    /// After this time in the closed state, the open time starts again at its base.
    const RESET_AFTER: Duration = Duration::from_secs(30);

    pub(crate) fn new(limits: BreakerLimits) -> Self {
        let success_rate = SuccessRateWindow::default();
        Self { limits, state: BreakerState::Closed, success_rate, epoch: 0, open_count: 0, closed_at: None }
    }

    /// Returns whether a call can start now.
    pub(crate) fn admits(&self, now: Instant) -> bool {
        self.open_until().is_none_or(|until| now >= until)
    }

    /// Returns when the next call is let through, unless a running probe ends earlier. `None` if the breaker is closed.
    pub(crate) fn open_until(&self) -> Option<Instant> {
        match self.state {
            BreakerState::Closed => None,
            BreakerState::Open { until } | BreakerState::HalfOpen { until } => Some(until),
        }
    }

    pub(crate) fn circuit_state(&self) -> CircuitState {
        match self.state {
            BreakerState::Closed => CircuitState::Closed,
            BreakerState::Open { .. } => CircuitState::Open,
            BreakerState::HalfOpen { .. } => CircuitState::HalfOpen,
        }
    }

    /// Records that a call starts. If the breaker was open, the call is the probe.
    ///
    /// No other call is let through until the probe ends, or until `served_by`. After this time, the next call is another
    /// probe. The first result of any probe decides: if each of them takes longer than its time, the breaker can still close.
    pub(crate) fn handle_picked(&mut self, now: Instant, served_by: Instant) -> BreakerEpoch {
        match self.state {
            BreakerState::Open { until } if now >= until => {
                self.set_state(BreakerState::HalfOpen { until: served_by });
            }
            // Not a new epoch, so that the result of the earlier probe still counts.
            BreakerState::HalfOpen { until } if now >= until => {
                self.state = BreakerState::HalfOpen { until: served_by };
            }
            BreakerState::Closed | BreakerState::Open { .. } | BreakerState::HalfOpen { .. } => {}
        }
        BreakerEpoch(self.epoch)
    }

    /// Records the result of a call. `random` in `0.0..1.0` changes the open time by ± 50 %, so that many clients do not
    /// return at the same time.
    pub(crate) fn handle_ended(
        &mut self,
        now: Instant,
        epoch: BreakerEpoch,
        outcome: BreakerOutcome,
        random: f64,
    ) {
        if epoch != BreakerEpoch(self.epoch) {
            return;
        }
        match (self.state, outcome) {
            (BreakerState::Closed, BreakerOutcome::Success | BreakerOutcome::Failure) => {
                self.success_rate.add(now, outcome == BreakerOutcome::Success);
                if self.success_rate.exceeds_limits(now, &self.limits) {
                    self.open_for_failures(now, random);
                }
            }
            (BreakerState::HalfOpen { .. }, BreakerOutcome::Success) => {
                self.close(now);
            }
            (BreakerState::HalfOpen { .. }, BreakerOutcome::Failure) => {
                self.open_for_failures(now, random);
            }
            // The probe has no result: the next call is the probe.
            (BreakerState::HalfOpen { .. }, BreakerOutcome::Ignored) => {
                self.set_state(BreakerState::Open { until: now });
            }
            (BreakerState::Closed | BreakerState::Open { .. }, _) => {}
        }
    }

    fn open_for_failures(&mut self, now: Instant, random: f64) {
        let is_reset = self.closed_at.is_some_and(|closed| now >= closed + Self::RESET_AFTER);
        let open_count = if is_reset { 0 } else { self.open_count };
        let open_duration = jittered_backoff(
            self.limits.open_duration_base,
            open_count,
            self.limits.open_duration_max,
            random,
        );
        (self.open_count, self.success_rate) = (open_count.saturating_add(1), SuccessRateWindow::default());
        self.set_state(BreakerState::Open { until: now + open_duration });
    }

    fn close(&mut self, now: Instant) {
        (self.closed_at, self.success_rate) = (Some(now), SuccessRateWindow::default());
        self.set_state(BreakerState::Closed);
    }

    fn set_state(&mut self, state: BreakerState) {
        self.state = state;
        self.epoch += 1;
    }
}

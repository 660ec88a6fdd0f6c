//! The state machine of a circuit breaker, which reacts to failed connections and to failed calls.
//!
//! ```text
//!            opens for
//!              connecting failed: 100 ms · 2ⁿ, at most 10 s
//!              calls failed:      1 s · 2ⁿ, at most 60 s
//!              connection lost:   0                     after this time: one probe
//!   Closed ─────────────────────────────────────► Open ─────────────────────────────► HalfOpen
//!     ▲                                            ▲  connecting or the probe failed     │ │
//!     │                                            └─────────────────────────────────────┘ │
//!     └────────────────────────────────────────────────────────────────────────────────────┘
//!            after failed calls: the probe succeeded; otherwise: a connection was opened
//! ```
//!
//! Time and random numbers are arguments.

use std::time::{Duration, Instant};

use super::success_rate::SuccessRateWindow;
use crate::balance::ejected_max;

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
    /// retries for a worker that fails every fifth call cost more than doing without it. One second covers a restarted
    /// dependency; one minute is frequent enough for a worker that stays broken.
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
    /// The worker responded, possibly with an application error.
    Success,
    /// The worker did not respond in time, the connection was lost, or the handler panicked.
    Failure,
    /// The call was cancelled, never sent, or rejected by a healthy worker.
    Ignored,
}

/// The number of state changes when a call started. Results of calls from an earlier epoch are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BreakerEpoch(u64);

impl BreakerEpoch {
    /// The epoch of calls whose result is always ignored. No circuit breaker reaches it.
    const IGNORED: Self = Self(u64::MAX);

    pub(crate) fn to_bits(self) -> u64 {
        self.0
    }

    pub(crate) fn from_bits(bits: u64) -> Self {
        Self(bits)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OpenReason {
    /// Connecting failed this many times in a row.
    ConnectFailed(u32),
    /// The connection was lost. The next call connects again.
    ConnectionLost,
    /// Too many calls failed.
    CallsFailed,
}

/// The state of a [`CircuitBreaker`](crate::CircuitBreaker).
///
/// ```
/// use rpcnet_cluster::{CircuitBreaker, CircuitState};
///
/// assert_eq!(CircuitBreaker::new().state(), CircuitState::Closed);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CircuitState {
    /// All calls are let through.
    Closed,
    /// Calls are rejected. After the open time, the next call is the probe.
    Open,
    /// The probe is running. All other calls are rejected.
    HalfOpen,
}

#[derive(Debug, Clone, Copy)]
enum BreakerState {
    Closed,
    /// Rejects calls before `until`. The first call after it is the probe.
    Open {
        until: Instant,
        reason: OpenReason,
    },
    /// A probe is running. If it has no result by `until`, another call can be a probe too.
    HalfOpen {
        until: Instant,
        reason: OpenReason,
    },
}

/// A circuit breaker.
///
/// Gossip takes seconds to detect a failed process, and does not detect a process that fails its calls. The calls of this
/// process show both immediately. The breaker affects only this process.
///
/// Check [`admits`](Self::admits) before a call. Call [`handle_picked`](Self::handle_picked) when it starts, and
/// [`handle_ended`](Self::handle_ended) with the returned epoch when it ends. Report connections with `handle_connected`,
/// `handle_connection_lost` and `handle_connect_failed`.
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
    /// The first open time after connecting failed. Long enough to protect most calls, and short enough for a server that
    /// only restarts its listener.
    const CONNECT_BACKOFF_BASE: Duration = Duration::from_millis(100);
    /// The maximum open time after failed connections. By then, gossip has detected a failed worker. If only this process
    /// cannot reach the worker, it tries again at this interval.
    const CONNECT_BACKOFF_MAX: Duration = Duration::from_secs(10);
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
            BreakerState::Open { until, .. } | BreakerState::HalfOpen { until, .. } => Some(until),
        }
    }

    /// Returns the current epoch if the breaker is closed. In that state, [`handle_picked`](Self::handle_picked) changes
    /// nothing and returns the same value.
    pub(crate) fn epoch_if_closed(&self) -> Option<BreakerEpoch> {
        matches!(self.state, BreakerState::Closed).then_some(BreakerEpoch(self.epoch))
    }

    pub(crate) fn circuit_state(&self) -> CircuitState {
        match self.state {
            BreakerState::Closed => CircuitState::Closed,
            BreakerState::Open { .. } => CircuitState::Open,
            BreakerState::HalfOpen { .. } => CircuitState::HalfOpen,
        }
    }

    /// Returns whether calls are rejected because connecting failed. A lost connection does not count: the worker may be
    /// healthy.
    pub(crate) fn is_unreachable(&self, now: Instant) -> bool {
        matches!(self.open_reason(), Some(OpenReason::ConnectFailed(_))) && !self.admits(now)
    }

    /// Returns whether calls are rejected because earlier calls failed.
    pub(crate) fn is_failing(&self, now: Instant) -> bool {
        self.open_reason() == Some(OpenReason::CallsFailed) && !self.admits(now)
    }

    /// Returns why the worker is ejected, until a call or a connection shows that it has recovered. `None` while it is not, and
    /// while only the connection was lost.
    pub(crate) fn ejection_reason(&self) -> Option<&'static str> {
        match self.open_reason()? {
            OpenReason::ConnectFailed(_) => Some("connecting failed"),
            OpenReason::CallsFailed => Some("too many calls failed"),
            OpenReason::ConnectionLost => None,
        }
    }

    /// Returns whether the open time is not over, so that not even a probe is let through.
    pub(crate) fn is_open(&self, now: Instant) -> bool {
        matches!(self.state, BreakerState::Open { until, .. } if now < until)
    }

    /// Records that a call starts. If the breaker was open, the call is the probe.
    ///
    /// No other call is let through until the probe ends, or until `served_by` if earlier calls failed, or until
    /// `connected_by` if only the connection is in question. After this time, the next call is another probe. The first
    /// result of any probe decides: if each of them takes longer than its time, the breaker can still close.
    pub(crate) fn handle_picked(
        &mut self,
        now: Instant,
        connected_by: Instant,
        served_by: Instant,
    ) -> BreakerEpoch {
        let probe_until = |reason| if reason == OpenReason::CallsFailed { served_by } else { connected_by };
        match self.state {
            BreakerState::Open { until, reason } if now >= until => {
                self.set_state(BreakerState::HalfOpen { until: probe_until(reason), reason });
            }
            // Not a new epoch, so that the result of the earlier probe still counts.
            BreakerState::HalfOpen { until, reason } if now >= until => {
                self.state = BreakerState::HalfOpen { until: probe_until(reason), reason };
            }
            // The call was sent although the breaker rejects it: there is no other worker, or it is a keyed call. If it is
            // cancelled, this must not permit a second probe while the first one runs.
            BreakerState::HalfOpen { .. } => return BreakerEpoch::IGNORED,
            BreakerState::Closed | BreakerState::Open { .. } => {}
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
            (BreakerState::HalfOpen { reason: OpenReason::CallsFailed, .. }, BreakerOutcome::Success) => {
                self.close(now);
            }
            (BreakerState::HalfOpen { reason: OpenReason::CallsFailed, .. }, BreakerOutcome::Failure) => {
                self.open_for_failures(now, random);
            }
            // The probe has no result: the next call is the probe.
            (BreakerState::HalfOpen { reason: OpenReason::CallsFailed, .. }, BreakerOutcome::Ignored) => {
                self.set_state(BreakerState::Open { until: now, reason: OpenReason::CallsFailed });
            }
            (BreakerState::Closed | BreakerState::Open { .. } | BreakerState::HalfOpen { .. }, _) => {}
        }
    }

    /// Records that a connection was opened. Closes the breaker unless it is open because of failed calls.
    pub(crate) fn handle_connected(&mut self) {
        if matches!(self.open_reason(), Some(OpenReason::ConnectFailed(_) | OpenReason::ConnectionLost)) {
            self.set_state(BreakerState::Closed);
        }
    }

    /// Records that the connection was lost. The next call connects again; other calls are rejected until then.
    ///
    /// A lost connection counts as one failure, however many calls were using it. A worker whose connection is lost
    /// repeatedly is therefore ejected as failing.
    pub(crate) fn handle_connection_lost(&mut self, now: Instant, random: f64) {
        if let BreakerState::Closed = self.state {
            self.success_rate.add(now, false);
            if self.success_rate.exceeds_limits(now, &self.limits) {
                self.open_for_failures(now, random);
            } else {
                self.set_state(BreakerState::Open { until: now, reason: OpenReason::ConnectionLost });
            }
        }
    }

    /// Records that connecting failed.
    ///
    /// Ignored while the breaker is open: calls are then sent to the worker only if there is no other one. Otherwise the
    /// open time would grow with the number of calls, and the first worker to recover would get all calls for a long time.
    pub(crate) fn handle_connect_failed(&mut self, now: Instant, random: f64) {
        if self.is_open(now) {
            return;
        }
        let failures =
            if let Some(OpenReason::ConnectFailed(failures)) = self.open_reason() { failures } else { 0 };
        let open_duration =
            jittered_backoff(Self::CONNECT_BACKOFF_BASE, failures, Self::CONNECT_BACKOFF_MAX, random);
        let reason = OpenReason::ConnectFailed(failures.saturating_add(1));
        self.set_state(BreakerState::Open { until: now + open_duration, reason });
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
        self.set_state(BreakerState::Open { until: now + open_duration, reason: OpenReason::CallsFailed });
    }

    fn close(&mut self, now: Instant) {
        (self.closed_at, self.success_rate) = (Some(now), SuccessRateWindow::default());
        self.set_state(BreakerState::Closed);
    }

    fn set_state(&mut self, state: BreakerState) {
        self.state = state;
        self.epoch += 1;
    }

    fn open_reason(&self) -> Option<OpenReason> {
        match self.state {
            BreakerState::Closed => None,
            BreakerState::Open { reason, .. } | BreakerState::HalfOpen { reason, .. } => Some(reason),
        }
    }
}

fn jittered_backoff(base: Duration, exponent: u32, max: Duration, random: f64) -> Duration {
    base.saturating_mul(2_u32.saturating_pow(exponent)).min(max).mul_f64(0.5 + random)
}

/// Returns the failing workers that stay in rotation, so that at most a third of the workers is ejected for failing calls.
///
/// At least one worker can be ejected, but never the last available one. If all workers fail, the cause is usually the calls
/// or a common dependency, and the few workers that still look healthy would be overloaded. `failing[i]` and
/// `otherwise_ejected[i]` state why worker `i` is ejected.
pub(crate) fn max_ejection_override(failing: &[bool], otherwise_ejected: &[bool]) -> Vec<usize> {
    let failing_indexes: Vec<usize> = (0..failing.len()).filter(|index| failing[*index]).collect();
    let has_available = (0..failing.len()).any(|index| !failing[index] && !otherwise_ejected[index]);
    let ejected_max = ejected_max(failing.len());
    let ejected =
        if has_available { ejected_max } else { ejected_max.min(failing_indexes.len().saturating_sub(1)) };
    failing_indexes.into_iter().skip(ejected).collect()
}

//! The state machine that ejects a worker while connecting to it fails.
//!
//! A failed connection is evidence by itself. Unlike a failed call (`crate::health`), it needs no comparison with other workers.
//!
//! ```text
//!                connecting failed: for 100 ms · 2ⁿ, at most 10 s
//!                connection lost:   for no time              after this time: one call connects
//!   Reachable ─────────────────────────────────────► Ejected ──────────────────────────────► Connecting
//!       ▲                                               ▲           connecting failed           │ │
//!       │                                               └───────────────────────────────────────┘ │
//!       └─────────────────────────────────────────────────────────────────────────────────────────┘
//!                                          a connection was opened
//! ```
//!
//! Gossip takes seconds to detect a failed process. The connections of this process show it immediately.

use std::time::{Duration, Instant};

use crate::base::{CircuitState, jittered_backoff};

/// Whether this process can connect to a worker.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum Reachability {
    #[default]
    Reachable,
    /// `failures` is the number of consecutive failed connections. It is 0 after a lost connection.
    Ejected { until: Instant, failures: u32 },
    /// One call connects. After `until`, another call can do so too.
    Connecting { until: Instant, failures: u32 },
}

impl Reachability {
    /// The first ejection. Long enough to protect most calls, and short enough for a server that only restarts its listener.
    const BACKOFF_BASE: Duration = Duration::from_millis(100);
    /// The longest ejection. By then, gossip has detected a failed worker. If only this process cannot reach the worker, it
    /// connects again at this interval.
    const BACKOFF_MAX: Duration = Duration::from_secs(10);
    /// The longest ejection of a worker that does not serve yet. A try there delays no call, and a list has no other sign of a restart.
    const START_BACKOFF_MAX: Duration = Duration::from_secs(1);

    /// Returns whether a call can start now.
    pub(super) fn admits(self, now: Instant) -> bool {
        match self {
            Self::Reachable => true,
            Self::Ejected { until, .. } | Self::Connecting { until, .. } => now >= until,
        }
    }

    /// Returns whether the last connection attempt has failed. A lost connection does not count: the worker may be healthy.
    pub(super) fn has_failed(self) -> bool {
        self.failures() > 0
    }

    /// Returns whether the ejection has not ended, so that no call connects.
    pub(super) fn is_waiting(self, now: Instant) -> bool {
        matches!(self, Self::Ejected { until, .. } if now < until)
    }

    pub(super) fn circuit_state(self) -> CircuitState {
        match self {
            Self::Reachable => CircuitState::Closed,
            Self::Ejected { .. } => CircuitState::Open,
            Self::Connecting { .. } => CircuitState::HalfOpen,
        }
    }

    /// Records that a call starts. If the ejection has ended, no other call is admitted until `connected_by`.
    pub(super) fn handle_picked(&mut self, now: Instant, connected_by: Instant) {
        if !matches!(self, Self::Reachable) && self.admits(now) {
            *self = Self::Connecting { until: connected_by, failures: self.failures() };
        }
    }

    /// Admits the next call now. The failures still count.
    pub(super) fn end_wait(&mut self, now: Instant) {
        if let Self::Ejected { until, .. } | Self::Connecting { until, .. } = self {
            *until = now;
        }
    }

    pub(super) fn handle_connected(&mut self) {
        *self = Self::Reachable;
    }

    /// Records that the connection was lost. The next call connects again.
    pub(super) fn handle_connection_lost(&mut self, now: Instant) {
        if let Self::Reachable = self {
            *self = Self::Ejected { until: now, failures: 0 };
        }
    }

    /// Records that connecting failed. `random` is in `0.0..1.0`.
    ///
    /// Ignored during an ejection: calls are then sent to the worker only if there is no other one. Otherwise the ejection would
    /// grow with the number of calls, and the first worker to recover would get all calls for a long time.
    pub(super) fn handle_connect_failed(&mut self, now: Instant, may_be_starting: bool, random: f64) {
        if self.is_waiting(now) {
            return;
        }

        let failures = self.failures();
        let max = if may_be_starting { Self::START_BACKOFF_MAX } else { Self::BACKOFF_MAX };
        let duration = jittered_backoff(Self::BACKOFF_BASE, failures, max, random);
        *self = Self::Ejected { until: now + duration, failures: failures.saturating_add(1) };
    }

    fn failures(self) -> u32 {
        match self {
            Self::Reachable => 0,
            Self::Ejected { failures, .. } | Self::Connecting { failures, .. } => failures,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Returns the length of the ejection after each of `failures` consecutive failed connections.
    fn ejections(random: f64, failures: usize) -> Vec<Duration> {
        let (mut worker, mut now) = (Reachability::default(), Instant::now());
        let fail = |_| {
            worker.handle_connect_failed(now, false, random);
            let duration =
                (0..).map(ms).find(|after| worker.admits(now + *after)).expect("the ejection ends");
            now += duration;
            duration
        };
        (0..failures).map(fail).collect()
    }

    #[test]
    fn each_failed_connection_doubles_the_ejection() {
        assert_eq!(ejections(0.5, 9), [100, 200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000].map(ms));
        assert_eq!(ejections(0.0, 2), [50, 100].map(ms));
    }

    #[test]
    fn simultaneous_failed_connections_count_once() {
        let (mut worker, start) = (Reachability::default(), Instant::now());
        (0..50).for_each(|_| worker.handle_connect_failed(start, false, 1.0));
        assert!(worker.is_waiting(start + ms(149)) && worker.admits(start + ms(150)));
    }

    #[test]
    fn one_call_probes_an_unreachable_worker() {
        let (mut worker, start) = (Reachability::default(), Instant::now());
        worker.handle_connect_failed(start, false, 0.5);
        assert!(!worker.admits(start + ms(99)) && worker.admits(start + ms(100)));

        worker.handle_picked(start + ms(100), start + ms(1_100));
        assert!(!worker.admits(start + ms(1_099)) && worker.has_failed(), "the probe is running");
        assert!(worker.admits(start + ms(1_100)), "the probe has timed out");
    }

    #[test]
    fn a_connection_ends_the_ejection_and_resets_its_length() {
        let (mut worker, start) = (Reachability::default(), Instant::now());
        (0..5).for_each(|period| worker.handle_connect_failed(start + ms(10_000) * period, false, 0.5));
        worker.handle_connected();
        assert!(worker.admits(start) && !worker.has_failed());

        worker.handle_connect_failed(start, false, 0.5);
        assert!(worker.admits(start + ms(100)));
    }

    #[test]
    fn after_a_lost_connection_one_call_reconnects_and_others_are_rejected() {
        let (mut worker, start) = (Reachability::default(), Instant::now());
        worker.handle_connection_lost(start);
        assert!(worker.admits(start));

        worker.handle_picked(start, start + ms(1_000));
        worker.handle_connection_lost(start);
        assert!(!worker.admits(start), "other calls of the lost connection do not end the probe");
        assert!(!worker.has_failed());

        worker.handle_connect_failed(start, false, 0.5);
        assert!(!worker.admits(start + ms(99)) && worker.admits(start + ms(100)));
    }

    #[test]
    fn picking_a_reachable_or_an_ejected_worker_changes_nothing() {
        let (mut worker, start) = (Reachability::default(), Instant::now());
        worker.handle_picked(start, start + ms(1_000));
        assert!(worker.admits(start));

        worker.handle_connect_failed(start, false, 0.5);
        worker.handle_picked(start, start + ms(1_000));
        assert!(worker.admits(start + ms(100)));
    }
}

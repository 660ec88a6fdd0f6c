//! The health of this node as an observer: a local health score, and a detector for times in which the node did not
//! run.

use std::time::{Duration, Instant};

use crate::membership::limits::{LOCAL_HEALTH_MAX, STALL_GRACE_MAX};

/// Lifeguard's local health score, from 0 (healthy) to 8.
///
/// A failed probe must not increase it just because the *target* is dead: it increases only if a helper that should
/// respond did not reply either. Otherwise, after half of a cluster has failed, the other half would be slow to detect
/// it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LocalHealth(u8);

impl LocalHealth {
    pub(super) fn worsen(&mut self) {
        self.0 = (self.0 + 1).min(LOCAL_HEALTH_MAX);
    }

    pub(super) fn improve(&mut self) {
        self.0 = self.0.saturating_sub(1);
    }

    pub(super) fn score(self) -> u8 {
        self.0
    }
}

/// Detects from missing ticks that the node did not run.
#[derive(Debug, Default)]
pub(super) struct StallDetector {
    last_tick_at: Option<Instant>,
    /// The current stall has already been reported.
    stall_reported: bool,
    grace_until: Option<Instant>,
}

impl StallDetector {
    /// Must be called first for each input. Returns `true` once per stall: when the last tick is more than two
    /// intervals ago.
    pub(super) fn detect_stall(&mut self, now: Instant, interval: Duration) -> bool {
        let Some(last_tick_at) = self.last_tick_at else { return false };
        if self.stall_reported || self.stalled_at(interval).is_none_or(|at| now <= at) {
            return false;
        }
        let elapsed = now.saturating_duration_since(last_tick_at);
        self.stall_reported = true;
        self.grace_until = Some(now + elapsed.min(STALL_GRACE_MAX));
        true
    }

    pub(super) fn record_tick(&mut self, now: Instant) {
        self.last_tick_at = Some(now);
        self.stall_reported = false;
    }

    /// Returns the time after which a missing tick means that the node did not run.
    pub(super) fn stalled_at(&self, interval: Duration) -> Option<Instant> {
        self.last_tick_at.map(|last_tick_at| last_tick_at + interval * 2)
    }

    /// Returns when the next tick is due.
    pub(super) fn next_tick_at(&self, interval: Duration) -> Option<Instant> {
        self.last_tick_at.map(|last_tick_at| last_tick_at + interval)
    }

    /// Returns the end of the grace period after a stall, or `None` if there is none. In the grace period, the node
    /// sends and answers probes, but suspects no member and marks none as failed.
    pub(super) fn grace_until(&self, now: Instant) -> Option<Instant> {
        self.grace_until.filter(|&until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_score_stays_within_its_range() {
        let mut health = LocalHealth::default();
        health.improve();
        assert_eq!(health.score(), 0);
        (0..20).for_each(|_| health.worsen());
        assert_eq!(health.score(), LOCAL_HEALTH_MAX);
        health.improve();
        assert_eq!(health.score(), LOCAL_HEALTH_MAX - 1);
    }

    #[test]
    fn reports_a_stall_once_and_grants_a_grace_period_of_its_length() {
        let (started_at, second) = (Instant::now(), Duration::from_secs(1));
        let mut detector = StallDetector::default();
        detector.record_tick(started_at);
        assert!(!detector.detect_stall(started_at + second * 2, second));
        let resumed_at = started_at + second * 4;
        assert!(detector.detect_stall(resumed_at, second));
        assert!(!detector.detect_stall(resumed_at + Duration::from_millis(1), second));
        assert_eq!(detector.grace_until(resumed_at), Some(resumed_at + second * 4));
        assert_eq!(detector.grace_until(resumed_at + second * 4), None);
    }

    #[test]
    fn limits_the_grace_period() {
        let (started_at, second) = (Instant::now(), Duration::from_secs(1));
        let mut detector = StallDetector::default();
        detector.record_tick(started_at);
        assert!(detector.detect_stall(started_at + second * 600, second));
        assert_eq!(detector.grace_until(started_at + second * 604), Some(started_at + second * 605));
    }
}

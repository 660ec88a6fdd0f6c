//! The rules by which a suspect is marked as failed.
//!
//! Two observers must report a failure, so that one faulty node cannot remove healthy ones. A single report is enough only if
//! no other responsive member is left to confirm it.

use std::time::{Duration, Instant};

use super::prober::Prober;
use super::suspicion_timeout::{
    SuspicionTimers, suspicion_timeout, suspicion_timeout_max, suspicion_timeout_min,
};
use crate::base::{NodeId, NodeState};
use crate::membership::limits::{CONFIRMATIONS_EXPECTED, SUSPICION_RECHECK_INTERVAL};
use crate::membership::table::{MemberTable, Transition, UpdateSource};

/// The suspects that wait for a verdict.
#[derive(Debug)]
pub(super) struct Verdicts {
    /// The configured minimum of the suspicion timeout.
    timeout_floor: Duration,
    heartbeat_interval: Duration,
    timers: SuspicionTimers,
}

/// The immediate result of a new report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Failed,
    /// Another observer has evidence that the process is gone. A probe can confirm or refute it quickly.
    NeedsProbe,
}

impl Verdicts {
    pub(super) fn new(timeout_floor: Duration, heartbeat_interval: Duration) -> Self {
        Self { timeout_floor, heartbeat_interval, timers: SuspicionTimers::default() }
    }

    /// Updates the timer of a member that has changed. The timeout of a new suspicion starts at `silent_since`.
    pub(super) fn handle_transition(
        &mut self,
        now: Instant,
        table: &MemberTable,
        prober: &Prober,
        transition: &Transition,
        source: UpdateSource,
        silent_since: Instant,
    ) -> Option<Verdict> {
        let id = transition.id();
        let is_suspect = transition.current.state == NodeState::Suspect;
        if !is_suspect || transition.raises_version() {
            self.timers.cancel(id);
        }
        if !is_suspect {
            return None;
        }

        // Records from a sync may be outdated, so the member gets the full timeout to refute them.
        let is_current = !matches!(source, UpdateSource::Stream { .. });
        let confirmed_dead_count = transition.current.record.status.suspicion_reports.confirmed_dead_count();
        let is_confirmed_dead = is_current && confirmed_dead_count >= 2;
        if is_confirmed_dead || (confirmed_dead_count == 1 && is_only_observer(table, prober, id)) {
            return Some(Verdict::Failed);
        }

        // Evaluated for the first time after the minimum timeout. The actual timeout depends on which observers are alive
        // then.
        let started_at = self.timers.started_at(id).unwrap_or(silent_since);
        let earliest_expiry = started_at + suspicion_timeout_min(self.timeout_floor, table.live_count());
        self.timers.schedule(id, started_at, earliest_expiry.max(now));

        let needs_probe = is_current && confirmed_dead_count > 0 && !table.is_suspected_locally(id);
        needs_probe.then_some(Verdict::NeedsProbe)
    }

    /// Returns whether a suspect has failed. Otherwise schedules its next evaluation.
    pub(super) fn judge(&mut self, now: Instant, table: &MemberTable, prober: &Prober, id: NodeId) -> bool {
        let Some(started_at) = self.timers.started_at(id) else { return false };
        let expires_at = started_at + self.timeout(table, id);
        if expires_at > now {
            self.postpone(id, expires_at.min(now + SUSPICION_RECHECK_INTERVAL));
            return false;
        }

        let report_count = table.get(id).map_or(0, |member| member.record.status.suspicion_reports.len());
        let has_failed = report_count >= 2 || is_only_observer(table, prober, id);
        if !has_failed {
            // Wait for a second report, for a refutation, or until no other observer is left.
            self.postpone(id, now + self.heartbeat_interval);
        }
        has_failed
    }

    pub(super) fn postpone(&mut self, id: NodeId, until: Instant) {
        if let Some(started_at) = self.timers.started_at(id) {
            self.timers.schedule(id, started_at, until);
        }
    }

    pub(super) fn due(&self, now: Instant) -> Vec<NodeId> {
        self.timers.expired(now)
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.timers.next_timeout()
    }

    /// Returns the timeout after which the report of a single remaining node is sufficient.
    pub(super) fn timeout_max(&self, table: &MemberTable) -> Duration {
        suspicion_timeout_max(self.timeout_floor, table.live_count())
    }

    fn timeout(&self, table: &MemberTable, id: NodeId) -> Duration {
        let reports =
            table.get(id).into_iter().flat_map(|member| member.record.status.suspicion_reports.iter());
        let live_reporters = reports.filter(|report| table.is_alive(report.reporter)).count();
        let confirmations = live_reporters.saturating_sub(1);

        let other_observers = table.peers().filter(|&other| other != id && table.is_alive(other));
        let expected = other_observers.take(CONFIRMATIONS_EXPECTED).count();

        suspicion_timeout(self.timeout_floor, table.live_count(), confirmations, expected)
    }
}

/// Returns whether this node suspects the member and no other node can confirm it: there are only two nodes, or all others are
/// gone or unresponsive.
fn is_only_observer(table: &MemberTable, prober: &Prober, id: NodeId) -> bool {
    table.is_suspected_locally(id)
        && !table.peers().any(|other| other != id && prober.is_responsive(table, other))
}

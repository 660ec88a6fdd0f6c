//! The path of a member from alive to failed: suspicion, confirmation by other observers, and timeout.
//!
//! ```text
//!   Alive ──suspicion──▶ Suspect ──two reports and a timeout, or two that confirm the process is gone──▶ Failed
//!     ▲                     │                                                                              │
//!     └────────────── higher incarnation, announced by the member itself ◀─────────────────────────────────┘
//! ```

use std::time::{Duration, Instant};

use tracing::debug;

use super::limits::SUSPICION_RECHECK_INTERVAL;
use super::message::{DatagramBody, SuspectNotice};
use super::record::{MemberStatus, MemberUpdate};
use super::suspicion::{suspicion_timeout, suspicion_timeout_max, suspicion_timeout_min};
use super::suspicion_reports::SuspicionReports;
use super::transition::UpdateSource;
use super::{Membership, NodeId, NodeState};

/// The maximum number of confirmations that shorten a suspicion timeout. It is K in the Lifeguard paper.
pub(super) const CONFIRMATIONS_EXPECTED: usize = 2;

impl Membership {
    /// Suspects a member. Notifies it first, so that it can refute. `confirmed_dead` tells whether there is evidence
    /// that its process is gone.
    pub(super) fn suspect(&mut self, now: Instant, id: NodeId, confirmed_dead: bool) {
        let Some(member) = self.table.get(id).filter(|member| member.state().is_visible()) else { return };
        let (generation, incarnation) = (member.record.generation, member.record.status.incarnation);
        let to = member.record.profile.addr;
        let status = MemberStatus {
            incarnation,
            state: NodeState::Suspect,
            suspicion_reports: SuspicionReports::single(self.local_id, confirmed_dead),
            degraded: member.record.status.degraded,
        };
        debug!(
            node = ?self.local_id,
            member = ?id,
            phi = self.phi_of(now, id),
            confirmed_dead,
            "suspecting member"
        );
        if let Some(member) = self.table.get_mut(id) {
            member.observations_mut().last_notified_at = Some(now);
        }
        let state = NodeState::Suspect;
        let notice = SuspectNotice { subject: id, state, generation, incarnation, addr: Some(to) };
        self.send_without_broadcasts(to, DatagramBody::SuspectNotice(notice));
        self.merge_update(now, MemberUpdate::StatusOnly { id, generation, status }, UpdateSource::Local);
    }

    /// Returns whether this node has already reported the member's current incarnation as suspect.
    pub(super) fn is_suspected_locally(&self, id: NodeId) -> bool {
        self.table
            .get(id)
            .is_some_and(|member| member.record.status.suspicion_reports.has_report_from(self.local_id))
    }

    /// Schedules the evaluation of a suspicion that is new or has a new report, or marks the member as failed
    /// immediately.
    pub(super) fn schedule_suspicion(&mut self, now: Instant, id: NodeId, source: UpdateSource) {
        let Some(member) = self.table.get(id) else { return };
        let confirmed_dead_count = member.record.status.suspicion_reports.confirmed_dead_count();
        // Records from a sync may be outdated, so the member gets the full timeout to refute them.
        let is_current = !matches!(source, UpdateSource::Stream { .. });
        let is_only_report =
            || confirmed_dead_count == 1 && self.is_suspected_locally(id) && self.is_only_observer(id);
        if (is_current && confirmed_dead_count >= 2) || is_only_report() {
            self.mark_failed(now, id);
            return;
        }
        let default_start = self.isolation_detector.last_survivor_since().unwrap_or(now);
        let started_at = self.suspicion_timers.started_at(id).unwrap_or(default_start);
        // Evaluated for the first time after the minimum timeout. The actual timeout depends on which observers are
        // alive then.
        let earliest_expiry =
            started_at + suspicion_timeout_min(self.config.suspicion_min, self.table.live_count());
        self.suspicion_timers.schedule(id, started_at, earliest_expiry.max(now));
        if confirmed_dead_count > 0 && is_current && !self.is_suspected_locally(id) {
            // Another observer has evidence that the process is gone. Check it now, to confirm or refute it quickly.
            self.probe_by_stream_now(now, id);
        }
    }

    /// Evaluates all suspicions whose timer has expired.
    pub(super) fn expire_suspicions(&mut self, now: Instant) {
        for id in self.suspicion_timers.expired(now) {
            self.expire_suspicion(now, id);
        }
    }

    fn expire_suspicion(&mut self, now: Instant, id: NodeId) {
        let Some(started_at) = self.suspicion_timers.started_at(id) else { return };
        if let Some(until) = self.suspicion_paused_until(now) {
            self.suspicion_timers.schedule(id, started_at, until);
            return;
        }
        let expires_at = started_at + self.suspicion_timeout(id);
        let report_count =
            self.table.get(id).map_or(0, |member| member.record.status.suspicion_reports.len());
        if expires_at > now {
            self.suspicion_timers.schedule(id, started_at, expires_at.min(now + SUSPICION_RECHECK_INTERVAL));
        } else if report_count >= 2 || (self.is_suspected_locally(id) && self.is_only_observer(id)) {
            self.mark_failed(now, id);
        } else {
            // A single report is not enough. Wait for a second one, for a refutation, or until no other observer is
            // left.
            self.suspicion_timers.schedule(id, started_at, now + self.config.heartbeat_interval);
        }
    }

    fn mark_failed(&mut self, now: Instant, id: NodeId) {
        let alone = self.table.get(id).is_some_and(|member| member.record.status.suspicion_reports.len() < 2);
        debug!(node = ?self.local_id, member = ?id, confirmed = !alone, "marking suspect as failed");
        if let Some(transition) = self.table.mark_failed(now, id, alone, &mut self.rng) {
            self.apply_transition(now, &transition, UpdateSource::Local);
        }
    }

    fn suspicion_timeout(&self, id: NodeId) -> Duration {
        let live_reporters = self.table.get(id).map_or(0, |member| {
            let reports = member.record.status.suspicion_reports.iter();
            reports.filter(|report| self.is_alive(report.reporter)).count()
        });
        let observers = 1 + self.count_other_alive(id, CONFIRMATIONS_EXPECTED);
        let confirmations_expected = (observers - 1).min(CONFIRMATIONS_EXPECTED);
        let confirmations = live_reporters.saturating_sub(1);
        suspicion_timeout(
            self.config.suspicion_min,
            self.table.live_count(),
            confirmations,
            confirmations_expected,
        )
    }

    /// Returns the timeout after which the report of a single remaining node is sufficient.
    pub(super) fn suspicion_timeout_max(&self) -> Duration {
        suspicion_timeout_max(self.config.suspicion_min, self.table.live_count())
    }

    /// Returns whether no other node can confirm the suspicion: there are only two nodes, or all others are gone or
    /// unresponsive.
    pub(super) fn is_only_observer(&self, id: NodeId) -> bool {
        !self.table.live_peers.iter().any(|other| other != id && self.is_responsive(other))
    }

    /// Counts the alive members other than this node and `id`, up to `limit`.
    fn count_other_alive(&self, id: NodeId, limit: usize) -> usize {
        self.table.live_peers.iter().filter(|&other| other != id && self.is_alive(other)).take(limit).count()
    }

    fn is_alive(&self, id: NodeId) -> bool {
        self.table.state(id) == Some(NodeState::Alive)
    }
}

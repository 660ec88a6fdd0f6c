//! A monitored peer: its pending probes, round trips and suspicion level.
//!
//! ```text
//!  heartbeat every second ── no response in time ──▶ overdue: probe every 250 ms, by datagram and stream in turn
//!            ▲                                          │ after 500 ms: three helpers probe it, repeated every second
//!            └───────────────── response ───────────────┤
//!                                                       ▼
//!                                 φ ≥ threshold and no helper reached it: suspect it
//! ```

use std::time::{Duration, Instant};

use super::phi::phi;
use super::round_trip_window::RoundTripWindow;
use crate::base::{Generation, Incarnation, NodeId};
use crate::membership::StreamRequestId;
use crate::membership::limits::{
    FAST_REPROBE_DURATION, INDIRECT_PROBE_DELAY, INDIRECT_PROBE_TIMEOUT, OVERDUE_AFTER_MIN,
    PENDING_PROBES_MAX, REACHED_BY_HELPER_TTL, REPROBE_INTERVAL, ROUND_TRIP_MAX, ROUND_TRIP_SAMPLES_MAX,
    SIGMA_MIN,
};

/// The reason why a peer is monitored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MonitorPurpose {
    /// The peer is a successor of this node on a ring.
    Ring,
    /// A single check of a random or reported member. Ends with the first response.
    Temporary,
    /// The peer has failed. It is probed to detect when it responds again, and never suspected.
    RecoveryCheck,
}

/// The parameters of φ besides the round trips.
#[derive(Clone, Copy, Debug)]
pub(super) struct PhiParams {
    pub(super) heartbeat_interval: Duration,
    /// The acceptable pause, multiplied according to this node's local health.
    pub(super) acceptable_pause: Duration,
    /// The distance from the mean, in standard deviations, at which φ reaches the threshold.
    pub(super) threshold_sigmas: f64,
}

/// A monitored peer.
///
/// Invariant: `oldest_unanswered_at` is set exactly while a probe is unanswered, and is the time at which this node
/// sent it. So a node that did not run has sent no probe and has no evidence against the peer. Only a response clears
/// it. Other messages do not, or a node that can send but not receive would never be detected.
#[derive(Debug)]
pub(super) struct PeerMonitor {
    pub(super) purpose: MonitorPurpose,
    round_trips: RoundTripWindow,
    pending_probes: Vec<PendingProbe>,
    oldest_unanswered_at: Option<Instant>,
    pub(super) next_heartbeat_at: Instant,
    /// When the peer last responded.
    pub(super) last_response_at: Option<Instant>,
    /// When the latest answered probe was sent. The response itself may have waited in a socket while this node was paused.
    pub(super) answered_probe_sent_at: Option<Instant>,
    pub(super) overdue: Option<OverdueProbe>,
    /// The version of the peer that was probed by stream because it was reported as gone. Further reports about this
    /// version are ignored.
    pub(super) reported_dead_version: Option<(Generation, Incarnation)>,
    /// When the timers of this monitor last ran. A suspicion that is due but not allowed must not cause a wake-up again
    /// and again.
    pub(super) last_driven_at: Instant,
}

#[derive(Clone, Copy, Debug)]
struct PendingProbe {
    nonce: u64,
    sent_at: Instant,
}

/// The state of a peer whose response is overdue.
#[derive(Debug)]
pub(super) struct OverdueProbe {
    pub(super) next_probe_at: Instant,
    /// No probe has been sent since the peer became overdue.
    pub(super) is_first_reprobe: bool,
    /// Whether the next probe uses a stream. Datagrams and streams alternate, because either may be blocked on its own
    /// (hashicorp/memberlist#37).
    pub(super) next_is_stream: bool,
    /// The pending stream probes.
    pub(super) stream_probes: Vec<StreamRequestId>,
    pub(super) next_indirect_probe_at: Instant,
    pub(super) indirect_probe: Option<IndirectProbe>,
    reached_by_helper_at: Option<Instant>,
}

/// An indirect probe: other members were asked to probe the peer.
#[derive(Clone, Debug)]
pub(super) struct IndirectProbe {
    pub(super) nonce: u64,
    pub(super) helpers: Vec<NodeId>,
    /// The number of helpers, counted from the first, that have responded since the peer fell silent. If one of them
    /// does not reply, the problem may be this node itself.
    pub(super) responsive_helper_count: usize,
    pub(super) responded_helpers: Vec<NodeId>,
    pub(super) deadline: Instant,
}

impl IndirectProbe {
    /// Returns whether a helper that should have responded has not.
    pub(super) fn is_missing_expected_response(&self) -> bool {
        self.helpers
            .iter()
            .take(self.responsive_helper_count)
            .any(|helper| !self.responded_helpers.contains(helper))
    }
}

impl PeerMonitor {
    /// Creates a monitor without round trips. Until there are some, φ uses the minimum values.
    pub(super) fn new(purpose: MonitorPurpose, now: Instant) -> Self {
        Self {
            purpose,
            round_trips: RoundTripWindow::new(ROUND_TRIP_SAMPLES_MAX),
            pending_probes: Vec::new(),
            oldest_unanswered_at: None,
            next_heartbeat_at: now,
            last_response_at: None,
            answered_probe_sent_at: None,
            overdue: None,
            reported_dead_version: None,
            last_driven_at: now,
        }
    }

    /// Records that a probe was sent.
    pub(super) fn record_probe(&mut self, now: Instant, nonce: u64) {
        if self.pending_probes.len() == PENDING_PROBES_MAX {
            self.pending_probes.remove(0);
        }
        self.pending_probes.push(PendingProbe { nonce, sent_at: now });
        self.oldest_unanswered_at.get_or_insert(now);
    }

    /// Processes a response and returns whether its nonce belongs to a pending probe. Probes that were sent later stay
    /// pending.
    ///
    /// `record` tells whether to record the round trip, which is useful only while both nodes are healthy.
    pub(super) fn handle_ack(&mut self, now: Instant, nonce: u64, record: bool) -> bool {
        let Some(probe) = self.pending_probes.iter().find(|probe| probe.nonce == nonce).copied() else {
            return false;
        };
        if record {
            self.round_trips.record(now.saturating_duration_since(probe.sent_at).min(ROUND_TRIP_MAX));
        }
        self.acknowledge_up_to(now, probe.sent_at);
        true
    }

    /// Processes a response, by datagram or stream, to a probe that was sent at `sent_at`.
    pub(super) fn acknowledge_up_to(&mut self, now: Instant, sent_at: Instant) {
        self.last_response_at = Some(now);
        self.answered_probe_sent_at = self.answered_probe_sent_at.max(Some(sent_at));
        self.pending_probes.retain(|probe| probe.sent_at > sent_at);
        if self.oldest_unanswered_at.is_none_or(|oldest| oldest <= sent_at) {
            self.oldest_unanswered_at = self.pending_probes.first().map(|probe| probe.sent_at);
            self.overdue = None;
        }
    }

    /// Discards all pending probes. They prove nothing after a time in which this node did not run or was isolated.
    pub(super) fn reset(&mut self, now: Instant) {
        self.pending_probes.clear();
        self.oldest_unanswered_at = None;
        self.overdue = None;
        self.next_heartbeat_at = now;
    }

    pub(super) fn is_recovery_check(&self) -> bool {
        self.purpose == MonitorPurpose::RecoveryCheck
    }

    pub(super) fn oldest_unanswered_at(&self) -> Option<Instant> {
        self.oldest_unanswered_at
    }

    pub(super) fn mean_round_trip(&self) -> Option<Duration> {
        self.round_trips.mean()
    }

    /// Returns when the oldest unanswered probe becomes overdue: after the mean round trip plus four measured standard
    /// deviations.
    pub(super) fn overdue_at(&self) -> Option<Instant> {
        let usual_max = self.round_trips.mean().unwrap_or_default() + self.round_trips.deviation() * 4;
        self.oldest_unanswered_at.map(|sent_at| sent_at + usual_max.max(OVERDUE_AFTER_MIN))
    }

    /// Returns when φ reaches the threshold if the peer stays silent.
    pub(super) fn suspect_at(&self, params: &PhiParams) -> Option<Instant> {
        let expected = self.round_trips.mean().unwrap_or_default() + params.acceptable_pause;
        // Not before the first indirect probe has finished.
        let wait = (expected + self.sigma(params).mul_f64(params.threshold_sigmas))
            .max(INDIRECT_PROBE_DELAY + INDIRECT_PROBE_TIMEOUT);
        self.oldest_unanswered_at.map(|sent_at| sent_at + wait)
    }

    /// Returns the current φ.
    pub(super) fn phi(&self, now: Instant, params: &PhiParams) -> f64 {
        let Some(sent_at) = self.oldest_unanswered_at else { return 0.0 };
        let expected = (self.round_trips.mean().unwrap_or_default() + params.acceptable_pause).as_secs_f64();
        let elapsed = now.saturating_duration_since(sent_at).as_secs_f64();
        phi((elapsed - expected) / self.sigma(params).as_secs_f64())
    }

    /// Returns whether a probe has been unanswered for `time` and no helper has reached the peer recently. Unlike φ,
    /// this does not depend on earlier round trips.
    pub(super) fn is_silent_for(&self, now: Instant, time: Duration) -> bool {
        let is_silent =
            self.oldest_unanswered_at.is_some_and(|sent_at| now.saturating_duration_since(sent_at) >= time);
        is_silent && !self.was_reached_by_helper(now)
    }

    fn sigma(&self, params: &PhiParams) -> Duration {
        self.round_trips.deviation().max(SIGMA_MIN).max(params.heartbeat_interval / 10)
    }

    /// Returns whether a helper has reached the peer recently. Then the link is faulty, not the peer.
    pub(super) fn was_reached_by_helper(&self, now: Instant) -> bool {
        let reached = self.overdue.as_ref().and_then(|overdue| overdue.reached_by_helper_at);
        reached.is_some_and(|at| now.saturating_duration_since(at) < REACHED_BY_HELPER_TTL)
    }

    /// Returns the delay until the next probe of an overdue peer: short at first, later one heartbeat interval, because
    /// a suspicion can last long.
    pub(super) fn reprobe_interval(&self, now: Instant, heartbeat: Duration) -> Duration {
        let is_recent = self
            .oldest_unanswered_at
            .is_some_and(|sent_at| now.saturating_duration_since(sent_at) < FAST_REPROBE_DURATION);
        if is_recent { REPROBE_INTERVAL } else { heartbeat }
    }

    /// Returns when this monitor must run next.
    pub(super) fn next_timeout(&self, params: &PhiParams) -> Instant {
        let Some(overdue) = &self.overdue else {
            let overdue_at = self.overdue_at().filter(|_| !self.is_recovery_check());
            return overdue_at.map_or(self.next_heartbeat_at, |at| at.min(self.next_heartbeat_at));
        };
        let suspect_at = self.suspect_at(params).filter(|&at| at > self.last_driven_at);
        let indirect_probe_ends_at = overdue.indirect_probe.as_ref().map(|probe| probe.deadline);
        let optional = [suspect_at, indirect_probe_ends_at].into_iter().flatten();
        optional.fold(overdue.next_probe_at.min(overdue.next_indirect_probe_at), Instant::min)
    }
}

impl OverdueProbe {
    /// Creates the state of a peer that has just become overdue. Its oldest unanswered probe was sent at `sent_at`.
    pub(super) fn new(now: Instant, sent_at: Instant) -> Self {
        Self {
            next_probe_at: now,
            is_first_reprobe: true,
            next_is_stream: false,
            stream_probes: Vec::new(),
            next_indirect_probe_at: sent_at + INDIRECT_PROBE_DELAY,
            indirect_probe: None,
            reached_by_helper_at: None,
        }
    }

    /// Processes the response of a helper. `reached` tells whether the peer responded to it. Returns `false` if the
    /// response does not belong to the current indirect probe.
    pub(super) fn handle_helper_response(
        &mut self,
        now: Instant,
        helper: NodeId,
        nonce: u64,
        reached: bool,
    ) -> bool {
        let Some(probe) = self.indirect_probe.as_mut().filter(|probe| probe.nonce == nonce) else {
            return false;
        };
        if !probe.helpers.contains(&helper) || probe.responded_helpers.contains(&helper) {
            return false;
        }
        probe.responded_helpers.push(helper);
        if reached {
            self.reached_by_helper_at = Some(now);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::detection::phi::inverse_phi;

    fn phi_params() -> PhiParams {
        PhiParams {
            heartbeat_interval: Duration::from_secs(1),
            acceptable_pause: Duration::from_millis(1_500),
            threshold_sigmas: inverse_phi(8.0),
        }
    }

    #[test]
    fn uses_minimum_values_without_round_trips() {
        let now = Instant::now();
        let mut monitor = PeerMonitor::new(MonitorPurpose::Ring, now);
        monitor.record_probe(now, 1);
        let wait = monitor.suspect_at(&phi_params()).expect("a probe is unanswered") - now;
        assert!((wait.as_secs_f64() - 2.061).abs() < 0.001, "{wait:?}");
        assert!((monitor.phi(now + wait, &phi_params()) - 8.0).abs() < 0.01);
        assert_eq!(monitor.overdue_at(), Some(now + OVERDUE_AFTER_MIN));
    }

    /// Creates a monitor of a peer that responded immediately three times, and once after `stall`.
    fn monitor_of_stalled_peer(now: Instant, stall: Duration) -> PeerMonitor {
        let mut monitor = PeerMonitor::new(MonitorPurpose::Ring, now);
        for (nonce, round_trip) in
            [Duration::ZERO, Duration::ZERO, Duration::ZERO, stall].into_iter().enumerate()
        {
            monitor.record_probe(now, nonce as u64);
            assert!(monitor.handle_ack(now + round_trip, nonce as u64, true));
        }
        monitor
    }

    #[test]
    fn one_long_stall_delays_a_suspicion_only_slightly() {
        let (now, stall) = (Instant::now(), Duration::from_secs(8));
        let mut monitor = monitor_of_stalled_peer(now, stall);
        monitor.record_probe(now + stall, 9);
        let wait = monitor.suspect_at(&phi_params()).expect("a probe is unanswered") - (now + stall);
        assert!(wait < Duration::from_secs(6), "{wait:?}");
    }

    #[test]
    fn a_peer_with_slow_responses_still_counts_as_silent() {
        let (now, slow, long) = (Instant::now(), Duration::from_millis(1_500), Duration::from_secs(3));
        let mut monitor = PeerMonitor::new(MonitorPurpose::Ring, now);
        for (nonce, round_trip) in [Duration::ZERO, slow, Duration::ZERO, slow].into_iter().enumerate() {
            monitor.record_probe(now, nonce as u64);
            assert!(monitor.handle_ack(now + round_trip, nonce as u64, true));
        }
        monitor.record_probe(now, 9);
        assert!(monitor.overdue_at().is_some_and(|at| at > now + long), "not overdue yet");
        assert!(!monitor.is_silent_for(now + long / 2, long));
        assert!(monitor.is_silent_for(now + long, long));
    }

    #[test]
    fn does_not_suspect_before_the_first_indirect_probe_has_finished() {
        let now = Instant::now();
        let mut monitor = PeerMonitor::new(MonitorPurpose::Ring, now);
        monitor.record_probe(now, 1);
        let strict_params = PhiParams {
            acceptable_pause: Duration::ZERO,
            threshold_sigmas: inverse_phi(1.0),
            ..phi_params()
        };
        assert_eq!(
            monitor.suspect_at(&strict_params),
            Some(now + INDIRECT_PROBE_DELAY + INDIRECT_PROBE_TIMEOUT)
        );
    }

    #[test]
    fn a_response_to_an_older_probe_does_not_acknowledge_the_newer_one() {
        let (now, ms) = (Instant::now(), Duration::from_millis(1));
        let mut monitor = PeerMonitor::new(MonitorPurpose::Ring, now);
        monitor.record_probe(now, 1);
        monitor.record_probe(now + ms, 2);
        assert!(monitor.handle_ack(now + ms * 2, 1, true));
        assert_eq!(monitor.oldest_unanswered_at(), Some(now + ms));
        assert!(!monitor.handle_ack(now + ms * 2, 1, true), "a response counts once");
        assert!(monitor.handle_ack(now + ms * 3, 2, true));
        assert_eq!(monitor.oldest_unanswered_at(), None);
        assert_eq!(monitor.phi(now + ms * 9_000, &phi_params()), 0.0);
    }

    #[test]
    fn ignores_an_unknown_nonce() {
        let now = Instant::now();
        let mut monitor = PeerMonitor::new(MonitorPurpose::Ring, now);
        monitor.record_probe(now, 1);
        assert!(!monitor.handle_ack(now, 7, true));
        assert_eq!(monitor.oldest_unanswered_at(), Some(now));
    }
}

//! Failure detection: which members do not respond, and whether the fault is theirs or that of this node.
//!
//! ```text
//!   Alive ──suspicion──▶ Suspect ──two reports and a timeout, or two that confirm the process is gone──▶ Failed
//!     ▲                     │                                                                              │
//!     └────────────── higher incarnation, announced by the member itself ◀─────────────────────────────────┘
//! ```
//!
//! * `prober` collects the evidence, with a `peer_monitor` and its `phi` per peer. `relay` probes for other nodes.
//! * `suspicion` has the rules by which a member becomes a suspect, and `verdict` those by which a suspect fails.
//! * `local_health`, `isolation` and `degraded` observe this node itself.
//!
//! [`FailureDetector`] reads the member table, and returns a [`Decision`] for each message and each change of a member.

mod degraded;
mod isolation;
mod local_health;
mod peer_monitor;
mod phi;
mod prober;
mod relay;
mod round_trip_window;
mod suspicion;
mod suspicion_timeout;
#[cfg(test)]
mod tests;
mod verdict;

use std::net::SocketAddr;
use std::time::Instant;

use fastrand::Rng;
use tracing::{debug, trace};

use super::limits::ISOLATED_RECHECK_INTERVAL;
use super::message::{DatagramBody, Request, Transmit};
use super::table::{Member, MemberTable, MemberUpdate, Observation, RingTruncated, Transition, UpdateSource};
use super::{MemberView, MembershipConfig, StreamFailure, StreamRequestId};
use crate::base::NodeId;

use degraded::DegradedDetector;
use isolation::{IsolationAction, IsolationDetector};
use local_health::{LocalHealth, StallDetector};
use peer_monitor::{PeerMonitor, PhiParams};
use phi::inverse_phi;
use relay::RelayedProbes;
use verdict::{Verdict, Verdicts};

pub(super) use prober::Prober;
pub(super) use suspicion::{downgrade_outdated_verdict, learn_from_refutation};

/// A decision of the failure detector. Decisions must be carried out in order, before its next input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Send(Transmit),
    /// Send this probe, and pass its id to [`FailureDetector::record_stream_probe`].
    ProbeByStream {
        target: NodeId,
        request: Request,
    },
    Observe(NodeId, Observation),
    /// Notify the member first, so that it can refute. Then merge this node's report.
    Suspect {
        notice: Transmit,
        report: MemberUpdate,
    },
    MarkFailed(NodeId),
    /// Send a join request to a node that may not know the cluster yet.
    Contact(SocketAddr),
}

/// The failure detector of one node.
#[derive(Debug)]
pub(super) struct FailureDetector {
    /// The parameters of φ while this node is healthy.
    params: PhiParams,
    prober: Prober,
    relay: RelayedProbes,
    verdicts: Verdicts,
    health: LocalHealth,
    stalls: StallDetector,
    degraded: DegradedDetector,
    isolation: IsolationDetector,
}

// Timers.
impl FailureDetector {
    pub(super) fn new(config: &MembershipConfig) -> Self {
        Self {
            params: PhiParams {
                heartbeat_interval: config.heartbeat_interval,
                acceptable_pause: config.acceptable_pause,
                threshold_sigmas: inverse_phi(config.phi_threshold),
            },
            prober: Prober::new(config.heartbeat_interval),
            relay: RelayedProbes::default(),
            verdicts: Verdicts::new(config.suspicion_min, config.heartbeat_interval),
            health: LocalHealth::default(),
            stalls: StallDetector::default(),
            degraded: DegradedDetector::default(),
            isolation: IsolationDetector::default(),
        }
    }

    /// Starts the ticks, one per heartbeat interval.
    pub(super) fn start(&mut self, now: Instant) {
        self.stalls.record_tick(now);
    }

    /// Stops monitoring peers. The node still responds to probes and relays them.
    pub(super) fn stop(&mut self) {
        self.prober.clear();
    }

    pub(super) fn next_timeout(&self, now: Instant) -> Option<Instant> {
        let timeouts = [
            self.next_timeout_after_stop(),
            self.prober.next_timeout(&self.phi_params()),
            self.isolation.next_timeout(now),
            self.verdicts.next_timeout(),
            self.degraded.next_timeout(),
        ];
        timeouts.into_iter().flatten().min()
    }

    /// Returns the next of the timeouts that remain after [`stop`](Self::stop).
    pub(super) fn next_timeout_after_stop(&self) -> Option<Instant> {
        let next_tick_at = self.stalls.next_tick_at(self.params.heartbeat_interval);
        next_tick_at.into_iter().chain(self.relay.next_timeout()).min()
    }

    /// Records a tick if one is due, and returns whether it was.
    pub(super) fn poll_tick(&mut self, now: Instant) -> bool {
        let is_due = self.stalls.next_tick_at(self.params.heartbeat_interval).is_some_and(|at| at <= now);
        if is_due {
            self.stalls.record_tick(now);
            // The rings stop looking past a failed member after some time, without an event. Checking once per second
            // is enough.
            self.prober.invalidate_targets();
        }
        is_due
    }

    /// Returns the peers for which [`drive_monitor`](Self::drive_monitor) is due.
    pub(super) fn due_monitors(&self, now: Instant) -> Vec<NodeId> {
        self.prober.due(now, &self.phi_params())
    }

    /// Sends the heartbeat of a peer, or continues its checks if it is overdue.
    pub(super) fn drive_monitor(
        &mut self,
        now: Instant,
        table: &MemberTable,
        id: NodeId,
        rng: &mut Rng,
    ) -> Vec<Decision> {
        if self.prober.update_overdue(now, table, id) {
            self.escalate(now, table, id, rng)
        } else {
            Vec::from_iter(self.prober.heartbeat_if_due(now, table, id, rng))
        }
    }

    /// Continues the checks of an overdue peer: indirect probes, repeated probes and finally a suspicion.
    fn escalate(&mut self, now: Instant, table: &MemberTable, id: NodeId, rng: &mut Rng) -> Vec<Decision> {
        // If a proven helper has not responded, the problem may be this node itself.
        if self
            .prober
            .take_expired_indirect_probe(now, id)
            .is_some_and(|probe| probe.is_missing_expected_response())
        {
            self.health.worsen();
        }

        let mut decisions = self.prober.probe_indirectly_if_due(now, table, id, rng);
        decisions.extend(self.prober.reprobe_if_due(now, table, id, rng));
        decisions.extend(self.suspect_if_silent(now, table, id));
        decisions
    }

    /// Returns the suspects for which [`judge_suspect`](Self::judge_suspect) is due.
    pub(super) fn due_suspects(&self, now: Instant) -> Vec<NodeId> {
        self.verdicts.due(now)
    }

    /// Marks a suspect as failed, or schedules the next evaluation.
    pub(super) fn judge_suspect(
        &mut self,
        now: Instant,
        table: &MemberTable,
        id: NodeId,
    ) -> Option<Decision> {
        if let Some(until) = self.paused_until(now) {
            self.verdicts.postpone(id, until);
            return None;
        }
        self.verdicts.judge(now, table, &self.prober, id).then_some(Decision::MarkFailed(id))
    }

    /// Returns the negative responses for the relayed probes that have timed out.
    pub(super) fn expire_relayed_probes(&mut self, now: Instant) -> Vec<Transmit> {
        self.relay.expire(now)
    }
}

// Evidence about members.
impl FailureDetector {
    /// Responds to a probe. Gossip is added only for a member at its own address, so that a response to a forged source
    /// address is not larger than the request.
    pub(super) fn handle_ping(
        &self,
        table: &MemberTable,
        id: NodeId,
        from: SocketAddr,
        nonce: u64,
    ) -> Transmit {
        let ack = Transmit::to_member(id, from, DatagramBody::Ack { nonce });
        if table.addr(id) == Some(from) { ack.with(self.prober.piggyback_for(table, id)) } else { ack }
    }

    /// Processes the request of the node at `from` to probe `target`.
    pub(super) fn handle_ping_request(
        &mut self,
        now: Instant,
        table: &MemberTable,
        from: SocketAddr,
        nonce: u64,
        target: NodeId,
        rng: &mut Rng,
    ) -> Transmit {
        self.relay.handle_request(now, table, from, nonce, target, rng)
    }

    /// Processes the response to a direct, relayed, connectivity or indirect probe.
    pub(super) fn handle_ack(
        &mut self,
        now: Instant,
        table: &MemberTable,
        id: NodeId,
        nonce: u64,
    ) -> Vec<Decision> {
        let was_overdue = self.prober.is_overdue(id);
        let are_both_healthy = table.is_alive(id) && !self.is_recovering_from_stall(now);
        if self.prober.handle_ack(now, id, nonce, are_both_healthy) {
            if !was_overdue {
                self.health.improve();
            }
            return Vec::from_iter(self.record_peer_response(now, table, id));
        }

        let forwarded = self.relay.handle_ack(id, nonce);
        if forwarded.is_some() || self.isolation.has_probe_nonce(nonce) {
            self.record_response(now, table);
            return Vec::from_iter(forwarded.map(Decision::Send));
        }
        self.handle_helper_response(now, table, id, nonce, true)
    }

    /// Processes the result of an indirect probe. `reached` tells whether the target responded to the helper.
    pub(super) fn handle_helper_response(
        &mut self,
        now: Instant,
        table: &MemberTable,
        helper: NodeId,
        nonce: u64,
        reached: bool,
    ) -> Vec<Decision> {
        let targets = self.prober.handle_helper_response(now, helper, nonce, reached);
        if !targets.is_empty() {
            self.record_response(now, table);
        }

        let reached_targets = targets.into_iter().filter(|_| reached);
        reached_targets.map(|target| Decision::Observe(target, Observation::LinkDown)).collect()
    }

    /// Records that the request of a [`Decision::ProbeByStream`] is pending.
    pub(super) fn record_stream_probe(&mut self, target: NodeId, request: StreamRequestId) {
        self.prober.record_stream_probe(target, request);
    }

    /// Processes the response of the node `responder` to a stream probe that was sent to `target` at `sent_at`.
    pub(super) fn handle_stream_ack(
        &mut self,
        now: Instant,
        table: &MemberTable,
        target: NodeId,
        request: StreamRequestId,
        sent_at: Instant,
        responder: NodeId,
    ) -> Vec<Decision> {
        self.prober.finish_stream_probe(target, request);
        if responder != target {
            return self.handle_replaced_process(now, table, target, responder);
        }

        let mut decisions = vec![Decision::Observe(target, Observation::StreamProbe)];
        if self.prober.handle_stream_ack(now, target, sent_at) {
            decisions.extend(self.record_peer_response(now, table, target));
        }
        decisions
    }

    /// Processes a stream probe that got no valid response.
    pub(super) fn handle_stream_failure(
        &mut self,
        now: Instant,
        table: &MemberTable,
        target: NodeId,
        request: StreamRequestId,
        failure: StreamFailure,
    ) -> Option<Decision> {
        self.prober.finish_stream_probe(target, request);
        trace!(node = ?table.local_id(), member = ?target, %failure, "stream probe failed");
        if failure != StreamFailure::Refused {
            return None;
        }

        // The host responded, so this node is connected. A refusal by a seed does not count: the seed may be on this
        // host, and a last survivor with such a seed would never mark its peers as failed.
        self.record_response(now, table);
        self.suspect_dead_process(now, table, target)
    }

    /// Suspects `target`, because the node `other` of this cluster responded at its address.
    fn handle_replaced_process(
        &self,
        now: Instant,
        table: &MemberTable,
        target: NodeId,
        other: NodeId,
    ) -> Vec<Decision> {
        let Some(addr) = table.addr(target) else { return Vec::new() };
        debug!(
            node = ?table.local_id(),
            member = ?target,
            ?other,
            %addr,
            "another node responds at the member's address"
        );

        let mut decisions = Vec::from_iter(self.suspect_dead_process(now, table, target));
        if !table.is_visible(other) {
            decisions.push(Decision::Contact(addr));
        }
        decisions
    }

    /// Probes a member now, and monitors it until it responds.
    pub(super) fn probe(
        &mut self,
        now: Instant,
        table: &MemberTable,
        id: NodeId,
        rng: &mut Rng,
    ) -> Vec<Decision> {
        let is_due = id != table.local_id() && table.is_visible(id) && self.prober.schedule_probe(now, id);
        if is_due { self.drive_monitor(now, table, id, rng) } else { Vec::new() }
    }

    /// Treats a monitored peer as overdue because its process may be gone, and probes it over a stream now. Happens once
    /// per generation and incarnation.
    pub(super) fn verify_process(
        &mut self,
        now: Instant,
        table: &MemberTable,
        id: NodeId,
        rng: &mut Rng,
    ) -> Vec<Decision> {
        if !self.prober.record_death_report(table, id) {
            return Vec::new();
        }

        let mut decisions = Vec::from_iter(self.prober.heartbeat_if_idle(now, table, id, rng));
        if self.prober.schedule_stream_probe(now, id) {
            decisions.extend(self.escalate(now, table, id, rng));
        }
        decisions
    }

    /// Suspects a monitored peer if its φ has reached the threshold.
    pub(super) fn suspect_if_silent(
        &self,
        now: Instant,
        table: &MemberTable,
        id: NodeId,
    ) -> Option<Decision> {
        let monitor = self.prober.monitor(id).filter(|_| self.paused_until(now).is_none())?;
        suspicion::of_silent_peer(now, table, id, monitor, &self.phi_params())
    }

    fn suspect_dead_process(&self, now: Instant, table: &MemberTable, id: NodeId) -> Option<Decision> {
        let monitor = self.prober.monitor(id).filter(|_| !self.is_recovering_from_stall(now))?;
        suspicion::of_dead_process(now, table, id, monitor, &self.phi_params())
    }

    /// Starts, shortens or ends the suspicion of a member that has changed.
    pub(super) fn handle_transition(
        &mut self,
        now: Instant,
        table: &MemberTable,
        transition: &Transition,
        source: UpdateSource,
        rng: &mut Rng,
    ) -> Vec<Decision> {
        if transition.changes_state() {
            self.prober.invalidate_targets();
        }
        let id = transition.id();
        if id == table.local_id() {
            return Vec::new();
        }

        let silent_since = self.isolation.last_survivor_since().unwrap_or(now);
        match self.verdicts.handle_transition(now, table, &self.prober, transition, source, silent_since) {
            Some(Verdict::Failed) => vec![Decision::MarkFailed(id)],
            Some(Verdict::NeedsProbe) => self.verify_process(now, table, id, rng),
            None => Vec::new(),
        }
    }

    /// Adds and removes monitors after the rings or the states of members changed.
    pub(super) fn update_monitors(&mut self, now: Instant, table: &MemberTable) -> Result<(), RingTruncated> {
        self.prober.update_targets(now, table, !self.is_isolated())
    }

    fn record_peer_response(&mut self, now: Instant, table: &MemberTable, id: NodeId) -> Option<Decision> {
        self.record_response(now, table);
        let was_link_down = table.get(id).is_some_and(|member| member.observations().link_down);
        was_link_down.then_some(Decision::Observe(id, Observation::LinkUp))
    }
}

// Evidence about this node.
impl FailureDetector {
    /// Must be called first for each input. Returns `true` once after a time in which this node did not run.
    pub(super) fn detect_stall(&mut self, now: Instant) -> bool {
        let has_stalled = self.stalls.detect_stall(now, self.params.heartbeat_interval);
        if has_stalled {
            self.health.worsen();
            self.degraded.record_incident(now);
            self.prober.discard_pending_probes(now);
        }
        has_stalled
    }

    /// Records that this node had to refute a claim. It may have been slow, so it waits longer before it suspects others.
    /// `was_suspected` is `false` if the claim was about another process.
    pub(super) fn record_own_refutation(&mut self, now: Instant, was_suspected: bool) {
        self.health.worsen();
        if was_suspected {
            self.degraded.record_incident(now);
        }
    }

    /// Records that a node has responded, so this node is connected.
    pub(super) fn record_response(&mut self, now: Instant, table: &MemberTable) {
        if self.isolation.record_response(now) == IsolationAction::EndIsolation {
            self.end_isolation(now, table);
        }
    }

    /// Checks whether this node is isolated, if at least half of its monitored peers are overdue. Returns the probes for
    /// other members and for the `seeds`.
    pub(super) fn check_connectivity(
        &mut self,
        now: Instant,
        table: &MemberTable,
        seeds: impl Iterator<Item = SocketAddr>,
        rng: &mut Rng,
    ) -> Vec<Transmit> {
        let was_isolated = self.is_isolated();
        let mut probes = Vec::new();
        match self.isolation.update(now, self.prober.half_overdue_since()) {
            IsolationAction::Nothing => {}
            IsolationAction::ProbeMembers => probes = self.isolation.start_probes(table, seeds, rng),
            IsolationAction::EndIsolation => self.end_isolation(now, table),
        }

        if !was_isolated && self.is_isolated() {
            debug!(node = ?table.local_id(), "this node is isolated: no member or seed responds");
        }
        probes
    }

    /// Ends the isolation if no responsive member is left and the maximum suspicion timeout has passed. Returns the peers
    /// for [`suspect_if_silent`](Self::suspect_if_silent) then.
    pub(super) fn detect_last_survivor(&mut self, now: Instant, table: &MemberTable) -> Vec<NodeId> {
        let has_waited = |since| now >= since + self.verdicts.timeout_max(table);
        if !self.isolation.isolated_since().is_some_and(has_waited)
            || table.peers().any(self.responsive(table))
        {
            return Vec::new();
        }

        debug!(node = ?table.local_id(), "no other responsive member is left: failures need no confirmation");
        self.isolation.assume_last_survivor();
        self.prober.peers().collect()
    }

    fn end_isolation(&mut self, now: Instant, table: &MemberTable) {
        debug!(node = ?table.local_id(), "this node is no longer isolated");
        self.prober.discard_pending_probes(now);
    }

    /// Returns when to check again if this node may neither suspect members nor mark them as failed now.
    fn paused_until(&self, now: Instant) -> Option<Instant> {
        let recheck_at = self.is_isolated().then(|| now + ISOLATED_RECHECK_INTERVAL);
        self.stalls.grace_until(now).or(recheck_at)
    }

    /// Returns the parameters of φ. The acceptable pause grows with this node's local health score.
    fn phi_params(&self) -> PhiParams {
        let multiplier = u32::from(self.health.score()) + 1;
        PhiParams { acceptable_pause: self.params.acceptable_pause * multiplier, ..self.params }
    }
}

// Queries.
impl FailureDetector {
    /// Returns the state of the monitored peers.
    pub(super) fn prober(&self) -> &Prober {
        &self.prober
    }

    /// Returns the test whether a member is alive and has no overdue probe.
    pub(super) fn responsive(&self, table: &MemberTable) -> impl Fn(NodeId) -> bool {
        |id| self.prober.is_responsive(table, id)
    }

    /// Returns whether a node is a visible member and responds to this one, as far as is known.
    pub(super) fn can_reach(&self, table: &MemberTable, id: NodeId) -> bool {
        let Some(member) = table.visible(id) else { return false };
        let is_cut_off =
            member.observations().link_down || self.prober.is_overdue(id) || self.is_unanswered();
        id == table.local_id() || !is_cut_off
    }

    /// Returns the current φ of a member, or 0 if this node does not monitor it.
    pub(super) fn phi(&self, now: Instant, id: NodeId) -> f64 {
        self.prober.monitor(id).map_or(0.0, |monitor| monitor.phi(now, &self.phi_params()))
    }

    pub(super) fn view_of(&self, now: Instant, member: &Member) -> MemberView {
        let params = self.phi_params();
        let monitor = self.prober.monitor(member.record.id).filter(|_| member.state().is_visible());
        let suspect_at = monitor.and_then(|monitor| monitor.suspect_at(&params));

        MemberView {
            node: member.record.to_node(),
            state: member.state(),
            monitored: monitor.is_some(),
            phi: monitor.map_or(0.0, |monitor| monitor.phi(now, &params)),
            time_to_suspicion: suspect_at.map(|at| at.saturating_duration_since(now)),
            mean_round_trip: monitor.and_then(PeerMonitor::mean_round_trip),
            link_down: member.observations().link_down,
        }
    }

    pub(super) fn health_score(&self) -> u8 {
        self.health.score()
    }

    pub(super) fn is_degraded(&mut self, now: Instant) -> bool {
        self.degraded.is_degraded(now)
    }

    pub(super) fn is_isolated(&self) -> bool {
        self.isolation.is_isolated()
    }

    /// Returns whether this node is isolated or the last survivor.
    pub(super) fn is_unanswered(&self) -> bool {
        self.isolation.is_unanswered()
    }

    pub(super) fn is_recovering_from_stall(&self, now: Instant) -> bool {
        self.stalls.grace_until(now).is_some()
    }

    /// Returns the time after which a missing tick means that this node did not run.
    pub(super) fn stalled_at(&self) -> Option<Instant> {
        self.stalls.stalled_at(self.params.heartbeat_interval)
    }
}

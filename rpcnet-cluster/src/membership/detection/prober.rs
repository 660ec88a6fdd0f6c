//! Probes the monitored peers: by datagram, by stream and through helpers (SWIM, §3.1; Lifeguard, §IV).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use fastrand::Rng;
use tracing::trace;

use super::Decision;
use super::peer_monitor::{IndirectProbe, MonitorPurpose, OverdueProbe, PeerMonitor, PhiParams};
use crate::base::{NodeId, NodeState};
use crate::membership::StreamRequestId;
use crate::membership::limits::{
    CONFIRMATIONS_EXPECTED, FAILED_LOOK_AHEAD_WINDOW, FIRST_STREAM_PROBE_DELAY, INDIRECT_PROBE_HELPERS,
    INDIRECT_PROBE_INTERVAL, INDIRECT_PROBE_TIMEOUT, RING_COUNT, STREAM_PROBES_MAX, TEMPORARY_MONITORS_MAX,
};
use crate::membership::message::{DatagramBody, PeerRequest, Piggyback, Request, RequestPurpose, Transmit};
use crate::membership::table::{MemberTable, RingTruncated, SuccessorState};

/// The monitored peers and their probes.
#[derive(Debug)]
pub(crate) struct Prober {
    heartbeat_interval: Duration,
    monitors: BTreeMap<NodeId, PeerMonitor>,
    /// The set of monitored peers must be recomputed at the end of the current input.
    are_targets_stale: bool,
}

// The set of monitored peers.
impl Prober {
    pub(super) fn new(heartbeat_interval: Duration) -> Self {
        Self { heartbeat_interval, monitors: BTreeMap::new(), are_targets_stale: false }
    }

    pub(super) fn clear(&mut self) {
        self.monitors.clear();
    }

    pub(super) fn invalidate_targets(&mut self) {
        self.are_targets_stale = true;
    }

    /// Monitors the members that the rings select. With `look_ahead`, these include members behind unresponsive ones.
    pub(super) fn update_targets(
        &mut self,
        now: Instant,
        table: &MemberTable,
        look_ahead: bool,
    ) -> Result<(), RingTruncated> {
        if !self.are_targets_stale {
            return Ok(());
        }
        let targets = table.rings().monitor_targets(look_ahead, |id| self.successor_state(now, table, id))?;
        self.are_targets_stale = false;

        self.monitors.retain(|&id, monitor| {
            let is_being_checked = monitor.purpose == MonitorPurpose::Temporary && table.is_visible(id);
            targets.active.contains(&id) || targets.failed.contains(&id) || is_being_checked
        });

        let failed = targets.failed.iter().map(|&id| (id, MonitorPurpose::RecoveryCheck));
        let active = targets.active.iter().map(|&id| (id, MonitorPurpose::Ring));
        for (id, purpose) in failed.chain(active) {
            let monitor = self.monitors.entry(id).or_insert_with(|| PeerMonitor::new(purpose, now));
            if monitor.is_recovery_check() != (purpose == MonitorPurpose::RecoveryCheck) {
                monitor.reset(now);
            }
            monitor.purpose = purpose;
        }
        Ok(())
    }

    fn successor_state(&self, now: Instant, table: &MemberTable, id: NodeId) -> SuccessorState {
        let Some(member) = table.get(id) else { return SuccessorState::Failed };
        let reports = &member.record.status.suspicion_reports;
        let is_confirmed =
            reports.len() > CONFIRMATIONS_EXPECTED && reports.has_report_from(table.local_id());
        let is_recent = |since| now.saturating_duration_since(since) < FAILED_LOOK_AHEAD_WINDOW;

        match member.state() {
            NodeState::Alive if !self.is_overdue(id) => SuccessorState::Responsive,
            NodeState::Suspect if is_confirmed => SuccessorState::SuspicionConfirmed,
            NodeState::Alive | NodeState::Suspect => SuccessorState::Unresponsive,
            NodeState::Failed | NodeState::Left if member.state_changed_at.is_some_and(is_recent) => {
                SuccessorState::RecentlyFailed
            }
            NodeState::Failed | NodeState::Left => SuccessorState::Failed,
        }
    }

    /// Makes the heartbeat of a member due now, with a temporary monitor if necessary. Returns `false` if there are too
    /// many of these, or if a probe is pending: its result is more useful than another probe.
    pub(super) fn schedule_probe(&mut self, now: Instant, id: NodeId) -> bool {
        if let Some(monitor) = self.monitors.get_mut(&id) {
            let is_idle = monitor.oldest_unanswered_at().is_none();
            if is_idle {
                monitor.next_heartbeat_at = now;
            }
            return is_idle;
        }

        let temporary = self.monitors.values().filter(|monitor| monitor.purpose == MonitorPurpose::Temporary);
        let has_room = temporary.count() < TEMPORARY_MONITORS_MAX;
        if has_room {
            self.monitors.insert(id, PeerMonitor::new(MonitorPurpose::Temporary, now));
        }
        has_room
    }

    /// Discards the pending probes of all monitors. They prove nothing after a time in which this node did not run or
    /// was isolated.
    pub(super) fn discard_pending_probes(&mut self, now: Instant) {
        self.monitors.values_mut().for_each(|monitor| monitor.reset(now));
        self.are_targets_stale = true;
    }
}

// Probes.
impl Prober {
    pub(super) fn next_timeout(&self, params: &PhiParams) -> Option<Instant> {
        self.monitors.values().map(|monitor| monitor.next_timeout(params)).min()
    }

    pub(super) fn due(&self, now: Instant, params: &PhiParams) -> Vec<NodeId> {
        let due = self.monitors.iter().filter(|(_, monitor)| monitor.next_timeout(params) <= now);
        due.map(|(&id, _)| id).collect()
    }

    /// Marks a peer as overdue if its response is late. Returns whether it is overdue.
    pub(super) fn update_overdue(&mut self, now: Instant, table: &MemberTable, id: NodeId) -> bool {
        let Some(monitor) = self.monitors.get_mut(&id) else { return false };
        monitor.last_driven_at = now;

        if !monitor.is_recovery_check()
            && monitor.overdue.is_none()
            && let Some(sent_at) = monitor.oldest_unanswered_at()
            && monitor.overdue_at().is_some_and(|at| at <= now)
        {
            trace!(
                node = ?table.local_id(),
                member = ?id,
                unanswered_for = ?now.saturating_duration_since(sent_at),
                "probe overdue"
            );
            monitor.overdue = Some(OverdueProbe::new(now, sent_at));
            self.are_targets_stale = true;
        }
        monitor.overdue.is_some()
    }

    pub(super) fn heartbeat_if_due(
        &mut self,
        now: Instant,
        table: &MemberTable,
        id: NodeId,
        rng: &mut Rng,
    ) -> Option<Decision> {
        let is_due = self.monitors.get(&id)?.next_heartbeat_at <= now;
        if is_due { self.heartbeat(now, table, id, rng) } else { None }
    }

    /// Sends a heartbeat early, unless a probe is pending.
    pub(super) fn heartbeat_if_idle(
        &mut self,
        now: Instant,
        table: &MemberTable,
        id: NodeId,
        rng: &mut Rng,
    ) -> Option<Decision> {
        let is_idle = self.monitors.get(&id)?.oldest_unanswered_at().is_none();
        if is_idle { self.heartbeat(now, table, id, rng) } else { None }
    }

    fn heartbeat(
        &mut self,
        now: Instant,
        table: &MemberTable,
        id: NodeId,
        rng: &mut Rng,
    ) -> Option<Decision> {
        let monitor = self.monitors.get_mut(&id)?;
        let nonce = rng.u64(..);
        let spread = 0.5 + 0.5 * rng.f64();

        // The first interval is random. Otherwise nodes that start together would probe at the same time forever.
        let is_first = monitor.oldest_unanswered_at().is_none() && monitor.mean_round_trip().is_none();
        let interval = self.heartbeat_interval;
        monitor.next_heartbeat_at = now + if is_first { interval.mul_f64(spread) } else { interval };

        self.ping(now, table, id, nonce)
    }

    fn ping(&mut self, now: Instant, table: &MemberTable, id: NodeId, nonce: u64) -> Option<Decision> {
        self.monitors.get_mut(&id)?.record_probe(now, nonce);

        let ping = Transmit::to_member(id, table.addr(id)?, DatagramBody::Ping { nonce });
        Some(Decision::Send(ping.with(self.piggyback_for(table, id))))
    }

    /// Returns the updates for a datagram to a member. Suspect and overdue members get none: these would probably be lost,
    /// but counted as sent.
    pub(super) fn piggyback_for(&self, table: &MemberTable, id: NodeId) -> Piggyback {
        if self.is_responsive(table, id) { Piggyback::Gossip } else { Piggyback::Nothing }
    }

    /// Repeats the probe of an overdue peer, by datagram and by stream in turn.
    pub(super) fn reprobe_if_due(
        &mut self,
        now: Instant,
        table: &MemberTable,
        id: NodeId,
        rng: &mut Rng,
    ) -> Option<Decision> {
        let nonce = rng.u64(..);
        let streams_max = self.stream_probes_max();
        let pause = self.monitors.get(&id)?.reprobe_interval(now, self.heartbeat_interval);
        let overdue = self.overdue_mut(id).filter(|overdue| overdue.next_probe_at <= now)?;

        // The first repetition is a datagram, which replaces a lost one within a round trip. A stream is used only if
        // that fails too.
        let is_first = std::mem::take(&mut overdue.is_first_reprobe);
        overdue.next_probe_at = now + if is_first { FIRST_STREAM_PROBE_DELAY } else { pause };

        let by_stream = overdue.next_is_stream && overdue.stream_probes.len() < streams_max;
        overdue.next_is_stream = !overdue.next_is_stream;
        if by_stream { stream_probe(table, id) } else { self.ping(now, table, id, nonce) }
    }

    /// Returns the maximum number of concurrent stream probes per peer. A lost segment can delay a probe by a second, so
    /// several run in parallel. If many peers are overdue, as in a network partition, the limit is one.
    fn stream_probes_max(&self) -> usize {
        let overdue_count = self.monitors.values().filter(|monitor| monitor.overdue.is_some()).count();
        if overdue_count > RING_COUNT { 1 } else { STREAM_PROBES_MAX }
    }

    /// Records a hint that the process of a monitored, visible member is gone. Returns whether it is the first one for the
    /// member's generation and incarnation.
    pub(super) fn record_death_report(&mut self, table: &MemberTable, id: NodeId) -> bool {
        let Some(member) = table.visible(id) else { return false };
        let Some(monitor) = self.monitors.get_mut(&id) else { return false };

        let version = member.record.version();
        !monitor.is_recovery_check() && monitor.reported_dead_version.replace(version) != Some(version)
    }

    /// Marks a peer with an unanswered probe as overdue, and makes a stream probe due now. Returns `false` if one is pending.
    pub(super) fn schedule_stream_probe(&mut self, now: Instant, id: NodeId) -> bool {
        let Some(monitor) = self.monitors.get_mut(&id) else { return false };
        let Some(sent_at) = monitor.oldest_unanswered_at() else { return false };

        let overdue = monitor.overdue.get_or_insert_with(|| OverdueProbe::new(now, sent_at));
        if !overdue.stream_probes.is_empty() {
            return false;
        }

        overdue.next_probe_at = now;
        overdue.next_is_stream = true;
        self.are_targets_stale = true;
        true
    }

    pub(super) fn record_stream_probe(&mut self, id: NodeId, request: StreamRequestId) {
        if let Some(overdue) = self.overdue_mut(id) {
            overdue.stream_probes.push(request);
        }
    }

    pub(super) fn finish_stream_probe(&mut self, id: NodeId, request: StreamRequestId) {
        if let Some(overdue) = self.overdue_mut(id) {
            overdue.stream_probes.retain(|&pending| pending != request);
        }
    }

    /// Asks helpers to probe an overdue peer, unless this node already suspects it.
    pub(super) fn probe_indirectly_if_due(
        &mut self,
        now: Instant,
        table: &MemberTable,
        target: NodeId,
        rng: &mut Rng,
    ) -> Vec<Decision> {
        if self.overdue_mut(target).is_none_or(|overdue| overdue.next_indirect_probe_at > now) {
            return Vec::new();
        }

        let (helpers, responsive_helper_count) = if table.is_suspected_locally(target) {
            (Vec::new(), 0)
        } else {
            self.pick_helpers(table, target, rng)
        };
        let nonce = rng.u64(..);
        let ask = |&helper: &NodeId| {
            trace!(node = ?table.local_id(), member = ?target, ?helper, "sending indirect probe");
            let request = Transmit::to_addr(table.addr(helper)?, DatagramBody::PingReq { nonce, target });
            Some(Decision::Send(request))
        };
        let requests = helpers.iter().filter_map(ask).collect();

        if let Some(overdue) = self.overdue_mut(target) {
            overdue.next_indirect_probe_at = now + INDIRECT_PROBE_INTERVAL;
            overdue.indirect_probe = (!helpers.is_empty()).then_some(IndirectProbe {
                nonce,
                helpers,
                responsive_helper_count,
                responded_helpers: Vec::new(),
                deadline: now + INDIRECT_PROBE_TIMEOUT,
            });
        }
        requests
    }

    /// Selects the members to ask for an indirect probe, preferring other zones because they use another network path.
    /// Returns them with the number of proven helpers among them, which come first.
    ///
    /// Up to two helpers are proven: they have responded since the peer fell silent. With random helpers only, a node
    /// on the small side of a partition would mostly ask unreachable members, learn nothing, and attribute the missing
    /// responses to its own health.
    fn pick_helpers(&self, table: &MemberTable, target: NodeId, rng: &mut Rng) -> (Vec<NodeId>, usize) {
        let zone = |id| table.get(id).and_then(|member| member.record.tags.map.get("zone"));
        let is_in_local_zone = |id: &NodeId| zone(*id) == zone(table.local_id());
        let is_eligible = |id| id != target && self.is_responsive(table, id);

        let silent_since = self.monitors.get(&target).and_then(PeerMonitor::oldest_unanswered_at);
        let proven = self.monitors.iter().filter(|(_, monitor)| {
            monitor.last_response_at.is_some() && monitor.last_response_at >= silent_since
        });
        let mut helpers: Vec<_> = proven.map(|(&id, _)| id).filter(|&id| is_eligible(id)).collect();
        rng.shuffle(&mut helpers);
        helpers.sort_by_key(is_in_local_zone);
        helpers.truncate(INDIRECT_PROBE_HELPERS - 1);
        let proven_count = helpers.len();

        let mut others = table.random_peers(2 * INDIRECT_PROBE_HELPERS, rng, is_eligible);
        others.retain(|id| !helpers.contains(id));
        others.sort_by_key(is_in_local_zone);

        helpers.extend(others);
        helpers.truncate(INDIRECT_PROBE_HELPERS);
        (helpers, proven_count)
    }

    pub(super) fn take_expired_indirect_probe(&mut self, now: Instant, id: NodeId) -> Option<IndirectProbe> {
        self.overdue_mut(id)?.indirect_probe.take_if(|probe| probe.deadline <= now)
    }

    fn overdue_mut(&mut self, id: NodeId) -> Option<&mut OverdueProbe> {
        self.monitors.get_mut(&id)?.overdue.as_mut()
    }
}

// Responses.
impl Prober {
    /// Processes a response by datagram. Returns whether it belongs to a pending probe.
    pub(super) fn handle_ack(
        &mut self,
        now: Instant,
        id: NodeId,
        nonce: u64,
        records_round_trip: bool,
    ) -> bool {
        self.acknowledge(id, |monitor| monitor.handle_ack(now, nonce, records_round_trip))
    }

    /// Processes the response to a stream probe that was sent at `sent_at`. Returns whether the peer is monitored.
    pub(super) fn handle_stream_ack(&mut self, now: Instant, id: NodeId, sent_at: Instant) -> bool {
        self.acknowledge(id, |monitor| {
            monitor.acknowledge_up_to(now, sent_at);
            true
        })
    }

    /// Passes a response to a monitor, and ends a temporary one if `accept` returns `true`.
    fn acknowledge(&mut self, id: NodeId, accept: impl FnOnce(&mut PeerMonitor) -> bool) -> bool {
        let Some(monitor) = self.monitors.get_mut(&id) else { return false };
        let was_overdue = monitor.overdue.is_some();
        if !accept(monitor) {
            return false;
        }

        self.are_targets_stale |= was_overdue;
        if monitor.purpose == MonitorPurpose::Temporary && monitor.overdue.is_none() {
            self.monitors.remove(&id);
        }
        true
    }

    /// Processes the response of a helper. Returns the peers whose indirect probe it belongs to.
    pub(super) fn handle_helper_response(
        &mut self,
        now: Instant,
        helper: NodeId,
        nonce: u64,
        reached: bool,
    ) -> Vec<NodeId> {
        let target_of_response = |(&target, monitor): (&NodeId, &mut PeerMonitor)| {
            monitor.overdue.as_mut()?.handle_helper_response(now, helper, nonce, reached).then_some(target)
        };
        self.monitors.iter_mut().filter_map(target_of_response).collect()
    }
}

// Queries.
impl Prober {
    pub(super) fn monitor(&self, id: NodeId) -> Option<&PeerMonitor> {
        self.monitors.get(&id)
    }

    /// Returns all monitored members, including failed ones.
    pub(crate) fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.monitors.keys().copied()
    }

    pub(crate) fn visible_peers(&self, table: &MemberTable) -> Vec<NodeId> {
        self.peers().filter(|&id| table.is_visible(id)).collect()
    }

    pub(crate) fn is_monitored(&self, id: NodeId) -> bool {
        self.monitors.contains_key(&id)
    }

    pub(super) fn is_overdue(&self, id: NodeId) -> bool {
        self.monitors.get(&id).is_some_and(|monitor| monitor.overdue.is_some())
    }

    /// Returns whether the member is alive and has no overdue probe.
    pub(super) fn is_responsive(&self, table: &MemberTable, id: NodeId) -> bool {
        !self.is_overdue(id) && table.is_alive(id)
    }

    /// Returns whether a probe has been unanswered for `time` and no helper has reached the peer recently.
    pub(crate) fn is_silent_for(&self, now: Instant, id: NodeId, time: Duration) -> bool {
        self.monitors.get(&id).is_some_and(|monitor| monitor.is_silent_for(now, time))
    }

    /// Returns whether any peer is overdue, or silent for `time`.
    pub(crate) fn has_late_peer(&self, now: Instant, time: Duration) -> bool {
        self.monitors.values().any(|monitor| monitor.overdue.is_some() || monitor.is_silent_for(now, time))
    }

    /// Returns when the latest probe was sent that the peer has answered.
    pub(crate) fn answered_probe_sent_at(&self, id: NodeId) -> Option<Instant> {
        self.monitors.get(&id)?.answered_probe_sent_at
    }

    /// Returns when the oldest unanswered probe was sent, if at least half of the peers are overdue.
    pub(super) fn half_overdue_since(&self) -> Option<Instant> {
        let monitored = self.monitors.values().filter(|monitor| !monitor.is_recovery_check());
        let overdue = monitored.clone().filter(|monitor| monitor.overdue.is_some());
        if overdue.clone().count() * 2 < monitored.count() {
            return None;
        }
        overdue.filter_map(PeerMonitor::oldest_unanswered_at).min()
    }
}

fn stream_probe(table: &MemberTable, target: NodeId) -> Option<Decision> {
    let to = table.addr(target)?;
    trace!(node = ?table.local_id(), member = ?target, "sending stream probe");

    let request = Request { to, message: PeerRequest::Ping, purpose: RequestPurpose::Probe { target } };
    Some(Decision::ProbeByStream { target, request })
}

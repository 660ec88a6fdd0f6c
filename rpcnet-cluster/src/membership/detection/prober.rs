//! Probes monitored peers, and escalates when a response is overdue (SWIM, §3.1; Lifeguard, §IV).

use std::time::Instant;

use tracing::{debug, trace};

use super::isolation::IsolationAction;
use super::limits::{
    FAILED_LOOK_AHEAD_WINDOW, FIRST_STREAM_PROBE_DELAY, INDIRECT_PROBE_HELPERS, INDIRECT_PROBE_INTERVAL,
    INDIRECT_PROBE_TIMEOUT, ISOLATION_PROBES, RING_COUNT, STREAM_PROBE_TIMEOUT, STREAM_PROBES_MAX,
    TEMPORARY_MONITORS_MAX,
};
use super::message::{DatagramBody, PeerRequest};
use super::peer_monitor::{IndirectProbe, MonitorPurpose, OverdueProbe, PeerMonitor};
use super::rings::{MonitorTargets, RingTruncated, SuccessorState};
use super::stream_requests::RequestPurpose;
use super::suspect::CONFIRMATIONS_EXPECTED;
use super::{Membership, NodeId, NodeState};

impl Membership {
    pub(super) fn next_monitor_timeout(&self) -> Option<Instant> {
        let params = self.phi_params();
        self.monitors.values().map(|monitor| monitor.next_timeout(&params)).min()
    }

    pub(super) fn drive_monitors(&mut self, now: Instant) {
        let params = self.phi_params();
        let due = |monitor: &PeerMonitor| monitor.next_timeout(&params) <= now;
        let due: Vec<_> =
            self.monitors.iter().filter(|(_, monitor)| due(monitor)).map(|(&id, _)| id).collect();
        for id in due {
            self.drive_monitor(now, id);
        }
    }

    fn drive_monitor(&mut self, now: Instant, id: NodeId) {
        let Some(monitor) = self.monitors.get_mut(&id) else { return };
        monitor.last_driven_at = now;
        if monitor.purpose != MonitorPurpose::RecoveryCheck
            && monitor.overdue.is_none()
            && let Some(sent_at) = monitor.oldest_unanswered_at()
            && monitor.overdue_at().is_some_and(|at| at <= now)
        {
            trace!(
                node = ?self.local_id,
                member = ?id,
                unanswered_for = ?now.saturating_duration_since(sent_at),
                "probe overdue"
            );
            monitor.overdue = Some(OverdueProbe::new(now, sent_at));
            self.monitors_stale = true;
        }
        match &monitor.overdue {
            Some(_) => self.escalate_probe(now, id),
            None if monitor.next_heartbeat_at <= now => self.send_heartbeat(now, id),
            None => {}
        }
    }

    fn send_heartbeat(&mut self, now: Instant, id: NodeId) {
        let interval = self.config.heartbeat_interval;
        let (nonce, spread) = (self.rng.u64(..), 0.5 + 0.5 * self.rng.f64());
        let Some(monitor) = self.monitors.get_mut(&id) else { return };
        // The first interval is random. Otherwise nodes that start together would probe at the same time forever.
        let is_first = monitor.oldest_unanswered_at().is_none() && monitor.mean_round_trip().is_none();
        monitor.next_heartbeat_at = now + if is_first { interval.mul_f64(spread) } else { interval };
        monitor.record_probe(now, nonce);
        self.send_ping(id, nonce);
    }

    /// Continues the checks of an overdue peer: indirect probes, repeated probes and finally a suspicion.
    fn escalate_probe(&mut self, now: Instant, id: NodeId) {
        self.finish_indirect_probe(now, id);
        self.start_indirect_probe(now, id);
        self.reprobe(now, id);
        if self.may_suspect(now, id) {
            self.suspect(now, id, false);
        }
    }

    /// Treats a peer as overdue because its process may be gone, and probes it by stream now unless such a probe is
    /// pending.
    pub(super) fn escalate_probe_by_stream(&mut self, now: Instant, id: NodeId) {
        if self.monitors.get(&id).is_some_and(|monitor| monitor.oldest_unanswered_at().is_none()) {
            self.send_heartbeat(now, id);
        }
        let Some(monitor) = self.monitors.get_mut(&id) else { return };
        let Some(sent_at) = monitor.oldest_unanswered_at() else { return };
        let overdue = monitor.overdue.get_or_insert_with(|| OverdueProbe::new(now, sent_at));
        if overdue.stream_probes.is_empty() {
            (overdue.next_probe_at, overdue.next_is_stream) = (now, true);
            self.monitors_stale = true;
            self.escalate_probe(now, id);
        }
    }

    fn reprobe(&mut self, now: Instant, id: NodeId) {
        let (interval, nonce) = (self.config.heartbeat_interval, self.rng.u64(..));
        let streams_max = self.stream_probes_max();
        let Some(monitor) = self.monitors.get_mut(&id) else { return };
        let pause = monitor.reprobe_interval(now, interval);
        let Some(overdue) = monitor.overdue.as_mut().filter(|overdue| overdue.next_probe_at <= now) else {
            return;
        };
        // The first repetition is a datagram, which replaces a lost one within a round trip. A stream is used only if
        // that fails too.
        overdue.next_probe_at = now
            + if std::mem::take(&mut overdue.is_first_reprobe) { FIRST_STREAM_PROBE_DELAY } else { pause };
        let by_stream = overdue.next_is_stream && overdue.stream_probes.len() < streams_max;
        overdue.next_is_stream = !overdue.next_is_stream;
        if by_stream {
            self.send_stream_probe(now, id);
        } else {
            monitor.record_probe(now, nonce);
            self.send_ping(id, nonce);
        }
    }

    fn send_stream_probe(&mut self, now: Instant, id: NodeId) {
        let Some(to) = self.table.get(id).map(|member| member.record.profile.addr) else { return };
        trace!(node = ?self.local_id, member = ?id, "sending stream probe");
        let purpose = RequestPurpose::Probe { target: id };
        let stream = self.send_request(now, to, &PeerRequest::Ping, STREAM_PROBE_TIMEOUT, purpose);
        if let Some(overdue) = self.monitors.get_mut(&id).and_then(|monitor| monitor.overdue.as_mut()) {
            overdue.stream_probes.extend(stream);
        }
    }

    /// Returns the maximum number of concurrent stream probes per peer. A lost segment can delay a probe by a second, so several
    /// run in parallel. If many peers are overdue, as in a network partition, the limit is one.
    fn stream_probes_max(&self) -> usize {
        let overdue_count = self.monitors.values().filter(|monitor| monitor.overdue.is_some()).count();
        if overdue_count > RING_COUNT { 1 } else { STREAM_PROBES_MAX }
    }

    fn start_indirect_probe(&mut self, now: Instant, id: NodeId) {
        let due = |monitor: &mut PeerMonitor| {
            monitor.overdue.as_mut().is_some_and(|overdue| overdue.next_indirect_probe_at <= now)
        };
        if !self.monitors.get_mut(&id).is_some_and(due) {
            return;
        }
        let (helpers, responsive_helper_count) =
            if self.is_suspected_locally(id) { (Vec::new(), 0) } else { self.pick_helpers(id) };
        let nonce = self.rng.u64(..);
        for &helper in &helpers {
            trace!(node = ?self.local_id, member = ?id, ?helper, "sending indirect probe");
            let Some(to) = self.table.get(helper).map(|member| member.record.profile.addr) else { continue };
            self.send_without_broadcasts(to, DatagramBody::PingReq { nonce, target: id });
        }
        if let Some(overdue) = self.monitors.get_mut(&id).and_then(|monitor| monitor.overdue.as_mut()) {
            overdue.next_indirect_probe_at = now + INDIRECT_PROBE_INTERVAL;
            overdue.indirect_probe = (!helpers.is_empty()).then_some(IndirectProbe {
                nonce,
                helpers,
                responsive_helper_count,
                responded_helpers: Vec::new(),
                deadline: now + INDIRECT_PROBE_TIMEOUT,
            });
        }
    }

    /// Selects the members to ask for an indirect probe, preferring other zones because they use another network path.
    /// Returns them with the number of proven helpers among them, which come first.
    ///
    /// Up to two helpers are proven: they have responded since the peer fell silent. With random helpers only, a node
    /// on the small side of a partition would mostly ask unreachable members, learn nothing, and attribute the missing
    /// responses to its own health.
    fn pick_helpers(&mut self, target: NodeId) -> (Vec<NodeId>, usize) {
        let zone = |table: &super::table::MemberTable, id| {
            table.get(id).and_then(|member| member.record.tags.map.get("zone").cloned())
        };
        let local_zone = zone(&self.table, self.local_id);
        let silent_since = self.monitors.get(&target).and_then(PeerMonitor::oldest_unanswered_at);
        let is_proven = |monitor: &PeerMonitor| {
            let has_responded =
                monitor.last_response_at.is_some() && monitor.last_response_at >= silent_since;
            has_responded && monitor.overdue.is_none()
        };
        let proven = self.monitors.iter().filter(|(_, monitor)| is_proven(monitor));
        let mut helpers: Vec<_> = proven.map(|(&id, _)| id).filter(|&id| id != target).collect();
        helpers.retain(|&id| self.is_responsive(id));
        self.rng.shuffle(&mut helpers);
        helpers.sort_by_key(|&id| zone(&self.table, id) == local_zone);
        helpers.truncate(INDIRECT_PROBE_HELPERS - 1);
        let proven_count = helpers.len();
        let mut others = self.random_peers(2 * INDIRECT_PROBE_HELPERS, |id| id != target);
        others.retain(|id| !helpers.contains(id));
        others.sort_by_key(|&id| zone(&self.table, id) == local_zone);
        helpers.extend(others);
        helpers.truncate(INDIRECT_PROBE_HELPERS);
        (helpers, proven_count)
    }

    /// Evaluates an indirect probe after its timeout. If a proven helper has not responded, the problem may be this
    /// node itself.
    fn finish_indirect_probe(&mut self, now: Instant, id: NodeId) {
        let Some(overdue) = self.monitors.get_mut(&id).and_then(|monitor| monitor.overdue.as_mut()) else {
            return;
        };
        if overdue.indirect_probe.as_ref().is_some_and(|probe| probe.deadline <= now)
            && let Some(probe) = overdue.indirect_probe.take()
            && probe.is_missing_expected_response()
        {
            self.local_health.worsen();
        }
    }

    /// Processes the result of an indirect probe. `reached` tells whether the target responded to the helper.
    pub(super) fn handle_helper_response(&mut self, now: Instant, helper: NodeId, nonce: u64, reached: bool) {
        let mut is_expected = false;
        for (&target, monitor) in &mut self.monitors {
            let Some(overdue) = monitor.overdue.as_mut() else { continue };
            if overdue.handle_helper_response(now, helper, nonce, reached) {
                is_expected = true;
                if let Some(member) = self.table.get_mut(target).filter(|_| reached) {
                    member.observations_mut().link_down = true;
                }
            }
        }
        if is_expected {
            self.record_response(now);
        }
    }

    fn may_suspect(&mut self, now: Instant, id: NodeId) -> bool {
        let params = self.phi_params();
        let Some(monitor) = self.monitors.get(&id) else { return false };
        if monitor.suspect_at(&params).is_none_or(|at| at > now) || monitor.was_reached_by_helper(now) {
            return false;
        }
        if self.suspicion_paused_until(now).is_some() || self.is_suspected_locally(id) {
            return false;
        }
        let Some(member) = self.table.get_mut(id).filter(|member| member.state().is_visible()) else {
            return false;
        };
        let is_allowed = member.observations().suspicion_backoff.allows_suspicion(now);
        // The member has recently refuted a suspicion of this node, so probably only the link between them is faulty.
        if !is_allowed {
            member.observations_mut().link_down = true;
        }
        is_allowed
    }

    /// Processes the response of a monitored peer. `was_overdue` tells whether its response was overdue.
    pub(super) fn handle_peer_response(&mut self, now: Instant, id: NodeId, was_overdue: bool) {
        self.monitors_stale |= was_overdue;
        if let Some(member) = self.table.get_mut(id).filter(|member| member.observations().link_down) {
            member.observations_mut().link_down = false;
        }
        if self
            .monitors
            .get(&id)
            .is_some_and(|monitor| monitor.purpose == MonitorPurpose::Temporary && monitor.overdue.is_none())
        {
            self.monitors.remove(&id);
        }
        self.record_response(now);
    }

    /// Records that a node has responded, so this node is connected.
    pub(super) fn record_response(&mut self, now: Instant) {
        if self.isolation_detector.record_response(now) == IsolationAction::EndIsolation {
            self.end_isolation(now);
        }
    }

    fn end_isolation(&mut self, now: Instant) {
        debug!(node = ?self.local_id, "this node is no longer isolated");
        self.reset_monitors(now);
    }

    /// Discards the pending probes of all monitors. They prove nothing after a time in which this node did not run or
    /// was isolated.
    pub(super) fn reset_monitors(&mut self, now: Instant) {
        self.monitors.values_mut().for_each(|monitor| monitor.reset(now));
        self.monitors_stale = true;
    }

    /// Checks whether this node itself is isolated, if at least half of its monitored peers are overdue.
    pub(super) fn update_isolation(&mut self, now: Instant) {
        let monitored =
            self.monitors.values().filter(|monitor| monitor.purpose != MonitorPurpose::RecoveryCheck);
        let unresponsive = monitored.clone().filter(|monitor| monitor.overdue.is_some());
        let silent_since = if unresponsive.clone().count() * 2 >= monitored.count() {
            unresponsive.filter_map(PeerMonitor::oldest_unanswered_at).min()
        } else {
            None
        };
        let was_isolated = self.isolation_detector.is_isolated();
        match self.isolation_detector.update(now, silent_since) {
            IsolationAction::Nothing => {}
            IsolationAction::ProbeMembers => self.probe_connectivity(),
            IsolationAction::EndIsolation => self.end_isolation(now),
        }
        if !was_isolated && self.isolation_detector.is_isolated() {
            debug!(node = ?self.local_id, "this node is isolated: no member or seed responds");
        }
        let is_last_survivor = self
            .isolation_detector
            .isolated_since()
            .is_some_and(|since| now >= since + self.suspicion_timeout_max());
        if is_last_survivor && !self.table.live_peers.iter().any(|id| self.is_responsive(id)) {
            debug!(node = ?self.local_id, "no other responsive member is left: failures need no confirmation");
            self.isolation_detector.assume_last_survivor();
            self.suspect_silent_peers(now);
        }
    }

    fn probe_connectivity(&mut self) {
        let mut rng = self.rng.fork();
        let members = self.table.live_peers.sample(ISOLATION_PROBES, &mut rng, |_| true);
        let addr = |id| self.table.get(id).map(|member| member.record.profile.addr);
        let mut targets: Vec<_> = members.into_iter().filter_map(addr).collect();
        targets.extend(self.seeds.addrs());
        targets.sort();
        targets.dedup();
        trace!(
            node = ?self.local_id,
            targets = targets.len(),
            "half of the monitored peers are overdue: probing other members and seeds"
        );
        let nonces: Vec<_> = targets.iter().map(|_| self.rng.u64(..)).collect();
        for (&to, &nonce) in targets.iter().zip(&nonces) {
            self.send_without_broadcasts(to, DatagramBody::Ping { nonce });
        }
        self.isolation_detector.set_probe_nonces(nonces);
    }

    /// Suspects all silent peers without confirmation: no other responsive node is left and the maximum timeout has
    /// passed.
    fn suspect_silent_peers(&mut self, now: Instant) {
        let peers: Vec<_> = self.monitors.keys().copied().collect();
        for id in peers {
            if self.may_suspect(now, id) {
                self.suspect(now, id, false);
            }
        }
    }

    /// Probes one random member per second that is not monitored. This ensures that each failure is detected even if
    /// the views of the nodes differ (SWIM's completeness).
    pub(super) fn probe_random_member(&mut self, now: Instant) {
        if self.isolation_detector.is_isolated() {
            return;
        }
        for _ in 0..self.table.live_peers.len().min(8) {
            let Some(id) = self.table.live_peers.next_peer(&mut self.rng) else { return };
            if !self.monitors.contains_key(&id) {
                self.monitor_temporarily(now, id);
                return;
            }
        }
    }

    /// Probes a node immediately because the application reported a failed call.
    pub(super) fn probe_reported_node(&mut self, now: Instant, id: NodeId) {
        if !self.table.state(id).is_some_and(NodeState::is_visible) || id == self.local_id {
            return;
        }
        match self.monitors.get_mut(&id) {
            // A probe is already pending. Its result is more useful than another probe.
            Some(monitor) if monitor.oldest_unanswered_at().is_some() => {}
            Some(monitor) => {
                monitor.next_heartbeat_at = now;
                self.drive_monitor(now, id);
            }
            None => self.monitor_temporarily(now, id),
        }
    }

    fn monitor_temporarily(&mut self, now: Instant, id: NodeId) {
        let temporary =
            self.monitors.values().filter(|monitor| monitor.purpose == MonitorPurpose::Temporary).count();
        if temporary < TEMPORARY_MONITORS_MAX {
            self.monitors.insert(id, PeerMonitor::new(MonitorPurpose::Temporary, now));
            self.drive_monitor(now, id);
        }
    }

    /// Adds and removes monitors after the rings or the states of members changed.
    pub(super) fn update_monitors(&mut self, now: Instant) {
        if !std::mem::take(&mut self.monitors_stale) {
            return;
        }
        let targets = self.monitor_targets(now);
        let purposes = targets.failed.iter().map(|&id| (id, MonitorPurpose::RecoveryCheck));
        let purposes: Vec<_> =
            purposes.chain(targets.active.iter().map(|&id| (id, MonitorPurpose::Ring))).collect();
        let table = &self.table;
        self.monitors.retain(|&id, monitor| {
            let temporary = monitor.purpose == MonitorPurpose::Temporary;
            let visible = table.state(id).is_some_and(NodeState::is_visible);
            targets.active.contains(&id) || targets.failed.contains(&id) || (temporary && visible)
        });
        for (id, purpose) in purposes {
            let monitor = self.monitors.entry(id).or_insert_with(|| PeerMonitor::new(purpose, now));
            if (monitor.purpose == MonitorPurpose::RecoveryCheck)
                != (purpose == MonitorPurpose::RecoveryCheck)
            {
                monitor.reset(now);
            }
            monitor.purpose = purpose;
        }
    }

    fn monitor_targets(&mut self, now: Instant) -> MonitorTargets {
        let look_ahead = !self.isolation_detector.is_isolated();
        loop {
            match self.table.rings.monitor_targets(look_ahead, |id| self.successor_state(now, id)) {
                Ok(targets) => return targets,
                Err(RingTruncated) => self.table.grow_rings(),
            }
        }
    }

    fn successor_state(&self, now: Instant, id: NodeId) -> SuccessorState {
        let Some(member) = self.table.get(id) else { return SuccessorState::Failed };
        match member.state() {
            NodeState::Alive if self.is_responsive(id) => SuccessorState::Responsive,
            NodeState::Suspect
                if member.record.status.suspicion_reports.len() > CONFIRMATIONS_EXPECTED
                    && self.is_suspected_locally(id) =>
            {
                SuccessorState::SuspicionConfirmed
            }
            NodeState::Alive | NodeState::Suspect => SuccessorState::Unresponsive,
            NodeState::Failed | NodeState::Left => {
                let is_recent = |since| now.saturating_duration_since(since) < FAILED_LOOK_AHEAD_WINDOW;
                if member.state_changed_at.is_some_and(is_recent) {
                    SuccessorState::RecentlyFailed
                } else {
                    SuccessorState::Failed
                }
            }
        }
    }
}

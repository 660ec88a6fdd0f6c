//! Connects membership with the partition detector (`partition/`): passes it changes and carries out its decisions.

use std::time::{Duration, Instant};

use tracing::trace;

use super::message::{DatagramBody, Envelope, hash};
use super::peer_monitor::PeerMonitor;
use super::table::Transition;
use super::{Membership, MembershipConfig, MembershipOutput, NodeId, NodeState};
use crate::partition::{
    MemberChange, PartitionDetector, PartitionOutput, PeerReport, Quorum, QuorumRule, ViewSnapshot,
};

/// A node with a worse local health score does not decide whether a loss is a partition, because its own observations
/// are late.
const HEALTH_SCORE_MAX: u8 = 4;

/// Monitored members that have not responded for this time do not count for the quorum, even if no node suspects them.
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// A member from which a message arrived within this time cannot have been silent long enough to be failed.
const RECENTLY_HEARD_WITHIN: Duration = Duration::from_secs(2);

pub(super) fn new_partition_detector(config: &MembershipConfig, local_id: NodeId) -> PartitionDetector {
    let settings = (config.quorum.clone(), config.partition_threshold, config.requires_reconciliation);
    PartitionDetector::new(settings, local_id, node_hash(local_id))
}

fn node_hash(id: NodeId) -> u16 {
    hash(0x7369_6465, &id.to_bytes()) as u16
}

impl Membership {
    /// Reports a member to the partition detector if its state has changed.
    pub(super) fn record_member_change(&mut self, now: Instant, transition: &Transition) {
        let (id, restarted) = (transition.id, transition.change.generation);
        let previous = transition.previous.as_ref().map(|previous| previous.state);
        let Some(member) = self.table.get(id) else { return };
        let current = member.state();
        if previous == Some(current) {
            return;
        }
        let crashed = member.record.status.suspicion_reports.confirmed_dead_count() > 0;
        let counts_for_quorum =
            self.counts_for_quorum(|key| member.record.tags.map.get(key).map(String::as_str));
        let addr = member.record.profile.addr;
        self.partition_detector.handle_member_change(
            now,
            &MemberChange { id, previous, current, crashed, restarted, counts_for_quorum, addr },
            node_hash(id),
        );
        if current == NodeState::Failed {
            self.record_failure_verdict(now, id);
        }
    }

    /// Reports the sender's view of the cluster to the partition detector, if this node monitors the sender.
    pub(super) fn record_peer_report(&mut self, now: Instant, envelope: &Envelope) {
        if self.monitors.contains_key(&envelope.from) {
            let Envelope { view_hash, root_hash, in_minority, is_established, .. } = *envelope;
            let report = PeerReport { view_hash, root_hash, in_minority, is_established };
            let detector = &mut self.partition_detector;
            detector.handle_peer_report(now, envelope.from, report);
            if !detector.is_on_quorum_side()
                && report.is_from_quorum_side()
                && view_hash == detector.local_side().0
            {
                self.adopt_failure_verdicts(now);
            }
        }
    }

    /// Returns whether a failure verdict may come from the other side of a healing partition, because the member was
    /// heard recently.
    pub(super) fn may_be_from_other_side(&self, now: Instant, id: NodeId) -> bool {
        let last_heard_at = self.table.get(id).and_then(|member| member.observations().last_heard_at);
        let is_recent =
            last_heard_at.is_some_and(|at| now.saturating_duration_since(at) < RECENTLY_HEARD_WITHIN);
        self.partition_detector.has_missing_members() && is_recent
    }

    /// Runs the partition detector if it is due. Must be called after each input.
    pub(super) fn update_partition(&mut self, now: Instant) {
        let is_isolated = self.isolation_detector.is_unanswered();
        let is_unresponsive =
            |monitor: &PeerMonitor| monitor.overdue.is_some() || monitor.is_silent_for(now, SILENT_AFTER);
        let any_unresponsive = self.monitors.values().any(is_unresponsive);
        if !self.partition_detector.is_due(now, is_isolated, any_unresponsive) {
            return;
        }
        let is_founding_blocked = self.is_founding_blocked();
        if is_founding_blocked {
            self.partition_detector.forget_crashed_members();
        }
        let mut detector = std::mem::take(&mut self.partition_detector);
        let (observed, silent, table) = (self.monitored_peers(), self.silent_peers(now), &self.table);
        let visible_members = || {
            let visible = table.iter().filter(|(_, member)| member.state().is_visible());
            visible
                .map(|(id, member)| {
                    (id, self.counts_for_quorum(|key| member.record.tags.map.get(key).map(String::as_str)))
                })
                .collect()
        };
        let mut rng = self.rng.clone();
        let is_healthy =
            self.local_health.score() <= HEALTH_SCORE_MAX && self.stall_detector.grace_until(now).is_none();
        let snapshot = ViewSnapshot {
            local_id: self.local_id,
            is_isolated,
            not_joined: is_founding_blocked || !detector.is_established() && self.is_join_pending(),
            is_healthy,
            root_hash: table.root_hash(),
            observed: &observed,
            unresponsive: &silent,
            contacted_at: if detector.needs_contact() {
                self.contacted_at(now, detector.spare_member_count())
            } else {
                None
            },
            visible_members: &visible_members,
        };
        let was_on_quorum_side = detector.is_on_quorum_side();
        detector.evaluate(now, &snapshot, &mut rng);
        (self.partition_detector, self.rng) = (detector, rng);
        match (was_on_quorum_side, self.partition_detector.is_on_quorum_side()) {
            (true, false) => self.discard_recent_verdicts(now),
            (false, true) => self.confirm_failures(now),
            _ => {}
        }
        self.handle_partition_detector_outputs(now);
    }

    fn handle_partition_detector_outputs(&mut self, now: Instant) {
        while let Some(output) = self.partition_detector.poll_output() {
            match output {
                PartitionOutput::Event(event) => self.outputs.push_back(MembershipOutput::Event(event)),
                PartitionOutput::BecomeYoungest => self.become_youngest(now),
                PartitionOutput::ContactPeers(missing) => {
                    trace!(node = ?self.local_id, peers = ?missing, "probing the other side of the partition");
                    for to in missing {
                        let nonce = self.rng.u64(..);
                        self.send_without_broadcasts(to, DatagramBody::Ping { nonce });
                    }
                    self.seeds.retry_now(now);
                }
            }
        }
    }

    /// Returns since when at least half of the monitored peers have responded. With this node itself, they are a majority of
    /// the cluster, or of a sample if the cluster is large. At most `silent_max` of the peers may be without a response.
    fn contacted_at(&self, now: Instant, silent_max: usize) -> Option<Instant> {
        let visible = |id: &NodeId| self.table.state(*id).is_some_and(NodeState::is_visible);
        let monitored = self.monitors.iter().filter(|(id, _)| visible(id));
        let mut responses: Vec<_> = monitored.map(|(_, monitor)| monitor.answered_probe_sent_at).collect();
        responses.sort_unstable();
        responses.get(silent_max.min(responses.len() / 2)).copied().unwrap_or(Some(now))
    }

    pub(super) fn monitored_peers(&self) -> Vec<NodeId> {
        let visible = |id: &NodeId| self.table.state(*id).is_some_and(NodeState::is_visible);
        self.monitors.keys().copied().filter(visible).collect()
    }

    fn silent_peers(&self, now: Instant) -> Vec<NodeId> {
        let silent = self.monitors.iter().filter(|(_, monitor)| monitor.is_silent_for(now, SILENT_AFTER));
        let visible = |id: &NodeId| self.table.state(*id).is_some_and(NodeState::is_visible);
        silent.map(|(&id, _)| id).filter(visible).collect()
    }

    fn counts_for_quorum<'a>(&self, tag: impl Fn(&str) -> Option<&'a str>) -> bool {
        match &self.config.quorum {
            QuorumRule::Tagged { key, value } => tag(key) == Some(value),
            _ => true,
        }
    }

    /// Returns the quorum as this node sees it. During a network partition, only the side that holds the quorum may act
    /// as the cluster.
    ///
    /// The result expires; see [`quorum_expires_at`](Self::quorum_expires_at).
    pub fn quorum(&self) -> Quorum {
        self.partition_detector.quorum()
    }

    /// Returns when the quorum is no longer held unless this node receives another input: two heartbeat intervals after the
    /// last tick. If this time passes, the node was paused, and the other nodes may have continued without it.
    pub fn quorum_expires_at(&self) -> Option<Instant> {
        self.stall_detector.stalled_at(self.config.heartbeat_interval)
    }

    /// Returns whether this node holds the quorum at the time `now`, even if it was paused until then.
    pub fn holds_quorum(&self, now: Instant) -> bool {
        self.quorum().held && self.quorum_expires_at().is_some_and(|at| now <= at)
    }

    /// Returns whether a node is a visible member and responds to this one, as far as is known. Always `true` for this
    /// node itself.
    pub fn can_reach(&self, id: NodeId) -> bool {
        let Some(member) = self.table.get(id).filter(|member| member.state().is_visible()) else {
            return false;
        };
        let is_unresponsive = self.monitors.get(&id).is_some_and(|monitor| monitor.overdue.is_some());
        id == self.local_id
            || (!member.observations().link_down
                && !is_unresponsive
                && !self.isolation_detector.is_unanswered())
    }

    /// Confirms that the application has reconciled the data of both sides, so that the partition is healed.
    ///
    /// Ignored unless [`MembershipConfig::requires_reconciliation`] is set and a
    /// [`ViewsMerged`](super::ClusterEvent::ViewsMerged) event waits for the confirmation.
    pub fn mark_reconciled(&mut self, now: Instant) {
        self.begin_input(now);
        self.partition_detector.handle_reconciled(now);
        self.handle_partition_detector_outputs(now);
        self.finish_input(now);
    }

    /// Starts an anti-entropy sync with random members and contacts all seeds immediately.
    pub fn resync(&mut self, now: Instant) {
        self.begin_input(now);
        for id in self.random_peers(3, |_| true) {
            if let Some(to) = self.table.get(id).map(|member| member.record.profile.addr) {
                self.anti_entropy.schedule_now(now, id, to, true);
            }
        }
        self.seeds.retry_now(now);
        self.finish_input(now);
    }
}

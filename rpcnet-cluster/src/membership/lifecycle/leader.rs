//! Selects the leader, and keeps it when nodes join or come back.
//!
//! The leader is the oldest node with a tag. The age is the generation, which is the start time by the node's own clock. A node
//! whose clock is late would therefore replace a working leader when it joins. Two rules prevent this:
//!
//! * A node that joins a running cluster checks whether it is younger than all members that it finds. If not, it publishes
//!   the start time of the youngest one, and counts as younger. The same applies to a node that was in the minority of a
//!   partition, so that the leader of the other side stays.
//! * The other nodes do not select a node in its first five seconds, in which it publishes this correction.

use std::time::{Duration, Instant};

use tracing::{debug, warn};

use super::member::{FailureVerdict, Member};
use super::message::ExclusionNotice;
use super::record::MemberRecord;
use super::{Membership, Node, NodeId, NodeState};

/// A node in a minority loses the quorum within this time after it has marked the first member of the other side as failed.
const VERDICT_CONFIRMED_AFTER: Duration = Duration::from_secs(5);
/// A peer that still holds the quorum this time after a failure is not in a minority that the failure has caused.
const PEER_QUORUM_CONFIRMED_AFTER: Duration = Duration::from_secs(10);

impl Membership {
    /// Returns the oldest visible node with the tag `key` and, if given, this value. Nodes that joined or came back within the
    /// last five seconds are not selected.
    ///
    /// Returns `None` if this node does not hold the quorum at the time `now`, or if fewer than two thirds of its monitored
    /// peers see the same members.
    pub fn leader(&self, now: Instant, key: &str, value: Option<&str>) -> Option<Node> {
        if !self.holds_quorum(now) || !self.partition_detector.is_view_agreed(&self.monitored_peers()) {
            return None;
        }
        let has_tag = |member: &Member| {
            let tag = member.record.tags.map.get(key);
            tag.is_some_and(|tag| value.is_none_or(|expected| tag == expected))
        };
        let candidates = self.table.iter().filter(|&(id, member)| {
            member.state().is_visible() && has_tag(member) && !self.partition_detector.is_recent(id)
        });
        let oldest = candidates.min_by_key(|(id, member)| (member.record.started_at(), *id));
        oldest.map(|(_, member)| member.record.to_node())
    }

    /// Makes this node younger than all other members, unless it already is.
    pub(super) fn become_youngest(&mut self, now: Instant) {
        let others =
            self.table.iter().filter(|&(id, member)| id != self.local_id && member.state().is_visible());
        let Some(youngest) = others.map(|(_, member)| member.record.started_at()).max() else { return };
        let mut record = MemberRecord::clone(self.table.local_record());
        if record.started_at() > youngest {
            return;
        }
        debug!(node = ?self.local_id, "this node counts as the youngest one, so that it does not replace a leader");
        record.tags.set_joined_after(youngest);
        self.update_local_record(now, record);
    }

    /// Records that this node sees a member as failed. If this node holds the quorum, the cluster continues without the member.
    pub(super) fn record_failure_verdict(&mut self, now: Instant, id: NodeId) {
        let is_valid = self.partition_detector.is_on_quorum_side();
        if let Some(member) = self.table.get_mut(id).filter(|_| is_valid) {
            let incarnation = member.record.status.incarnation;
            member.observations_mut().failure_verdict = Some(FailureVerdict { incarnation, decided_at: now });
        }
    }

    /// Must be called when this node gains the quorum: from now on, the cluster continues without the members that have
    /// failed before.
    pub(super) fn confirm_failures(&mut self, now: Instant) {
        let failed = self.table.iter().filter(|(_, member)| member.state() == NodeState::Failed);
        let failed: Vec<_> = failed.map(|(id, _)| id).collect();
        failed.into_iter().for_each(|id| self.record_failure_verdict(now, id));
    }

    /// Must be called when this node lacks the quorum, but sees the same members as a peer that holds it. The cluster continues
    /// without the failed members, and this node may later be the only one that can notify them.
    pub(super) fn adopt_failure_verdicts(&mut self, now: Instant) {
        let is_confirmed = |at: &Instant| now.saturating_duration_since(*at) >= PEER_QUORUM_CONFIRMED_AFTER;
        for member in self.table.members_mut().filter(|member| member.state() == NodeState::Failed) {
            if let Some(decided_at) = member.state_changed_at.filter(is_confirmed) {
                let incarnation = member.record.status.incarnation;
                member.observations_mut().failure_verdict = Some(FailureVerdict { incarnation, decided_at });
            }
        }
    }

    /// Discards the recent failure verdicts. Must be called when this node loses the quorum: it was probably already in the
    /// minority when it marked the other members as failed.
    pub(super) fn discard_recent_verdicts(&mut self, now: Instant) {
        let is_recent = |verdict: &mut FailureVerdict| {
            now.saturating_duration_since(verdict.decided_at) < VERDICT_CONFIRMED_AFTER
        };
        for member in self.table.members_mut() {
            if member.observations().failure_verdict.is_some() {
                member.observations_mut().failure_verdict.take_if(is_recent);
            }
        }
    }

    /// Returns the notice for a member that was excluded from the cluster.
    pub(super) fn exclusion_notice_for(&self, id: NodeId) -> Option<ExclusionNotice> {
        let (generation, incarnation) = match self.table.get(id) {
            Some(member) => (member.record.generation, member.observations().failure_verdict?.incarnation),
            // The member had failed long before this node removed it.
            None => {
                self.table.tombstone_version(id).filter(|_| self.partition_detector.is_on_quorum_side())?
            }
        };
        Some(ExclusionNotice::new(id, generation, incarnation))
    }

    /// Handles the notice of the node `from` that the cluster has continued without this node.
    pub(super) fn handle_exclusion(&mut self, from: NodeId, notice: ExclusionNotice) {
        let version = (self.local_generation(), notice.incarnation);
        // A later incarnation does not exist yet. If it were accepted, all real notices would count as known.
        let is_for_this_process = notice == ExclusionNotice::new(self.local_id, version.0, version.1)
            && notice.incarnation <= self.table.local_record().status.incarnation;
        let is_known = self.excluded_in >= Some(version);
        if !is_for_this_process || is_known || !self.partition_detector.handle_exclusion() {
            return;
        }
        self.excluded_in = Some(version);
        warn!(
            node = ?self.local_id,
            ?from,
            "the other nodes had marked this node as failed and continued without it; it accepts no writes until its data is \
             reconciled"
        );
    }
}

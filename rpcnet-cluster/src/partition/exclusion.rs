//! Partitions that this node notices only after they have ended.
//!
//! * This node was paused or could not be reached. The side with the quorum marked it as failed and continued without it.
//! * A firewall rejected all packets between two sides, which looks like crashed processes. The members of the other side turn
//!   out to be alive.
//!
//! In both cases, the data of the sides may differ. The views are therefore merged as after any other partition: this node
//! waits until its peers agree, the application reconciles its data, and [`ClusterEvent::PartitionHealed`] follows.
//!
//! [`ClusterEvent::PartitionHealed`]: crate::membership::ClusterEvent::PartitionHealed

use std::collections::BTreeSet;
use std::time::Instant;

use tracing::debug;

use super::{MemberChange, PartitionDetector, ViewSnapshot, split::Split};
use crate::base::{DEPARTED_MEMBERS_MAX, NodeId, NodeState};

/// News about the past that the next evaluation handles.
#[derive(Debug, Default)]
pub(super) struct LateNews {
    /// The members of reported mass failures whose processes have not been replaced.
    crashed: BTreeSet<NodeId>,
    /// Members of `crashed` that turned out to be alive.
    alive: BTreeSet<NodeId>,
    /// The side with the quorum had marked this node as failed.
    was_excluded: bool,
}

impl LateNews {
    pub(super) fn record_mass_failure(&mut self, nodes: &[NodeId]) {
        self.crashed.extend(nodes);
        while self.crashed.len() > DEPARTED_MEMBERS_MAX {
            self.crashed.pop_first();
        }
    }

    pub(super) fn record_change(&mut self, change: &MemberChange) {
        let is_back = change.previous == Some(NodeState::Failed) && change.current.is_visible();
        if is_back && self.crashed.remove(&change.id) && !change.restarted {
            self.alive.insert(change.id);
        }
    }
}

impl PartitionDetector {
    /// Must be called when this node resumes after a pause. It does not hold the quorum until a majority has responded.
    pub(crate) fn handle_pause(&mut self, now: Instant) {
        self.contact_needed_since = Some(now);
        self.dirty = true;
    }

    /// Returns whether this node was paused and has not contacted a majority since.
    pub(crate) fn needs_contact(&self) -> bool {
        self.contact_needed_since.is_some()
    }

    /// Must be called when this node learns that the side with the quorum had marked it as failed. Returns `false` if this does
    /// not matter, because this node has never held the quorum.
    pub(crate) fn handle_exclusion(&mut self) -> bool {
        self.late_news.was_excluded |= self.baseline.is_formed;
        self.dirty = true;
        self.baseline.is_formed
    }

    /// Returns whether this node's side holds the quorum as far as known, so that the cluster continues without the members
    /// that this node marks as failed.
    pub(crate) fn is_on_quorum_side(&self) -> bool {
        self.quorum.is_on_quorum_side
    }

    /// Returns whether a visible member joined or came back recently. It may not be the leader yet.
    pub(crate) fn is_recent(&self, id: NodeId) -> bool {
        // Newcomers stay such while members are missing. With a fixed size, they can be the whole side with the quorum.
        !self.has_fixed_size() && self.baseline.newcomers.contains(&id)
            || self.baseline.joined_at.contains_key(&id)
            || self.baseline.returned.contains(&id)
            || self.split.as_ref().is_some_and(|split| split.lost.contains(&id))
    }

    /// Starts to merge with the other side of a partition that has already ended.
    pub(super) fn merge_after_late_news(&mut self, now: Instant, view: &ViewSnapshot<'_>) {
        let mut members = std::mem::take(&mut self.late_news.alive);
        let was_excluded =
            std::mem::take(&mut self.late_news.was_excluded) || self.has_regained_other_majority(view);
        if !self.baseline.is_formed || members.is_empty() && !was_excluded {
            return;
        }
        // In a minority, this node already knows the other side.
        if was_excluded && !self.split.as_ref().is_some_and(Split::must_reconcile) {
            members.extend(self.sides(&ViewSnapshot { is_isolated: true, ..*view }).1);
        }
        debug!(members = members.len(), was_excluded, "a partition is noticed after its end");
        let in_minority = !self.quorum.is_on_quorum_side;
        let split = self.split.get_or_insert_with(|| {
            let mut split = Split::new(now, now, BTreeSet::new(), in_minority);
            split.is_isolated = was_excluded;
            split
        });
        split.extend(members);
        split.was_excluded |= was_excluded;
    }
}

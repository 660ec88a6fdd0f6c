//! The quorum of a cluster with a fixed size, and how it changes the life of a partition.
//!
//! Two sides cannot both have more than half of the most nodes that run at once. The count therefore needs no memory of earlier
//! members, and no reports of peers. The baseline remains only for the events, and no rule may wait for its lost members.

use std::time::Instant;

use super::{PartitionDetector, ViewSnapshot, quorum::QuorumCount, split::Split};

impl PartitionDetector {
    pub(super) fn has_fixed_size(&self) -> bool {
        self.quorum_rule.fixed_size().is_some()
    }

    /// Counts each member that responds, including newcomers.
    pub(super) fn count_of_size(&self, size: usize, view: &ViewSnapshot<'_>) -> QuorumCount {
        let reachable = if view.is_isolated { 1 } else { self.baseline.responsive_node_count() };
        QuorumCount { reachable, total: size, has_lowest_id: false }
    }

    /// Forms the first baseline, and so gains the first quorum, after the same delay as a lost quorum. A new node has only heard of
    /// its members, and needs that time to find those that do not respond. In a large cluster it cannot probe them all, so most of
    /// the monitored ones must respond too.
    pub(super) fn form_baseline_of_size(&mut self, now: Instant, view: &ViewSnapshot<'_>) {
        let monitors_all = view.observed.len() + 1 >= self.baseline.visible_node_count();
        let is_confirmed = monitors_all || self.peer_reports.are_fresh(now, view.observed);

        if is_confirmed && self.quorum.is_delay_over(now) && self.holds_quorum(view) {
            self.become_youngest_after_join();
            self.baseline.rebase_on_visible();
            self.formed_at = Some(now);
        }
    }

    /// Returns whether this node reaches a majority again, but with other members than before. The missing ones may have continued
    /// without it, even if they seemed to have crashed, and new members cannot notify it of that.
    pub(super) fn has_regained_other_majority(&self, view: &ViewSnapshot<'_>) -> bool {
        let had_too_few = self.quorum.current.visible < self.quorum.current.needed;
        let has_other_members = self.baseline.view_hash != self.last_quorum_view
            && (self.baseline.has_losses() || !self.baseline.newcomers.is_empty());

        self.has_fixed_size() && had_too_few && has_other_members && self.holds_quorum(view)
    }

    /// Returns whether a partition can end although its lost members are not back, because other nodes have replaced them.
    ///
    /// A minority needs only the quorum. The side with the quorum waits for the full size, which proves that no other side is left.
    pub(super) fn is_replenished(&self, split: &Split, view: &ViewSnapshot<'_>) -> bool {
        let Some(size) = self.quorum_rule.fixed_size() else { return false };

        if split.must_reconcile() {
            self.holds_quorum(view)
        } else {
            self.count_of_size(size, view).reachable >= size
        }
    }
}

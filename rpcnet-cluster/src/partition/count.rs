//! Counts the members for the quorum, and updates it.

use std::time::Instant;

use tracing::debug;

use super::{
    PartitionDetector, Quorum, QuorumRule, ViewSnapshot, baseline::LostMember, quorum::QuorumCount,
    split::Split,
};
use crate::base::NodeId;

impl PartitionDetector {
    pub(super) fn update_quorum(&mut self, now: Instant, view: &ViewSnapshot<'_>) {
        self.contact_needed_since.take_if(|since| view.contacted_at.is_some_and(|at| at >= *since));
        let is_barred = self.split.as_ref().is_some_and(Split::must_reconcile) || !self.baseline.is_formed;
        let count = self.count_quorum(view);
        let was_held = self.quorum.current.held;
        let has_contact = self.contact_needed_since.is_none();
        self.quorum.update(now, &self.quorum_rule, count, (is_barred, has_contact));
        if self.is_on_quorum_side() {
            self.last_quorum_view = self.baseline.view_hash;
        }

        let Quorum { held, visible, needed, total, .. } = self.quorum.current;
        if held != was_held {
            debug!(held, visible, needed, total, "quorum changed");
        }
    }

    /// Gives up the quorum. Must be called when this node starts to leave, because the other nodes stop counting it.
    pub(crate) fn handle_leave(&mut self) {
        let Quorum { held, epoch, .. } = &mut self.quorum.current;
        *epoch += u64::from(std::mem::take(held));
    }

    pub(super) fn holds_quorum(&self, view: &ViewSnapshot<'_>) -> bool {
        self.quorum_rule.is_satisfied_by(self.count_quorum(view))
    }

    /// Returns by how many the visible members that count exceed the quorum.
    pub(crate) fn spare_member_count(&self) -> usize {
        let newcomers = if self.has_fixed_size() { self.baseline.newcomers.len() } else { 0 };
        (self.baseline.visible_member_count() + newcomers).saturating_sub(self.quorum.current.needed)
    }

    /// Returns whether most of the baseline is visible, including suspect and silent members, or the quorum is held.
    ///
    /// The lost members may be back while most of the others have been lost since. That is a new partition, not the end of
    /// this one.
    pub(super) fn sees_majority(&self, view: &ViewSnapshot<'_>) -> bool {
        self.baseline.is_mostly_visible() || self.holds_quorum(view)
    }

    /// Counts the members for the quorum rule.
    ///
    /// Without a fixed size, newcomers cannot give this side the quorum, but their loss can take it away. They have formed their own baselines, in
    /// which they count, so they could be a second majority.
    fn count_quorum(&self, view: &ViewSnapshot<'_>) -> QuorumCount {
        if let Some(size) = self.quorum_rule.fixed_size() {
            return self.count_of_size(size, view);
        }

        let (count, baseline) = (self.count_baseline(view), &self.baseline);
        if self.lacks_witness() {
            return QuorumCount { reachable: 0, ..count };
        }
        if !self.quorum_rule.is_satisfied_by(count) || !baseline.has_unreachable_newcomers() {
            return count;
        }
        // In its first seconds, a newcomer only matters for a tie. Otherwise processes in a crash loop could end the quorum.
        let is_tie = count.reachable * 2 == count.total;
        let has_just_joined = |id| baseline.newcomers.contains(&id) && baseline.joined_at.contains_key(&id);
        let is_counted = |id| is_tie || baseline.is_responsive(id) || !has_just_joined(id);
        let lost = baseline.lost_newcomers.iter().filter(|(_, member)| is_tie || !member.had_just_joined);
        let with_newcomers = self.count_members(view, is_counted, lost.chain(&baseline.lost));
        if self.quorum_rule.is_satisfied_by(with_newcomers) { count } else { with_newcomers }
    }

    /// Counts the members of the baseline.
    ///
    /// Iterates over all visible members only for [`QuorumRule::Tagged`], for an exact tie, and if this node is isolated.
    fn count_baseline(&self, view: &ViewSnapshot<'_>) -> QuorumCount {
        if !self.baseline.is_formed {
            return QuorumCount { reachable: 0, total: 0, has_lowest_id: false };
        }
        let (reachable, total) = (self.baseline.responsive_member_count(), self.baseline.member_count());
        let is_by_tag = matches!(self.quorum_rule, QuorumRule::Tagged { .. });
        if !is_by_tag && !view.is_isolated && reachable * 2 != total {
            return QuorumCount { reachable, total, has_lowest_id: false };
        }
        self.count_members(view, |id| !self.baseline.newcomers.contains(&id), self.baseline.lost.iter())
    }

    /// Counts the visible members that `is_counted` accepts, and the `lost` ones.
    fn count_members<'a>(
        &self,
        view: &ViewSnapshot<'_>,
        is_counted: impl Fn(NodeId) -> bool,
        lost: impl Iterator<Item = (&'a NodeId, &'a LostMember)>,
    ) -> QuorumCount {
        let visible = (view.visible_members)();
        let counted = visible.iter().filter(|&&(id, counts)| counts && is_counted(id));
        let is_reachable = |id| id == view.local_id || !view.is_isolated && self.baseline.is_responsive(id);
        let (reachable, mut unreachable): (Vec<_>, Vec<_>) =
            counted.map(|&(id, _)| id).partition(|&id| is_reachable(id));
        unreachable.extend(lost.filter(|(_, member)| member.counts_for_quorum).map(|(&id, _)| id));
        let has_lowest_id = match (reachable.iter().min(), unreachable.iter().min()) {
            (Some(own), Some(other)) => own < other,
            (own, None) => own.is_some(),
            (None, _) => false,
        };
        QuorumCount { reachable: reachable.len(), total: reachable.len() + unreachable.len(), has_lowest_id }
    }
}

//! Counts the members for the quorum, and updates it.

use std::time::Instant;

use tracing::debug;

use super::{PartitionDetector, Quorum, QuorumRule, ViewSnapshot, quorum::QuorumCount, split::Split};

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

    fn count_quorum(&self, view: &ViewSnapshot<'_>) -> QuorumCount {
        match self.quorum_rule.fixed_size() {
            Some(size) => self.count_of_size(size, view),
            None => self.count_baseline(view),
        }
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

        let visible = (view.visible_members)();
        let counted =
            visible.iter().filter(|&&(id, counts)| counts && !self.baseline.newcomers.contains(&id));
        let is_reachable = |id| id == view.local_id || !view.is_isolated && self.baseline.is_responsive(id);
        let (reachable, mut unreachable): (Vec<_>, Vec<_>) =
            counted.map(|&(id, _)| id).partition(|&id| is_reachable(id));
        unreachable.extend(
            self.baseline.lost.iter().filter(|(_, member)| member.counts_for_quorum).map(|(&id, _)| id),
        );
        let has_lowest_id = match (reachable.iter().min(), unreachable.iter().min()) {
            (Some(own), Some(other)) => own < other,
            (own, None) => own.is_some(),
            (None, _) => false,
        };
        QuorumCount { reachable: reachable.len(), total: reachable.len() + unreachable.len(), has_lowest_id }
    }
}

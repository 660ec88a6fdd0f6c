//! Missing members that will not return: those that were leaving, and those at whose address another member now runs.
//!
//! They stop counting only if **all** missing members are gone. Any other one may be the other side of a partition, which can have kept
//! its quorum while it lost these members.
//!
//! A refused connection is not enough, because a firewall can send it.

use std::time::Instant;

use super::{
    PartitionDetector, PartitionOutput, STABLE_AFTER, ViewSnapshot, baseline::LostMember, elapsed_since,
};

impl PartitionDetector {
    /// Declares that the missing members have left, if none of them will return. Gossip then removes them from all baselines.
    pub(super) fn declare_departures(&mut self, now: Instant, view: &ViewSnapshot<'_>) {
        if !self.baseline.is_formed || !self.baseline.has_losses() || !self.knows_all_losses(now, view) {
            return;
        }

        // A side with the quorum replaces its baseline anyway, so a crash stays a failure there.
        let lacks_quorum = !self.is_on_quorum_side();
        // The record of a member that has just appeared can be old gossip about a predecessor.
        let has_successor = |member: &LostMember| {
            (view.member_at)(member.addr).is_some_and(|id| !self.baseline.joined_at.contains_key(&id))
        };
        let is_gone = |member: &LostMember| member.is_leaving || lacks_quorum && has_successor(member);

        if self.baseline.lost.values().all(is_gone) {
            let left = std::mem::take(&mut self.baseline.lost);
            self.outputs.extend(left.into_keys().map(PartitionOutput::MarkLeft));
        }
    }

    fn knows_all_losses(&self, now: Instant, view: &ViewSnapshot<'_>) -> bool {
        self.baseline.last_change.is_none_or(|at| elapsed_since(now, at) >= STABLE_AFTER)
            && self.baseline.suspect_count() == 0
            && !self.baseline.has_unresponsive()
            && self.peer_reports.are_fresh(now, view.observed)
    }
}

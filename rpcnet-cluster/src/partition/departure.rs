//! Missing members that will not return: those that were leaving, and those at whose address another member now runs.
//!
//! They stop counting only if **all** missing members are of one kind. It would be wrong to remove a single one, although its process
//! has ended: the other side of a partition can have kept its quorum while it lost that member. If all are gone, the other side could only
//! consist of processes that this node has never met. A restart with the same id has that risk too.
//!
//! The kinds do not mix, because a leaving member can still run, and keep the quorum after its witness has left.
//!
//! A refused connection is not enough, because a firewall can send it.

use std::time::Instant;

use super::{
    PartitionDetector, PartitionOutput, STABLE_AFTER, ViewSnapshot, baseline::LostMember, elapsed_since,
};

impl PartitionDetector {
    /// Declares that the missing members have left, if none of them will return. Gossip then removes them from all baselines.
    pub(super) fn declare_departures(&mut self, now: Instant, view: &ViewSnapshot<'_>) {
        // A leaving node only follows a peer with the quorum. It can have missed that peer's gossip, and no sync repeats a departure.
        let is_staying = self.witnesses.is_none();
        let may_decide = self.baseline.is_formed && (is_staying || self.peer_reports.any_from_quorum_side());
        if !self.baseline.has_losses() || !may_decide || !self.knows_all_losses(now, view) {
            return;
        }

        // A side with the quorum replaces its baseline anyway, so a crash stays a failure there.
        let lacks_quorum = !self.is_on_quorum_side();
        // A leaving member can have a witness that an outdated baseline lacks. A node that leaves itself counts only successors.
        let knows_witnesses =
            is_staying && !self.split.as_ref().is_some_and(|split| split.has_outdated_baseline);
        let baseline = &mut self.baseline;

        // The record of a member that has just appeared can be old gossip about a predecessor.
        let has_successor = |member: &LostMember| {
            (view.member_at)(member.addr).is_some_and(|id| !baseline.joined_at.contains_key(&id))
        };
        let holds_for_all = |is_gone: &&dyn Fn(&LostMember) -> bool| {
            baseline.lost.values().all(is_gone)
                && baseline.lost_newcomers.values().all(|member| member.had_just_joined || is_gone(member))
        };

        let kinds: [&dyn Fn(&LostMember) -> bool; 2] =
            [&|member| knows_witnesses && member.is_leaving, &|member| lacks_quorum && has_successor(member)];
        if let Some(is_gone) = kinds.into_iter().find(holds_for_all) {
            let newcomers = baseline.lost_newcomers.extract_if(.., |_, member| is_gone(member));
            let left = std::mem::take(&mut baseline.lost).into_iter().chain(newcomers);
            self.outputs.extend(left.map(|(id, _)| PartitionOutput::MarkLeft(id)));
        }
    }

    fn knows_all_losses(&self, now: Instant, view: &ViewSnapshot<'_>) -> bool {
        self.baseline.last_change.is_none_or(|at| elapsed_since(now, at) >= STABLE_AFTER)
            && self.baseline.suspect_count() == 0
            && !self.baseline.has_unresponsive()
            && self.peer_reports.are_fresh(now, view.observed)
    }
}

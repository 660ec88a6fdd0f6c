//! Nodes that go silent after they have announced their shutdown, usually because a platform has killed them.
//!
//! They could also run on the other side of a partition, and be its majority. Three rules keep the quorum on one side:
//!
//! * A staying node declares that the missing members have left only if **all** of them were leaving; see `departure`.
//! * A leaving node that misses a member holds the quorum only while it reaches a *witness*: a staying process that it knew before
//!   its announcement. The other side then misses that witness, so the first rule does not apply there.
//! * The other side does not miss the replacements of leaving nodes, because it has never met them. If a staying node goes silent, they
//!   form no baseline until they reach the quorum. Leaving nodes announce such a loss for those that join after it. A crash with evidence
//!   does not count, or it would stop the writes until the next rollout.
//!
//! A fixed size needs no witnesses.

use std::collections::BTreeSet;

use super::{MemberChange, PartitionDetector};
use crate::base::{NodeId, NodeState};

impl PartitionDetector {
    /// Must be called when this node announces its shutdown, with the visible members that have not.
    pub(crate) fn handle_shutdown(&mut self, staying: impl Iterator<Item = NodeId>) {
        // The other side of a partition may never have seen a newcomer.
        let known = staying.filter(|id| !self.baseline.newcomers.contains(id));
        self.witnesses.get_or_insert_with(|| known.collect());
    }

    /// Must be called for each change of a record, also within a state.
    pub(crate) fn update_witnesses(&mut self, change: &MemberChange) {
        let is_visible = change.current.is_visible();
        let was_visible = change.previous.is_some_and(NodeState::is_visible);
        let went_silent =
            was_visible && change.current == NodeState::Failed && !change.crashed && !change.is_leaving;

        if !self.baseline.is_formed && is_visible && change.is_leaving {
            self.silent_peers.get_or_insert_default();
            self.has_lost_witness |= change.is_cut_off;
        }
        if let Some(silent) = self.silent_peers.as_mut().filter(|_| !self.baseline.is_formed) {
            if went_silent {
                silent.insert(change.id);
            } else if is_visible || change.crashed {
                silent.remove(&change.id);
            }
        }
        if change.restarted || !is_visible {
            self.minority_members.remove(&change.id);
        }
        if let Some(witnesses) = &mut self.witnesses
            && (change.is_leaving || change.restarted || !is_visible)
        {
            self.has_lost_witness |= witnesses.remove(&change.id) && went_silent;
            self.dirty = true;
        }
    }

    /// Must be called for each message of a member on the side with the quorum.
    pub(crate) fn handle_contact_with_quorum(&mut self) {
        self.has_lost_witness = false;
        self.minority_members.clear();
        self.silent_peers.iter_mut().for_each(BTreeSet::clear);
    }

    /// Returns whether this leaving node must warn its replacements.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.baseline.is_formed && self.has_lost_witness && self.lacks_witness()
    }

    /// Returns whether this new node may have joined leaving nodes that are cut off.
    pub(super) fn waits_for_witness(&self) -> bool {
        let Some(silent) = &self.silent_peers else { return false };
        if self.baseline.is_formed || self.has_fixed_size() {
            return false;
        }

        let may_lose_witness = self.baseline.has_unresponsive() && !self.peer_reports.any_from_quorum_side();
        self.has_lost_witness || !silent.is_empty() || may_lose_witness
    }

    /// No timeout can end the wait: the silent nodes can have declared that the leaving ones have left, and hold the quorum.
    pub(super) fn log_wait_for_witness(&mut self) {
        if self.waits_for_witness() && !std::mem::replace(&mut self.has_logged_wait, true) {
            tracing::warn!(
                "this node has no quorum: nodes that went silent during a deployment may hold it; reconnect the failed nodes of \
                 `rpcnet members`, or make sure that they have stopped, and then restart each node that logs this"
            );
        }
    }

    /// Returns whether another side may declare that this node has left.
    pub(super) fn lacks_witness(&self) -> bool {
        let Some(witnesses) = &self.witnesses else { return false };
        if self.has_fixed_size() {
            return false;
        }

        let misses_members = self.baseline.has_losses() || self.baseline.has_unresponsive();
        misses_members && !witnesses.iter().any(|&id| self.baseline.is_responsive(id))
    }
}

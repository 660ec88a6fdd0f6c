//! The baseline: the members that count for the quorum, and which of them are missing.
//!
//! Only differences from the current view are stored. The baseline consists of the visible members without the newcomers,
//! plus the lost members. Its memory therefore grows with the number of changes, not with the size of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::base::{NodeId, NodeState};

/// Members that stop responding within this time may have been disconnected by one network failure.
pub(crate) const BURST_WINDOW: Duration = Duration::from_secs(5);

/// A suspect member counts as unresponsive after this time. A refutation normally takes a fraction of it.
const REFUTATION_TIMEOUT: Duration = Duration::from_secs(1);

/// A changed member state, as reported by the membership.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberChange {
    pub(crate) id: NodeId,
    pub(crate) previous: Option<NodeState>,
    pub(crate) current: NodeState,
    /// A node has positive evidence that the process has ended, such as a refused connection.
    pub(crate) crashed: bool,
    /// The member has announced its shutdown.
    pub(crate) is_leaving: bool,
    /// The member is a new process.
    pub(crate) restarted: bool,
    /// The member counts for the quorum; `false` only for a member without the tag of [`QuorumRule::Tagged`].
    ///
    /// [`QuorumRule::Tagged`]: super::QuorumRule::Tagged
    pub(crate) counts_for_quorum: bool,
    pub(crate) addr: SocketAddr,
}

/// A member of the baseline that has failed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LostMember {
    /// When the member became suspect. This is closer to the time of the failure than `failed_at`.
    pub(crate) silent_since: Instant,
    pub(crate) failed_at: Instant,
    pub(crate) is_leaving: bool,
    pub(crate) crashed: bool,
    pub(crate) counts_for_quorum: bool,
    pub(crate) addr: SocketAddr,
}

/// The members that count for the quorum.
///
/// Invariant: members in `newcomers` are visible, and members in `lost` are not.
#[derive(Debug, Default)]
pub(crate) struct Baseline {
    pub(crate) is_formed: bool,
    visible_node_count: usize,
    /// Visible members that are not part of the baseline yet. Before the first baseline is formed, these are all members.
    pub(crate) newcomers: BTreeSet<NodeId>,
    pub(crate) lost: BTreeMap<NodeId, LostMember>,
    /// When members joined, for those that this node met within the last seconds. They may be part of the baseline already.
    pub(crate) joined_at: BTreeMap<NodeId, Instant>,
    /// Visible members of the baseline that were lost and came back recently.
    pub(crate) returned: BTreeSet<NodeId>,
    suspected_since: BTreeMap<NodeId, Instant>,
    /// Visible members that currently do not count as reachable.
    unresponsive: BTreeSet<NodeId>,
    /// The XOR of the hashes of all visible members. Equal on all nodes that see the same members.
    pub(crate) view_hash: u16,
    /// When a member was last lost or came back.
    pub(crate) last_change: Option<Instant>,
    /// When a new member was last met.
    pub(crate) last_join: Option<Instant>,
}

impl Baseline {
    /// Creates the state of a node that knows no other member. `hash` is the hash of `me`.
    pub(crate) fn new(me: NodeId, hash: u16) -> Self {
        Self { visible_node_count: 1, view_hash: hash, newcomers: BTreeSet::from([me]), ..Self::default() }
    }

    /// Applies a changed member state. `hash` is the hash of the member's id.
    pub(crate) fn apply_change(&mut self, now: Instant, change: &MemberChange, hash: u16) {
        let MemberChange { id, previous, current, .. } = *change;
        match (previous.is_some_and(NodeState::is_visible), current.is_visible()) {
            (false, true) => {
                self.visible_node_count += 1;
                self.view_hash ^= hash;
                if self.lost.remove(&id).is_some() {
                    self.returned.insert(id);
                    self.last_change = Some(now);
                } else {
                    self.newcomers.insert(id);
                    self.joined_at.insert(id, now);
                    self.last_join = Some(now);
                }
            }
            (true, false) => {
                self.visible_node_count -= 1;
                self.view_hash ^= hash;
                let silent_since = self.suspected_since.remove(&id).unwrap_or(now);
                let is_newcomer = self.newcomers.remove(&id);
                self.returned.remove(&id);
                // Until the first baseline is formed, each member that this node has met may belong to it.
                if current == NodeState::Failed && (!is_newcomer || !self.is_formed) {
                    let MemberChange { is_leaving, crashed, counts_for_quorum, addr, .. } = *change;
                    let member = LostMember {
                        silent_since,
                        failed_at: now,
                        is_leaving,
                        crashed,
                        counts_for_quorum,
                        addr,
                    };
                    self.lost.insert(id, member);
                    self.last_change = Some(now);
                }
            }
            // The member had left before it was marked as failed, so it is not missing.
            (false, false) if current == NodeState::Left && self.lost.remove(&id).is_some() => {
                self.last_change = Some(now);
            }
            (false, false) | (true, true) => {}
        }
        match current {
            NodeState::Suspect => {
                self.suspected_since.entry(id).or_insert(now);
            }
            NodeState::Alive => {
                let since = self.suspected_since.remove(&id);
                if since.is_some_and(|since| self.has_loss_near(since)) {
                    self.last_change = Some(now);
                }
            }
            NodeState::Failed | NodeState::Left => {}
        }
    }

    /// Returns whether members of the baseline are missing.
    pub(crate) fn has_losses(&self) -> bool {
        !self.lost.is_empty()
    }

    /// Returns whether a lost member became suspect at about this time.
    ///
    /// A suspect member that is alive again may have been behind the same network failure as the lost ones, which may come
    /// back soon too.
    fn has_loss_near(&self, time: Instant) -> bool {
        let distance =
            |member: &LostMember| member.silent_since.max(time).duration_since(member.silent_since.min(time));
        self.lost.values().any(|member| distance(member) <= BURST_WINDOW)
    }

    /// Returns the number of baseline members, both visible and lost.
    pub(crate) fn member_count(&self) -> usize {
        self.visible_member_count() + self.lost.len()
    }

    /// Returns the number of visible baseline members.
    pub(crate) fn visible_member_count(&self) -> usize {
        self.visible_node_count - self.newcomers.len()
    }

    /// Returns whether most members of the baseline are visible.
    pub(crate) fn is_mostly_visible(&self) -> bool {
        self.visible_member_count() > self.lost.len()
    }

    /// Returns whether this node sees no other member.
    pub(crate) fn is_alone(&self) -> bool {
        self.visible_node_count <= 1
    }

    pub(crate) fn suspect_count(&self) -> usize {
        self.suspected_since.len()
    }

    /// Updates which visible members count as unresponsive: those that have been suspect for one second, and those in
    /// `silent`, which do not respond to this node.
    pub(crate) fn update_unresponsive(&mut self, now: Instant, silent: &[NodeId]) {
        let is_overdue = |since: Instant| now.saturating_duration_since(since) >= REFUTATION_TIMEOUT;
        let suspects =
            self.suspected_since.iter().filter(|&(_, &since)| is_overdue(since)).map(|(&id, _)| id);
        self.unresponsive = suspects.chain(silent.iter().copied()).collect();
    }

    pub(crate) fn has_unresponsive(&self) -> bool {
        !self.unresponsive.is_empty()
    }

    /// Returns whether a visible member is responsive.
    pub(crate) fn is_responsive(&self, id: NodeId) -> bool {
        !self.unresponsive.contains(&id)
    }

    /// Returns how many of the members that count for the quorum (the baseline) are visible and respond to probes.
    pub(crate) fn responsive_member_count(&self) -> usize {
        self.visible_member_count()
            - self.unresponsive.iter().filter(|id| !self.newcomers.contains(id)).count()
    }

    /// Returns how many nodes are visible, including the newcomers.
    pub(crate) fn visible_node_count(&self) -> usize {
        self.visible_node_count
    }

    /// Returns how many nodes are visible and respond to probes, including the newcomers.
    pub(crate) fn responsive_node_count(&self) -> usize {
        self.visible_node_count - self.unresponsive.len()
    }

    /// Forms the first baseline from all members that this node has met.
    pub(crate) fn form(&mut self) {
        self.is_formed = true;
        self.newcomers.clear();
    }

    /// Replaces the baseline by the currently visible members.
    pub(crate) fn rebase_on_visible(&mut self) {
        self.is_formed = true;
        self.newcomers.clear();
        self.returned.clear();
        self.lost.clear();
    }
}

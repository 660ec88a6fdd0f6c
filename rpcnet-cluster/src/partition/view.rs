//! The input of an evaluation, and the resulting actions.

use std::net::SocketAddr;
use std::time::Instant;

use crate::base::{ClusterEvent, NodeId};

/// The state of the membership at the time of an evaluation.
pub(crate) struct ViewSnapshot<'a> {
    pub(crate) local_id: NodeId,
    /// No member responds to this node.
    pub(crate) is_isolated: bool,
    /// This node has seeds and has not reached any of them yet, or a seed that cannot be joined keeps it from founding a cluster.
    pub(crate) not_joined: bool,
    /// This node runs without long delays, so its failure detection is reliable.
    pub(crate) is_healthy: bool,
    pub(crate) root_hash: u64,
    /// The visible members that this node monitors.
    pub(crate) observed: &'a [NodeId],
    /// The monitored members that have not responded for several seconds.
    pub(crate) unresponsive: &'a [NodeId],
    /// Since when enough monitored peers for a majority have responded, or `None` if too few have ever responded.
    pub(crate) contacted_at: Option<Instant>,
    /// Returns all visible members and whether each one counts for the quorum. Iterates over the member table.
    pub(crate) visible_members: &'a dyn Fn() -> Vec<(NodeId, bool)>,
    /// Returns a visible member with this gossip address. Iterates over the member table.
    pub(crate) member_at: &'a dyn Fn(SocketAddr) -> Option<NodeId>,
}

/// An action for the membership.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PartitionOutput {
    Event(ClusterEvent),
    /// Ping these lost members, and retry the seeds, to find out whether the other side is reachable again.
    ContactPeers(Vec<SocketAddr>),
    /// Make this node younger than all other members, so that it does not replace a working leader.
    BecomeYoungest,
    /// Mark this failed member as left.
    MarkLeft(NodeId),
}

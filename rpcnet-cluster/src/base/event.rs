//! The events that report changes of the cluster.

use std::time::Duration;

use super::{Node, NodeId};

/// A change in the cluster, as seen by this node. Applying all events in order gives the current view.
/// ```
/// use rpcnet_cluster::{ClusterEvent, ClusterMembership};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), rpcnet_cluster::JoinError> {
/// let first = ClusterMembership::builder().join().await?;
/// let mut events = first.subscribe();
/// let second = ClusterMembership::builder().seeds([first.local_addr()]).label("second").join().await?;
/// while let Some(event) = events.recv().await {
///     match event {
///         ClusterEvent::NodeJoined(node) if node.id == second.local_node_id() => break,
///         // Later versions may add events.
///         _ => {}
///     }
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum ClusterEvent {
    /// A new node joined, or a known one came back as a new process with a higher [`Generation`](super::Generation).
    NodeJoined(Node),
    /// A node left the cluster in an orderly way.
    NodeLeft(Node),
    /// A node is suspected of having failed. It is still a member and can refute the suspicion.
    NodeSuspected {
        /// The suspected node.
        node: Node,
        /// The current φ as measured by this node, or 0 if this node does not monitor the suspect.
        phi: f64,
    },
    /// A node failed: observers agree that it does not respond, or a newer process with the same id replaced it.
    /// Emitted once for each combination of id, generation and incarnation.
    NodeFailed(Node),
    /// A node that was suspected or reported as failed has proved that it is alive. Its process was not restarted. The node may
    /// have become [`degraded`](Node::degraded).
    NodeRecovered(Node),
    /// A node changed its tags, or became [`degraded`](Node::degraded) or recovered from it.
    TagsChanged(Node),
    /// The network is partitioned: many members fell silent at once, and there is no evidence that their processes
    /// crashed.
    ///
    /// Reported on each side that lost at least two nodes and a tenth of the cluster (see
    /// [`MembershipConfig::partition_threshold`](crate::membership::MembershipConfig::partition_threshold)), or half of it.
    ///
    /// The event can also have another cause. If a tenth of the hosts loses power or is paused at about the same time, it looks
    /// the same. In a cluster of two or three nodes, one or two of them are enough.
    PartitionDetected {
        /// The members on the side without the quorum. If no side has a majority, each node finds its own side here.
        minority: Vec<NodeId>,
        /// The members on the other side, which may hold the quorum.
        majority: Vec<NodeId>,
    },
    /// The sides of a reported partition changed: more members are lost, or some of them are back.
    PartitionChanged {
        /// The members on the side without the quorum, as in [`PartitionDetected`](Self::PartitionDetected).
        minority: Vec<NodeId>,
        /// The members on the other side.
        majority: Vec<NodeId>,
    },
    /// The sides of a partition are connected again: nine tenths of the lost members are back and the views agree.
    ///
    /// If the application has to reconcile its data, it does so now, and [`PartitionHealed`](Self::PartitionHealed)
    /// follows when it has finished. Otherwise that event follows immediately.
    ///
    /// This event arrives without an earlier [`PartitionDetected`](Self::PartitionDetected) if this node notices a partition
    /// only after its end: it was paused or disconnected, and the side with the quorum had marked it as failed. Or the nodes
    /// of a [`MassFailure`](Self::MassFailure) turn out to be alive.
    ViewsMerged {
        /// The lost members that are back.
        rejoined: Vec<NodeId>,
        /// The lost members that are still missing.
        missing: Vec<NodeId>,
    },
    /// A partition has healed. A node that was in the minority holds the quorum from now on, unless it is lost for
    /// another reason.
    PartitionHealed {
        /// The lost members that are back.
        rejoined: Vec<NodeId>,
        /// The lost members that are still missing. They no longer count for the quorum.
        missing: Vec<NodeId>,
        /// The time since the first lost member was suspected.
        duration: Duration,
    },
    /// Many members failed at once, and refused connections show that their processes crashed, so it is not a
    /// partition. A [`NodeFailed`](Self::NodeFailed) was emitted for each of them before.
    ///
    /// A firewall that rejects all packets between two sides looks the same. The nodes are alive then, and
    /// [`ViewsMerged`](Self::ViewsMerged) follows when they are reachable again.
    MassFailure {
        /// The failed members.
        nodes: Vec<NodeId>,
    },
    /// This subscriber was too slow and lost events. Discard the view built so far: the current view follows as
    /// `NodeJoined` events.
    Lagged {
        /// The number of lost events.
        dropped: u64,
    },
}

impl ClusterEvent {
    /// Replaces the RPC address of the node in this event by the one at which this process reaches it.
    pub(crate) fn map_rpc_addr(&mut self, addr_of: impl FnOnce(&Node) -> Option<std::net::SocketAddr>) {
        if let Self::NodeJoined(node)
        | Self::NodeLeft(node)
        | Self::NodeSuspected { node, .. }
        | Self::NodeFailed(node)
        | Self::NodeRecovered(node)
        | Self::TagsChanged(node) = self
        {
            node.rpc_addr = addr_of(node);
        }
    }
}

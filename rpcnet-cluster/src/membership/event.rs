//! Nodes, their states, and the events that report changes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::{Generation, Incarnation, NOT_READY_TAG, NodeId};

/// A process in the cluster, as it describes itself. Cheap to clone: strings and tags are shared.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::ClusterMembership;
///
/// let node = ClusterMembership::builder().label("worker-1").tag("role", "worker").join().await?;
/// let local_node = &node.visible_nodes()[0];
/// assert_eq!((&*local_node.label, &*local_node.tags["role"]), ("worker-1", "worker"));
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Node {
    /// The node's id. It stays the same across restarts if the operator configures it.
    pub id: NodeId,
    /// A human-readable name. May be empty and need not be unique.
    pub label: Arc<str>,
    /// The gossip address. Datagrams and streams use the same port number.
    pub addr: SocketAddr,
    /// The address of the node's RPC service, or `None` if the node has none.
    pub rpc_addr: Option<SocketAddr>,
    /// The number of concurrent calls that the node can handle, at least 1. `None` if it advertises no capacity.
    pub capacity: Option<u32>,
    /// Arbitrary properties of the node, such as `role=worker`.
    pub tags: Arc<BTreeMap<String, String>>,
    /// The number of the process start. A restarted process has a higher one.
    pub generation: Generation,
    /// Increases when the node refutes a suspicion, becomes degraded or recovers from it. Starts at 0 in each
    /// generation.
    pub incarnation: Incarnation,
    /// The node has declared itself degraded. It is still a member, but calls go to other workers if possible.
    ///
    /// A node is degraded after three incidents within five minutes: it had to refute a suspicion, or it did not run
    /// for more than two heartbeat intervals (2 s). It recovers after a minute without an incident.
    pub degraded: bool,
}

impl Node {
    /// Returns the value of a tag.
    pub fn tag(&self, key: &str) -> Option<&str> {
        self.tags.get(key).map(String::as_str)
    }

    /// Returns why the node [reports itself as not ready](crate::ClusterMembership::set_not_ready), or `None` if it is ready.
    pub fn not_ready_reason(&self) -> Option<&str> {
        self.tag(NOT_READY_TAG)
    }
}

/// The state of a member. The order is the precedence of SWIM (§4.2): within an incarnation, the greater state wins.
///
/// ```
/// use rpcnet_cluster::NodeState;
///
/// // Within an incarnation, the more severe state wins.
/// assert!(NodeState::Suspect > NodeState::Alive && NodeState::Failed > NodeState::Suspect);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NodeState {
    /// No observer suspects the node.
    Alive,
    /// An observer suspects the node, which has not refuted it yet. The node is still a member.
    Suspect,
    /// Two observers suspected the node, or the only one that remains, and it did not refute in time. Only the node
    /// itself can return to `Alive`.
    Failed,
    /// The node left the cluster in an orderly way.
    Left,
}

impl NodeState {
    /// Returns whether nodes in this state are visible members: `Alive` or `Suspect`.
    pub const fn is_visible(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}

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
    /// A new node joined, or a known one came back as a new process with a higher [`Generation`].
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
    /// [`MembershipConfig::partition_threshold`](super::MembershipConfig::partition_threshold)), or half of it.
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

/// A member with its health as measured by this node.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::ClusterMembership;
///
/// let node = ClusterMembership::builder().join().await?;
/// for member in node.members().await {
///     println!("{} {:?} phi {:.1}", member.node.label, member.state, member.phi);
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct MemberView {
    /// The node's description of itself.
    pub node: Node,
    /// The state of the member.
    pub state: NodeState,
    /// Whether this node monitors the member. If not, `phi` is 0 and `time_to_suspicion` is `None`.
    pub monitored: bool,
    /// The current suspicion level φ. It is 0 while no probe is unanswered.
    pub phi: f64,
    /// The time until φ reaches the threshold if the member stays silent, or zero if it has been reached. `None` if no
    /// probe is outstanding.
    pub time_to_suspicion: Option<Duration>,
    /// The mean round-trip time of the last 100 probes, or `None` before the first response.
    pub mean_round_trip: Option<Duration>,
    /// The member responds to other nodes, but not to this one. This does not make it a suspect.
    pub link_down: bool,
}

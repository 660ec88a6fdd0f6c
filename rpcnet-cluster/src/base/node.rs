//! A node, and its state as a member.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use super::{Generation, Incarnation, NOT_READY_TAG, NodeId, SERVICES_TAG, VERSION_TAG, split_services};

/// The maximum number of failed and left members: two fifths of a cluster of 10 000 nodes can fail together. If there are more,
/// the oldest are replaced by tombstones early.
pub(crate) const DEPARTED_MEMBERS_MAX: usize = 4_096;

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

    /// Returns the names of the services that the node has [announced](crate::ClusterMembership::announce_services). `None` if
    /// it has announced nothing: it can then have any service.
    pub fn services(&self) -> Option<Vec<&str>> {
        Some(split_services(self.tag(SERVICES_TAG)?).collect())
    }

    /// Returns the version of RpcNet that the node runs, or `None` if it has not announced it.
    pub fn rpcnet_version(&self) -> Option<&str> {
        self.tag(VERSION_TAG)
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

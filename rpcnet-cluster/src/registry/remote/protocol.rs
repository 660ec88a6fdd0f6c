//! The messages of the registry feed: a snapshot in chunks, and then the changes, each with its version.

use std::{collections::BTreeMap, net::SocketAddr};

use rpcnet::{AppError, Context, Streaming, rpc_trait};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::base::{Generation, Incarnation, Node, NodeId};

/// The maximum number of nodes per message. This is at most about 30 KB, because the texts of a node fit into a datagram.
pub(super) const NODES_PER_MESSAGE_MAX: usize = 32;

/// The metadata in which a client names the cluster that it expects.
pub(super) const CLUSTER_METADATA: &str = "rpcnet-cluster";

/// The tag of the node that sends the feed, while it is isolated from its cluster. Only the feed has it, and gossip does not.
pub(super) const CUT_OFF_TAG: &str = "rpcnet.cut_off";

/// Returns the name of a cluster as a valid value of metadata.
pub(super) fn cluster_value(name: &str) -> String {
    name.escape_debug().take(512).collect()
}

/// The service that sends the nodes known to a member to remote registries.
#[rpc_trait]
pub(super) trait RegistryFeed {
    /// Sends a snapshot and then each change. Each item is an encoded [`FeedUpdate`], so that it is encoded only once for
    /// all clients. The stream ends when the node leaves its cluster or its server shuts down.
    #[rpc(read)]
    async fn follow(&self, ctx: Context) -> Result<Streaming<bytes::Bytes>, AppError>;
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum FeedUpdate {
    /// A chunk of a snapshot, which replaces all earlier state after its last chunk.
    Snapshot { version: u64, nodes: Vec<WireNode>, is_last: bool },
    /// The changes since the previous version.
    Changed { version: u64, nodes: Vec<WireNode>, removed: Vec<RemovedNode> },
}

/// A known node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct WireNode {
    id: Uuid,
    label: String,
    addr: SocketAddr,
    rpc_addr: Option<SocketAddr>,
    /// 0 if the node advertises no capacity.
    capacity: u32,
    tags: BTreeMap<String, String>,
    generation: u64,
    incarnation: u64,
    degraded: bool,
    suspected: bool,
}

impl WireNode {
    /// The maximum size of the label and the tags. The record of a member fits into a smaller datagram.
    const TEXT_BYTES_MAX: usize = 2 << 10;

    pub(super) fn has_valid_size(&self) -> bool {
        let tags: usize = self.tags.iter().map(|(key, value)| 2 + key.len() + value.len()).sum();
        self.label.len() + tags <= Self::TEXT_BYTES_MAX
    }
}

/// A node that has left or failed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct RemovedNode {
    pub(super) id: Uuid,
    /// Whether the node left, as opposed to failed.
    pub(super) left: bool,
}

/// A node and whether the cluster suspects it.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ObservedNode {
    pub(super) node: Node,
    pub(super) suspected: bool,
}

impl From<&ObservedNode> for WireNode {
    fn from(ObservedNode { node, suspected }: &ObservedNode) -> Self {
        Self {
            id: *node.id.as_uuid(),
            label: node.label.to_string(),
            addr: node.addr,
            rpc_addr: node.rpc_addr,
            capacity: node.capacity.unwrap_or(0),
            tags: (*node.tags).clone(),
            generation: node.generation.0,
            incarnation: node.incarnation.0,
            degraded: node.degraded,
            suspected: *suspected,
        }
    }
}

impl From<WireNode> for ObservedNode {
    fn from(wire: WireNode) -> Self {
        let node = Node {
            id: NodeId::new(wire.id),
            label: wire.label.into(),
            addr: wire.addr,
            rpc_addr: wire.rpc_addr,
            capacity: Some(wire.capacity).filter(|capacity| *capacity > 0),
            tags: wire.tags.into(),
            generation: Generation(wire.generation),
            incarnation: Incarnation(wire.incarnation),
            degraded: wire.degraded,
        };
        Self { node, suspected: wire.suspected }
    }
}

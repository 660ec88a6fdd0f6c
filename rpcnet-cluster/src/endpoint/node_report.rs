//! The reports of endpoints to the source of their registry.

use uuid::Uuid;

use crate::base::NodeId;

/// The state of a node as observed by the calls of this process.
#[derive(Debug, Clone, Copy)]
pub(crate) enum NodeReport {
    /// Connecting or a call failed, or the server is draining.
    Unreachable(NodeId),
    /// A connection is open. Contains the random id of the server process.
    Connected(NodeId, Uuid),
}

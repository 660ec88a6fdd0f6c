//! The identity of a worker process.

use super::{Generation, Node, NodeId};

/// One process of a worker. A restarted worker is another instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instance {
    pub(crate) id: NodeId,
    pub(crate) generation: Generation,
}

impl Instance {
    /// The generation of the workers of a static list. It stays the same when they restart.
    pub(crate) const UNKNOWN_GENERATION: Generation = Generation(0);
}

impl From<&Node> for Instance {
    fn from(node: &Node) -> Self {
        Self { id: node.id, generation: node.generation }
    }
}

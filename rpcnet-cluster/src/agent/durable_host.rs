//! The conditions under which a worker continues the open requests of its durable methods.

use std::sync::{Arc, Weak, atomic::Ordering::Relaxed};

use rpcnet::workspace::DurableHost;

use super::{ClusterMembership, handle::Inner};

/// The view that the runner of a server has of its node. It does not keep the node running.
#[derive(Debug)]
pub(super) struct NodeAsHost {
    cluster_name: String,
    node: Weak<Inner>,
}

impl NodeAsHost {
    pub(super) fn new(node: &ClusterMembership) -> Self {
        Self { cluster_name: node.inner.cluster_name.clone(), node: Arc::downgrade(&node.inner) }
    }
}

impl DurableHost for NodeAsHost {
    fn cluster_name(&self) -> &str {
        &self.cluster_name
    }

    fn may_continue(&self) -> bool {
        let Some(inner) = self.node.upgrade() else { return false };
        let node = ClusterMembership { inner };

        // A run passes no layer, and so not the gate either.
        let lacks_quorum =
            node.inner.publisher.has_quorum_gate.load(Relaxed) && node.require_quorum().is_err();
        !lacks_quorum
    }

    fn is_ready(&self, _: &str) -> bool {
        self.node.upgrade().is_some_and(|inner| ClusterMembership { inner }.not_ready_reason().is_none())
    }
}

//! Logs changes of the cluster for operators.

use std::collections::BTreeMap;

use crate::base::{ClusterEvent, Node, NodeId};

/// Logs an event: with `warn` if an operator may have to act, otherwise with `info` or `debug`.
pub(super) fn log_event(event: &ClusterEvent) {
    match event {
        ClusterEvent::NodeJoined(node) => {
            tracing::info!(id = %node.id, label = node_label(node), addr = %node.addr, "node joined");
        }
        ClusterEvent::NodeLeft(node) => {
            tracing::info!(id = %node.id, label = node_label(node), addr = %node.addr, "node left");
        }
        ClusterEvent::NodeSuspected { node, phi } => {
            tracing::warn!(id = %node.id, label = node_label(node), addr = %node.addr, phi, "node suspected");
        }
        ClusterEvent::NodeFailed(node) => {
            tracing::warn!(id = %node.id, label = node_label(node), addr = %node.addr, "node failed");
        }
        ClusterEvent::NodeRecovered(node) => {
            tracing::info!(id = %node.id, label = node_label(node), addr = %node.addr, "node recovered");
        }
        ClusterEvent::TagsChanged(node) if node.degraded => {
            tracing::warn!(id = %node.id, label = node_label(node), tags = ?node.tags, "node is degraded");
        }
        ClusterEvent::TagsChanged(node) => {
            tracing::debug!(id = %node.id, label = node_label(node), tags = ?node.tags, "tags changed");
        }
        ClusterEvent::PartitionDetected { minority, majority } => {
            tracing::warn!(
                minority = minority.len(),
                majority = majority.len(),
                ?minority,
                "network partition detected"
            );
        }
        ClusterEvent::PartitionChanged { minority, majority } => {
            tracing::warn!(
                minority = minority.len(),
                majority = majority.len(),
                ?minority,
                "network partition changed"
            );
        }
        ClusterEvent::ViewsMerged { rejoined, missing } => {
            tracing::info!(rejoined = rejoined.len(), ?missing, "views merged after a network partition");
        }
        ClusterEvent::PartitionHealed { rejoined, missing, duration } => {
            tracing::info!(rejoined = rejoined.len(), ?missing, ?duration, "network partition healed");
        }
        ClusterEvent::MassFailure { nodes } => {
            tracing::warn!(count = nodes.len(), ?nodes, "many nodes have crashed");
        }
        ClusterEvent::Lagged { .. } => {}
    }
}

/// Logs if the readiness of a node differs from its `previous` state.
pub(super) fn log_readiness(previous: Option<&Node>, node: &Node) {
    if node.not_ready_reason() == previous.and_then(Node::not_ready_reason) {
        return;
    }

    let label = node_label(node);
    match node.not_ready_reason() {
        Some(reason) => tracing::warn!(id = %node.id, label, addr = %node.addr, reason, "node is not ready"),
        None => tracing::info!(id = %node.id, label, addr = %node.addr, "node is ready again"),
    }
}

/// Returns the node's label, or `None` if it is empty: `tracing` omits fields that are `None`.
fn node_label(node: &Node) -> Option<&str> {
    Some(&*node.label).filter(|label| !label.is_empty())
}

/// Logs changes of the leaders that the program requests.
///
/// A leader is computed when the program requests it, so a change is logged at the next request.
#[derive(Debug, Default)]
pub(super) struct LeaderLog(BTreeMap<(String, Option<String>), Option<NodeId>>);

impl LeaderLog {
    /// The maximum number of remembered tags. A program normally uses a few.
    const TAGS_MAX: usize = 64;

    /// Logs `leader` if it differs from the last leader for this tag.
    pub(super) fn record(&mut self, key: String, value: Option<String>, leader: Option<NodeId>) {
        let tag = (key, value);
        let previous = self.0.get(&tag).copied().flatten();
        if previous == leader {
            return;
        }
        tracing::debug!(tag = ?tag, ?previous, ?leader, "leader changed");
        if self.0.len() >= Self::TAGS_MAX && !self.0.contains_key(&tag) {
            self.0.clear();
        }
        self.0.insert(tag, leader);
    }
}

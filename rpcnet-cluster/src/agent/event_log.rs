//! Logs changes of the cluster and failed joins for operators.

use std::{net::SocketAddr, time::Duration};

use super::rejection_log::RejectionLog;
use crate::{
    base::{ClusterEvent, Node},
    membership::StreamFailure,
};

/// The failed attempts from which a node that has found its cluster warns about a seed. Each deployment stops the seeds for a moment.
const SEED_ATTEMPTS_WITH_PEERS: u32 = 8;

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
                minority_ids = ?minority,
                "network partition detected"
            );
        }
        ClusterEvent::PartitionChanged { minority, majority } => {
            tracing::warn!(
                minority = minority.len(),
                majority = majority.len(),
                minority_ids = ?minority,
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
            tracing::warn!(count = nodes.len(), ?nodes, "a large part of the cluster has crashed");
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

/// A failed attempt to join through a seed.
pub(super) struct SeedFailure<'a> {
    /// The configured text of the seed.
    pub(super) name: &'a str,
    pub(super) addr: SocketAddr,
    pub(super) failure: StreamFailure,
    pub(super) attempts: u32,
    pub(super) retry_in: Duration,
    /// Whether this node sees another one.
    pub(super) has_peers: bool,
}

/// Logs a warning after 1, 2, 4, 8, … failed attempts, but see [`SEED_ATTEMPTS_WITH_PEERS`]. Incompatible seeds have their own
/// schedule, so that a new cause is logged at once.
pub(super) fn log_seed_failure(local: &Node, failed: &SeedFailure<'_>, rejections: &RejectionLog) {
    let &SeedFailure { name: seed, addr: seed_addr, failure, attempts, retry_in, has_peers } = failed;
    // Lists of seeds differ for a moment in each deployment.
    let is_due = attempts.is_power_of_two() && (attempts > 1 || failure != StreamFailure::OtherSeeds);

    if is_due && let StreamFailure::IdInUse { addr, confirmed: true } = failure {
        tracing::error!(
            id = %local.id,
            addr = %local.addr,
            other_addr = %addr,
            seed,
            ?retry_in,
            "cannot join: another process uses the id of this node; give each node its own state file or `node_id`, or stop \
             the other process"
        );
    } else if failure.is_rejection() && !matches!(failure, StreamFailure::IdInUse { .. }) {
        rejections.record_seed(seed, seed_addr, failure);
    } else if is_due && (!has_peers || attempts >= SEED_ATTEMPTS_WITH_PEERS) {
        tracing::warn!(seed, %failure, attempts, ?retry_in, "cannot reach seed; the node keeps running and retries");
    } else {
        tracing::debug!(seed, %failure, attempts, ?retry_in, "cannot reach seed");
    }
}

/// Logs that this node has stopped, because the process at `other_addr` has taken over its id.
pub(super) fn log_replaced(local: &Node, other_addr: SocketAddr) {
    tracing::error!(
        id = %local.id,
        addr = %local.addr,
        %other_addr,
        "this node has stopped: the cluster has accepted another process with its id; give each node its own state file or \
         `node_id`, and restart this one"
    );
}

/// Returns the node's label, or `None` if it is empty: `tracing` omits fields that are `None`.
fn node_label(node: &Node) -> Option<&str> {
    Some(&*node.label).filter(|label| !label.is_empty())
}

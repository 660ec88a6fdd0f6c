//! The methods of [`ClusterMembership`] for network partitions: quorum, leader and reachability.

use std::sync::{Arc, OnceLock};

use rpcnet::layer::{AuthorizeLayer, ServerRequest};
use rpcnet::{Code, Executed, Idempotency, Status};
use tokio::sync::watch;

use super::{
    ClusterMembership, clock::now, handle::Command, leader_query::LeaderQuery,
    quorum_problems::QuorumProblems,
};
use crate::{
    base::{Node, NodeId},
    partition::Quorum,
    status::ServerStatus,
};

const NO_GOSSIP: &str =
    "this node has no gossip, and therefore no quorum and no leader; use a lease, or let it join a cluster";

impl ClusterMembership {
    /// Returns the quorum as seen by this node. The receiver is notified of each change.
    ///
    /// Use it to observe the quorum. To decide whether the program may write, use [`require_quorum`](Self::require_quorum),
    /// which also checks whether the value is still valid: for a moment after a pause of the process, it is not.
    ///
    /// After the node has left, the quorum is not held.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)] async fn main() {
    /// # let cluster = rpcnet_cluster::ClusterMembership::builder().join().await.expect("a port is free");
    /// let mut quorum = cluster.quorum();
    /// // A node does not hold the quorum in its first five seconds.
    /// assert!(cluster.require_quorum().is_err());
    /// quorum.wait_for(|quorum| quorum.held).await.expect("the node runs");
    /// assert!(cluster.require_quorum().is_ok());
    /// # }
    /// ```
    pub fn quorum(&self) -> watch::Receiver<Quorum> {
        self.inner.publisher.quorum()
    }

    /// Returns an error if this node's side does not hold the quorum. Call it at the start of each method that writes.
    ///
    /// The permission expires after 2 s if the node does not run, for example because its host was suspended. After such a
    /// pause, the node has to reach a majority first.
    ///
    /// # Errors
    ///
    /// A status with [`reason::QUORUM_LOST`](crate::reason::QUORUM_LOST) (code `FailedPrecondition`). Its message contains
    /// the number of reachable nodes and the number of needed nodes. A retry on this node fails until the quorum is held
    /// again. A node [without gossip](Self::has_gossip) always returns this status.
    pub fn require_quorum(&self) -> Result<(), Status> {
        if !self.has_gossip() {
            return Err(quorum_error(NO_GOSSIP));
        }
        check_quorum(self.inner.publisher.quorum_at(now()))
    }

    /// Creates a server layer that rejects calls while this node's side does not hold the quorum.
    ///
    /// Calls to `#[rpc(read)]` methods and to RpcNet's own methods, which `rpcnet why` needs, are always allowed. Other
    /// calls fail with the error of
    /// [`require_quorum`](Self::require_quorum), before their arguments are decoded. The layer does not keep the node
    /// running.
    ///
    /// Give the cluster a [fixed size](crate::QuorumRule::FixedSize). With the default rule, the node logs a warning.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() {
    /// # let cluster = rpcnet_cluster::ClusterMembership::builder().join().await.expect("a port is free");
    /// let server = rpcnet::Server::builder().layer(cluster.quorum_gate());
    /// # }
    /// ```
    pub fn quorum_gate(&self) -> AuthorizeLayer {
        self.gate_durable_requests();

        let publisher = Arc::clone(&self.inner.publisher);
        AuthorizeLayer::new(move |call| {
            if needs_quorum(call) { check_quorum(publisher.quorum_at(now())) } else { Ok(()) }
        })
    }

    /// Lets the server of this node continue the requests of durable methods only while it holds the quorum. Each gate calls
    /// this. For `rpcnet-app`.
    #[doc(hidden)]
    pub fn gate_durable_requests(&self) {
        let had_gate = self.inner.publisher.has_quorum_gate.swap(true, std::sync::atomic::Ordering::Relaxed);

        if !had_gate && self.inner.has_default_quorum {
            tracing::warn!(
                "`quorum_gate` uses a majority that follows the members, so replaced nodes can give both sides of a partition the \
                 quorum, or neither; set RPCNET_CLUSTER_SIZE or `QuorumRule::FixedSize` to the most nodes that run at once"
            );
        }
    }

    /// Creates the layer of [`quorum_gate`](Self::quorum_gate) for a node that starts before the server serves. For `rpcnet-app`.
    #[doc(hidden)]
    pub fn quorum_gate_of(node: Arc<OnceLock<Self>>) -> AuthorizeLayer {
        AuthorizeLayer::new(move |call| {
            let node = node.get().expect("the node has started before the first call");
            if needs_quorum(call) { node.require_quorum() } else { Ok(()) }
        })
    }

    /// Returns an advisory leader; if two nodes must never act at once, use a [lease](crate::lease) instead.
    ///
    /// The leader is the matching node whose process started first. `selector` is a [`Selector`](crate::Selector) such as
    /// `"role=writer, zone=eu-1"`, or one tag with any characters. If no node matches, the node logs a warning with the cause.
    ///
    /// A node that joins or comes back never replaces a working leader, even if its clock is wrong. It can be selected after
    /// five seconds.
    ///
    /// Returns `None` if no node matches, if this node's side does not hold the quorum, or if fewer than two thirds of
    /// the nodes that this node monitors see the same members. Also returns `None` after this node has left. A node
    /// [without gossip](Self::has_gossip) always returns `None`, and logs an error once: see [`try_leader`](Self::try_leader).
    ///
    /// The leader is advisory and not a lock: for several seconds after a partition starts, two nodes can get different
    /// leaders. The answer can also be outdated when you use it. Call this method again before each write.
    pub async fn leader(&self, selector: &str) -> Option<Node> {
        if !self.has_gossip() {
            self.inner.missing_gossip_logged.call_once(|| tracing::error!(selector, "{NO_GOSSIP}"));
            return None;
        }

        let query = LeaderQuery::new(selector);
        self.send_command(|response| Command::Leader { query, response }).await.flatten()
    }

    /// Like [`leader`](Self::leader), but fails on a node that will never have one.
    ///
    /// # Errors
    ///
    /// Returns the status of [`require_quorum`](Self::require_quorum) if the node has [no gossip](Self::has_gossip).
    pub async fn try_leader(&self, selector: &str) -> Result<Option<Node>, Status> {
        if !self.has_gossip() {
            return Err(quorum_error(NO_GOSSIP));
        }
        Ok(self.leader(selector).await)
    }

    /// Returns whether `node` is a member and, as far as known, responds to this node.
    ///
    /// Returns `false` if a probe of the node is overdue, if only other nodes can reach it, or if this node has left. Returns
    /// `true` for this node itself.
    pub async fn can_reach(&self, node: NodeId) -> bool {
        self.send_command(|response| Command::CanReach { node, response }).await.unwrap_or(false)
    }

    /// Returns whether enough nodes for the quorum are reachable now, or `None` if this is not known yet.
    ///
    /// It is not known in the first five seconds of a node, while the node has not reached the cluster of its seeds or has only
    /// met the minority of a partition, after it has left, and while no node has the tag of
    /// [`QuorumRule::Tagged`](crate::QuorumRule::Tagged). With a fixed size, it is known from the start.
    ///
    /// The quorum itself is held only after enough nodes have been reachable for several seconds; see [`Quorum::held`].
    pub fn can_reach_majority(&self) -> Option<bool> {
        let (quorum, is_valid) = self.inner.publisher.quorum_at(now());
        (quorum.total > 0).then_some(is_valid && quorum.visible >= quorum.needed)
    }

    /// Adds the problems of this node's quorum to the report of its server. For `rpcnet-http`.
    #[doc(hidden)]
    pub fn report_quorum(&self, status: &mut ServerStatus) {
        let QuorumProblems { lost, stalled, surplus } = *self.inner.publisher.quorum_problems.lock();
        (status.lost_quorum, status.stalled_quorum, status.surplus_nodes) = (lost, stalled, surplus);
    }

    /// Synchronizes the member table with three random members and contacts all seeds immediately.
    ///
    /// Membership does this by itself when it notices a difference. Call this method if your program knows that the view
    /// may be outdated.
    pub async fn resync(&self) {
        // Fails only if the node has left.
        let _ = self.inner.commands.send(Command::Resync).await;
    }
}

fn needs_quorum(call: &ServerRequest) -> bool {
    let is_read = call.descriptor().is_some_and(|method| method.idempotency == Idempotency::Read);
    !is_read && !call.method().starts_with("rpcnet/")
}

/// Checks a quorum, of which `is_valid` states whether it has not expired.
fn check_quorum((quorum, is_valid): (Quorum, bool)) -> Result<(), Status> {
    if quorum.held && is_valid {
        return Ok(());
    }
    let Quorum { visible, needed, total, .. } = quorum;
    let message = if total == 0 {
        "quorum not known yet: this node has started less than 5 s ago, has not reached its seeds, cannot join a seed that \
         responds (see its log), has started in the minority of a partition, or has left the cluster; retry in a few seconds"
            .to_owned()
    } else if visible < needed {
        format!(
            "quorum lost: {visible} of {total} nodes are reachable and {needed} are needed; writes are rejected until \
             more nodes are reachable"
        )
    } else {
        format!(
            "quorum not confirmed: {visible} of {total} nodes were reachable, which is enough, but this node has just started, \
             was paused or disconnected, or the membership is not stable yet; retry in a few seconds"
        )
    };
    Err(quorum_error(&message))
}

fn quorum_error(message: &str) -> Status {
    Status::with_code(Code::FailedPrecondition, crate::reason::QUORUM_LOST, Executed::No, message.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_states_why_the_quorum_is_not_held() {
        let error = |visible, needed, total, held, is_valid| {
            let quorum = Quorum { held, visible, needed, total, epoch: 1 };
            check_quorum((quorum, is_valid)).map_err(|status| status.message().to_owned())
        };
        assert_eq!(error(3, 2, 3, true, true), Ok(()));
        let not_known = error(0, 1, 0, false, true).unwrap_err();
        assert!(not_known.starts_with("quorum not known yet"), "{not_known}");
        let lost = error(2, 3, 5, false, true).unwrap_err();
        assert!(lost.contains("2 of 5 nodes are reachable and 3 are needed"), "{lost}");
        let paused = error(5, 3, 5, true, false).unwrap_err();
        assert!(paused.starts_with("quorum not confirmed"), "{paused}");
    }
}

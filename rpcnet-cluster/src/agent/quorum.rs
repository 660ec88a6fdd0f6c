//! The methods of [`ClusterMembership`] for network partitions: quorum, leader and reachability.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rpcnet::layer::{AuthorizeLayer, ServerRequest};
use rpcnet::{Code, Executed, Idempotency, Status, workspace::MissingSetting};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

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

/// The time that a new worker waits for a seed before it takes itself for the first one. It allows for a lost TCP segment.
const JOIN_WAIT: Duration = Duration::from_secs(2);

/// The interval at which a new worker checks whether its wait for the quorum has ended.
const FIRST_QUORUM_INTERVAL: Duration = Duration::from_millis(50);

impl ClusterMembership {
    /// Returns the quorum as seen by this node. The receiver is notified of each change.
    ///
    /// Use it to observe the quorum. To decide whether the program may write, use [`require_quorum`](Self::require_quorum),
    /// which also checks that the cluster has a fixed size, and that the value is still valid after a pause of the process.
    ///
    /// After the node has left, the quorum is not held.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)] async fn main() {
    /// # let cluster = rpcnet_cluster::ClusterMembership::builder().join().await.expect("a port is free");
    /// let mut quorum = cluster.quorum();
    /// // A node does not hold the quorum in its first five seconds.
    /// assert!(!quorum.borrow().held);
    /// quorum.wait_for(|quorum| quorum.held).await.expect("the node runs");
    /// # }
    /// ```
    pub fn quorum(&self) -> watch::Receiver<Quorum> {
        self.inner.publisher.quorum()
    }

    /// Returns an error if this node's side does not hold the quorum. Call it at the start of each method that writes.
    ///
    /// **The cluster needs a [fixed size](crate::QuorumRule::FixedSize)**, such as `RPCNET_CLUSTER_SIZE=3`.
    ///
    /// The permission expires after 2 s if the node does not run, for example because its host was suspended. After such a
    /// pause, the node has to reach a majority first.
    ///
    /// # Errors
    ///
    /// A status with [`reason::QUORUM_LOST`](crate::reason::QUORUM_LOST) (code `FailedPrecondition`). Its message contains
    /// the number of reachable nodes and the number of needed nodes. A retry on this node fails until the quorum is held
    /// again. A node without a fixed size or [without gossip](Self::has_gossip) always returns this status, with the fix in its message.
    pub fn require_quorum(&self) -> Result<(), Status> {
        if let Some(missing) = self.missing_for_writes() {
            // A handler can replace the error, which would hide the fix.
            if self.has_gossip() {
                self.inner.missing_size_logged.call_once(|| tracing::error!("{missing}"));
            }
            return Err(quorum_error(&missing));
        }
        check_quorum(self.inner.publisher.quorum_at(now()))
    }

    /// Returns why this node can never permit a write.
    fn missing_for_writes(&self) -> Option<String> {
        if !self.has_gossip() {
            Some(NO_GOSSIP.to_owned())
        } else if !self.has_fixed_size() {
            let MissingSetting { line, reason } = missing_size();
            Some(format!("this node rejects writes until you set {line}: {reason}"))
        } else {
            None
        }
    }

    /// Returns whether this node holds the quorum of any rule. For `rpcnet-http`.
    #[doc(hidden)]
    pub fn holds_quorum(&self) -> bool {
        let (quorum, is_valid) = self.inner.publisher.quorum_at(now());
        quorum.held && is_valid
    }

    /// Returns whether the rule is [`QuorumRule::FixedSize`](crate::QuorumRule::FixedSize). For `rpcnet-app`.
    #[doc(hidden)]
    pub fn has_fixed_size(&self) -> bool {
        self.inner.has_fixed_size
    }

    /// Waits until a new node holds the quorum, unless too few nodes run for it. For `rpcnet-app`.
    ///
    /// A platform can start the next node only after this one is ready, so the wait must not depend on further nodes.
    #[doc(hidden)]
    pub async fn wait_for_first_quorum(&self) {
        if timeout(JOIN_WAIT, self.joined()).await.is_err() {
            return;
        }
        // Fails only if the node has left.
        let _ = self.watch_loading().wait_for(|is_loading| !is_loading).await;

        while self.expects_quorum() {
            sleep(FIRST_QUORUM_INTERVAL).await;
        }
    }

    /// Returns whether this node lacks the quorum, although its cluster has enough members.
    ///
    /// Members that only this node cannot reach count too: they can hold the quorum without it. A node that reaches no member marks
    /// none as failed, so its view proves nothing.
    fn expects_quorum(&self) -> bool {
        let (quorum, _) = self.inner.publisher.quorum_at(now());
        !quorum.held && quorum.visible > 1 && self.inner.publisher.node_count() >= quorum.needed
    }

    /// Creates a server layer that rejects calls while this node's side does not hold the quorum.
    ///
    /// Calls to `#[rpc(read)]` methods and to RpcNet's own methods, which `rpcnet why` needs, are always allowed. Other
    /// calls fail with the error of
    /// [`require_quorum`](Self::require_quorum), before their arguments are decoded. The layer does not keep the node
    /// running.
    ///
    /// **The cluster needs a [fixed size](crate::QuorumRule::FixedSize).** Without one, `bind` of the server returns an error. If the
    /// gate is inside of another layer, the server starts, and rejects these calls with the same advice.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use rpcnet_cluster::{ClusterMembership, QuorumRule};
    ///
    /// let node = ClusterMembership::builder().quorum(QuorumRule::FixedSize(3.try_into()?)).join().await?;
    /// let server = rpcnet::Server::builder().layer(node.quorum_gate()).bind("127.0.0.1:0").await?;
    /// # Ok(()) }
    /// ```
    pub fn quorum_gate(&self) -> AuthorizeLayer {
        self.gate_durable_requests();

        let (publisher, missing) = (Arc::clone(&self.inner.publisher), self.missing_for_writes());
        let gate = AuthorizeLayer::new(move |call| match &missing {
            _ if !needs_quorum(call) => Ok(()),
            Some(missing) => Err(quorum_error(missing)),
            None => check_quorum(publisher.quorum_at(now())),
        });

        if self.has_gossip() && !self.has_fixed_size() { gate.lacking(missing_size()) } else { gate }
    }

    /// Lets the server of this node continue the requests of durable methods only while it holds the quorum. Each gate calls
    /// this. For `rpcnet-app`.
    #[doc(hidden)]
    pub fn gate_durable_requests(&self) {
        self.inner.publisher.has_quorum_gate.store(true, std::sync::atomic::Ordering::Relaxed);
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

pub(super) fn missing_size() -> MissingSetting {
    MissingSetting::new(
        "RPCNET_CLUSTER_SIZE=N",
        "a quorum for writes needs a fixed number, or replaced nodes can give it to both sides of a partition. N is the most nodes that \
         ever run at once. If your code sets the quorum rule or builds the node, use `QuorumRule::FixedSize(N)` there",
    )
}

/// A query runs no handler. Its rejection would fail the keyed calls of the workers that hold the quorum.
fn needs_quorum(call: &ServerRequest) -> bool {
    let is_read = call.descriptor().is_some_and(|method| method.idempotency == Idempotency::Read);
    !is_read && !call.is_query() && !call.method().starts_with("rpcnet/")
}

/// Checks a quorum, of which `is_valid` states whether it has not expired.
fn check_quorum((quorum, is_valid): (Quorum, bool)) -> Result<(), Status> {
    if quorum.held && is_valid {
        return Ok(());
    }
    let Quorum { visible, needed, total, .. } = quorum;
    let message = if total == 0 {
        "quorum lost: this node has left the cluster".to_owned()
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
        let left = error(0, 0, 0, false, true).unwrap_err();
        assert!(left.contains("has left the cluster"), "{left}");
        let lost = error(2, 3, 5, false, true).unwrap_err();
        assert!(lost.contains("2 of 5 nodes are reachable and 3 are needed"), "{lost}");
        let paused = error(5, 3, 5, true, false).unwrap_err();
        assert!(paused.starts_with("quorum not confirmed"), "{paused}");
    }
}

//! The handle of a cluster node.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rpcnet::{transport::Transport, workspace::watch};
use tokio::sync::{mpsc, oneshot};

use super::{
    ClusterMembershipBuilder, Counters, MembershipEvents, counters::SharedCounters,
    leader_query::LeaderQuery, status_service::ClientStatus, view_publisher::ViewPublisher,
};
use crate::{
    base::{MemberView, Node, NodeId},
    membership::TagError,
};

/// A handle of a running cluster node. It provides the current members and their changes, and changes this node's tags.
///
/// The handle is cheap to clone, and all clones refer to the same node. When the last handle is dropped, the node stops
/// without notice, and the other nodes detect the failure within two seconds. Call [`leave`](Self::leave) to notify them
/// immediately.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), rpcnet_cluster::JoinError> {
/// use rpcnet_cluster::ClusterMembership;
///
/// let first = ClusterMembership::builder().bind_addr("127.0.0.1:0").label("first").join().await?;
/// let second =
///     ClusterMembership::builder().seeds([first.local_addr()]).tag("role", "worker").join().await?;
/// second.joined().await;
/// assert_eq!(second.visible_nodes().len(), 2);
/// second.leave().await;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[must_use = "the node stops when its last handle is dropped"]
pub struct ClusterMembership {
    pub(super) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) id: NodeId,
    pub(super) addr: SocketAddr,
    pub(super) commands: mpsc::Sender<Command>,
    pub(super) publisher: Arc<ViewPublisher>,
    pub(super) counters: Arc<SharedCounters>,
    pub(super) joined: watch::Receiver<bool>,
    pub(super) is_loading: watch::Receiver<bool>,
    pub(super) id_rejected_by: watch::Receiver<Option<SocketAddr>>,
    pub(super) not_ready_reason: watch::Sender<Option<String>>,
    pub(super) call_transport: Arc<dyn Transport>,
    pub(super) cluster_name: String,
    pub(super) has_gossip: bool,
    pub(super) has_fixed_size: bool,
    pub(super) missing_size_logged: std::sync::Once,
    pub(super) missing_gossip_logged: std::sync::Once,
    /// The registries that were created from this node.
    pub(super) clients: Mutex<Vec<Weak<dyn ClientStatus>>>,
}

/// A command for the driver.
#[derive(Debug)]
pub(super) enum Command {
    SetTag { key: String, value: String, done: oneshot::Sender<Result<(), TagError>> },
    RemoveTag { key: String, done: oneshot::Sender<bool> },
    Members { response: oneshot::Sender<Vec<MemberView>> },
    Leader { query: LeaderQuery, response: oneshot::Sender<Option<Node>> },
    CanReach { node: NodeId, response: oneshot::Sender<bool> },
    Resync,
    ReportFailure { node: NodeId },
    Leave { done: oneshot::Sender<()> },
}

impl ClusterMembership {
    /// Returns the settings for a new node.
    pub fn builder() -> ClusterMembershipBuilder {
        ClusterMembershipBuilder::new()
    }

    /// Returns the id of this node.
    pub fn local_node_id(&self) -> NodeId {
        self.inner.id
    }

    /// Returns the gossip address of this node, with the port that the system selected. Other nodes use it as a seed.
    pub fn local_addr(&self) -> SocketAddr {
        self.inner.addr
    }

    /// Returns `false` for the node of an `App` that takes its workers from DNS or another source. It has no gossip port, no other
    /// members, no quorum and no leader.
    pub fn has_gossip(&self) -> bool {
        self.inner.has_gossip
    }

    /// Returns all alive and suspect nodes, including this one, ordered by id.
    ///
    /// After this node has left, returns the last known view.
    pub fn visible_nodes(&self) -> Vec<Node> {
        self.inner.publisher.view()
    }

    /// Returns one of the [`visible_nodes`](Self::visible_nodes) without copying the others.
    pub fn visible_node(&self, id: NodeId) -> Option<Node> {
        self.inner.publisher.node(id)
    }

    /// Returns details about each member for operators: its state, its φ value, and the time until it becomes suspect.
    ///
    /// The list includes failed and left members until the node forgets them. It is empty after this node has left.
    pub async fn members(&self) -> Vec<MemberView> {
        self.send_command(|response| Command::Members { response }).await.unwrap_or_default()
    }

    /// Subscribes to changes of the view. The subscription starts with a `NodeJoined` event for each visible node.
    pub fn subscribe(&self) -> MembershipEvents {
        MembershipEvents { subscription: self.inner.publisher.subscribe() }
    }

    /// Sets a tag of this node. The other nodes receive the change within about one second.
    ///
    /// # Errors
    ///
    /// Returns an error if the tags would not fit into a datagram, or if the node has left.
    pub async fn set_tag(&self, key: impl Into<String>, value: impl Into<String>) -> Result<(), TagError> {
        let (key, value) = (key.into(), value.into());
        super::self_check::warn_about_tag(&key, &value);

        let result = self.send_command(|done| Command::SetTag { key, value, done }).await;
        result.unwrap_or(Err(TagError::NotRunning))
    }

    /// Removes a tag of this node. Returns `false` if the node does not have the tag or has left.
    pub async fn remove_tag(&self, key: impl Into<String>) -> bool {
        let key = key.into();
        self.send_command(|done| Command::RemoveTag { key, done }).await.unwrap_or(false)
    }

    /// Reports that a node does not respond to calls, so that membership probes it immediately.
    ///
    /// The report itself does not make the node suspect. If too many reports are waiting, the report is dropped.
    pub fn report_failure(&self, node: NodeId) {
        if self.inner.commands.try_send(Command::ReportFailure { node }).is_err() {
            self.inner.counters.lock().failure_reports_dropped += 1;
        }
    }

    /// Waits until this node has found another node of the cluster.
    ///
    /// Returns immediately if the node has no seeds or is its own only seed. Also returns when the node leaves.
    pub async fn joined(&self) {
        let mut joined = self.inner.joined.clone();
        // Fails only if the driver has ended.
        let _ = joined.wait_for(|joined| *joined).await;
    }

    /// Returns whether this node cannot join because another one has its id, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn is_id_in_use(&self) -> bool {
        !*self.inner.joined.borrow() && self.inner.id_rejected_by.borrow().is_some()
    }

    pub(crate) fn cluster_name(&self) -> &str {
        &self.inner.cluster_name
    }

    /// Returns a receiver for the state that [`joined`](Self::joined) waits for.
    pub(crate) fn watch_joined(&self) -> watch::Receiver<bool> {
        self.inner.joined.clone()
    }

    /// Returns a receiver that is true while neither members nor seeds respond to this node, and its view has several members.
    pub(crate) fn watch_cut_off(&self) -> watch::Receiver<bool> {
        self.inner.publisher.is_cut_off.subscribe()
    }

    /// Returns a receiver that is true while this node waits for its first list of members. It changes only once.
    pub(crate) fn watch_loading(&self) -> watch::Receiver<bool> {
        self.inner.is_loading.clone()
    }

    /// Leaves the cluster and stops the node, for all its handles.
    ///
    /// Waits until other nodes have confirmed the notice, for at most about three seconds.
    pub async fn leave(&self) {
        let _ = self.send_command(|done| Command::Leave { done }).await;
    }

    /// Returns how much this node has sent, received and dropped since its start. For the metrics of `rpcnet-http`.
    #[doc(hidden)]
    pub fn counters(&self) -> Counters {
        *self.inner.counters.lock()
    }

    /// Returns the identity with which this node calls workers, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn call_identity(&self) -> Option<rpcnet::Identity> {
        self.inner.call_transport.identity()
    }

    /// Returns the transport for calls to workers of this cluster.
    #[doc(hidden)]
    pub fn call_transport(&self) -> Arc<dyn Transport> {
        Arc::clone(&self.inner.call_transport)
    }

    /// Sends a command to the driver and returns its response, or `None` if the driver has ended.
    pub(super) async fn send_command<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> Option<T> {
        let (sender, response) = oneshot::channel();
        self.inner.commands.send(command(sender)).await.ok()?;
        response.await.ok()
    }
}

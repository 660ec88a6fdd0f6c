//! A node of a test cluster.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use rpcnet::{DrainReport, Server, ServerBuilder, ServerHandle};
use tokio::{sync::oneshot, task::JoinHandle};

use super::{
    CONVERGENCE_TIMEOUT, GOSSIP_PORT, RPC_PORT, TestCluster, TestStore,
    event_recorder::{EventRecorder, RecordedEvent},
    lease_store::LEASE_STORE_IP,
    visible_labels,
};
use crate::{
    Balancer, ClusterMembership, ClusterMembershipBuilder, Keyring, LoadBalancing, NodeId, QuorumRule,
    WorkerRegistry, lease::Leases,
};

/// Settings of a test node, created by [`TestCluster::node`].
///
/// ```
/// use rpcnet_cluster::testkit::TestCluster;
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)] async fn main() {
/// let cluster = TestCluster::new(7);
/// let node = cluster.node("worker-1").tag("role", "worker").capacity(16).start().await;
/// assert_eq!(node.label(), "worker-1");
/// # }
/// ```
#[derive(Debug)]
#[must_use = "nothing starts before `start`"]
pub struct TestNodeBuilder {
    cluster: TestCluster,
    label: String,
    ip: IpAddr,
    server: Option<ServerBuilder>,
    balancing: Balancer,
    membership_builder: ClusterMembershipBuilder,
}

/// The running parts of a node. Dropping it stops the node's server.
#[derive(Debug)]
pub(super) struct RunningNode {
    pub(super) membership: ClusterMembership,
    server_task: Option<JoinHandle<()>>,
    shutdown_signal: Option<oneshot::Sender<()>>,
    server_handle: Option<ServerHandle>,
}

impl Drop for RunningNode {
    fn drop(&mut self) {
        if let Some(task) = &self.server_task {
            task.abort();
        }
    }
}

/// A node of a test cluster. It runs until it is killed or shut down, even if this handle is dropped.
///
/// ```
/// use rpcnet_cluster::{ClusterEvent, testkit::TestCluster};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)] async fn main() {
/// let cluster = TestCluster::new(7);
/// let (a, b) = (cluster.node("a").start().await, cluster.node("b").start().await);
/// cluster.converged().await;
///
/// b.kill();
/// a.wait_until_sees(&["a"]).await;
/// let failed = |event: &ClusterEvent| matches!(event, ClusterEvent::NodeFailed(node) if &*node.label == "b");
/// assert_eq!(a.recorded_events().iter().filter(|recorded| failed(&recorded.event)).count(), 1);
///
/// let b = cluster.node("b").start().await; // a new process, on the same host
/// a.wait_until_sees(&["a", "b"]).await;
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct TestNode {
    cluster: TestCluster,
    label: String,
    ip: IpAddr,
    membership: ClusterMembership,
    registry: WorkerRegistry,
    event_recorder: EventRecorder,
    leases: Leases,
}

impl TestNodeBuilder {
    pub(super) fn new(cluster: TestCluster, label: &str, ip: IpAddr, id: NodeId) -> Self {
        let (label, balancing) = (label.to_owned(), LoadBalancing::RoundRobin.into());
        let membership_builder = ClusterMembership::builder().node_id(id);
        Self { cluster, label, ip, server: None, balancing, membership_builder }
    }

    /// Adds a tag, such as `role` = `worker`.
    pub fn tag(mut self, key: &str, value: &str) -> Self {
        self.membership_builder = self.membership_builder.tag(key, value);
        self
    }

    /// Sets the number of concurrent calls that the node advertises to load balancers.
    pub fn capacity(mut self, calls: u32) -> Self {
        self.membership_builder = self.membership_builder.capacity(calls);
        self
    }

    /// Adds services to the node's server. A node without services has no server, and is not a worker.
    pub fn serve(mut self, services: impl FnOnce(ServerBuilder) -> ServerBuilder) -> Self {
        self.server = Some(services(self.server.take().unwrap_or_else(Server::builder)));
        self
    }

    /// Keeps the records of the node's keyed calls in a shared store, such as [`TestCluster::store`]. Default: in its memory.
    pub fn store(self, store: &TestStore) -> Self {
        let connection = store.connect(&self.cluster, &self.label);
        self.serve(|server| server.store(connection))
    }

    /// Encrypts the node's gossip; see [`ClusterMembershipBuilder::keyring`].
    pub fn keyring(mut self, keyring: impl Into<Keyring>) -> Self {
        self.membership_builder = self.membership_builder.keyring(keyring);
        self
    }

    /// Sets the quorum rule; see [`ClusterMembershipBuilder::quorum`].
    pub fn quorum(mut self, rule: QuorumRule) -> Self {
        self.membership_builder = self.membership_builder.quorum(rule);
        self
    }

    /// Sets the hook that runs after a network partition; see [`ClusterMembershipBuilder::reconcile`].
    pub fn reconcile<F, Fut>(mut self, with: F) -> Self
    where
        F: Fn(Vec<NodeId>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        self.membership_builder = self.membership_builder.reconcile(with);
        self
    }

    /// Sets the load balancing of the node's registry. The default is round robin.
    pub fn balancing(mut self, balancing: impl Into<Balancer>) -> Self {
        self.balancing = balancing.into();
        self
    }

    /// Sets the transport of the node's calls, given its host. Not part of the API.
    #[doc(hidden)]
    pub fn call_transport<T: rpcnet::transport::Transport>(
        mut self,
        wrap: impl FnOnce(rpcnet::transport::memory::MemoryHost) -> T,
    ) -> Self {
        self.membership_builder = self.membership_builder.transport(wrap(self.cluster.network.host(self.ip)));
        self
    }

    /// Starts the node. It joins the cluster in the background; use [`TestCluster::converged`] to wait for that.
    ///
    /// # Panics
    ///
    /// Panics if a node with this label is already running, or if its server cannot be started.
    pub async fn start(self) -> TestNode {
        let Self { cluster, label, ip, server, balancing, membership_builder } = self;
        cluster.assert_is_stopped(&label);
        let host = cluster.network.host(ip);
        let leases = cluster.leases(&label);
        let mut builder = membership_builder
            .memory_host(host.clone())
            .start_time(cluster.next_start_time())
            .bind_addr(SocketAddr::new(ip, GOSSIP_PORT))
            .seeds(cluster.seed_addrs())
            .label(&label);
        let (mut server_task, mut shutdown_signal, mut server_handle) = (None, None, None);
        if let Some(server) = server {
            let server = server.transport(host).bind(SocketAddr::new(ip, RPC_PORT)).await;
            let server =
                server.unwrap_or_else(|error| panic!("cannot start the server of node {label}: {error}"));
            builder = builder.advertise(server.local_addr());
            let (signal, shutdown) = oneshot::channel();
            (shutdown_signal, server_handle) = (Some(signal), Some(server.handle()));
            server_task = Some(tokio::spawn(server.serve_with_shutdown(async move {
                let _ = shutdown.await;
            })));
        }
        let membership = builder.join().await;
        let membership = membership.unwrap_or_else(|error| panic!("cannot start node {label}: {error}"));
        let event_recorder = EventRecorder::start(&membership);
        let registry = WorkerRegistry::new(&membership, balancing);
        let running =
            RunningNode { membership: membership.clone(), server_task, shutdown_signal, server_handle };
        cluster.nodes.lock().running.insert(label.clone(), running);
        TestNode { cluster, label, ip, membership, registry, event_recorder, leases }
    }
}

impl TestNode {
    /// Returns the node's label.
    pub fn label(&self) -> &str {
        &self.label
    }

    /// Returns the IP address of the node's host.
    pub fn ip(&self) -> IpAddr {
        self.ip
    }

    /// Returns the node's membership.
    pub fn membership(&self) -> &ClusterMembership {
        &self.membership
    }

    /// Returns the node's worker registry.
    pub fn registry(&self) -> WorkerRegistry {
        self.registry.clone()
    }

    /// Returns the leases of the cluster, as this node reaches them.
    ///
    /// The store has a host of its own, which both sides of a partition reach. A killed or paused node cannot renew its leases. Its
    /// jobs are tasks of your test, so they run until they lose their lease.
    pub fn leases(&self) -> Leases {
        self.leases.clone()
    }

    /// Disconnects the node from the store of its [leases](Self::leases) until [`TestCluster::heal`] is called.
    pub fn disconnect_from_lease_store(&self) {
        self.cluster.network.disconnect(self.ip, LEASE_STORE_IP);
    }

    /// Returns all cluster events that the node has received since its start.
    pub fn recorded_events(&self) -> Vec<RecordedEvent> {
        self.event_recorder.events()
    }

    /// Waits until the node sees exactly the nodes with these labels, including itself. The order of the labels does not
    /// matter.
    ///
    /// # Panics
    ///
    /// Panics if this takes more than two minutes of virtual time. The message contains the nodes that it sees.
    pub async fn wait_until_sees(&self, labels: &[&str]) {
        let mut expected = labels.to_vec();
        expected.sort_unstable();
        let mut events = self.membership.subscribe();
        let reached = async {
            while visible_labels(&self.membership) != expected {
                if events.recv().await.is_none() {
                    // The node has ended, so its view does not change any more.
                    std::future::pending::<()>().await;
                }
            }
        };
        if tokio::time::timeout(CONVERGENCE_TIMEOUT, reached).await.is_err() {
            let visible = visible_labels(&self.membership);
            panic!(
                "after {CONVERGENCE_TIMEOUT:?}, node {} sees {visible:?} instead of {expected:?}",
                self.label
            );
        }
    }

    /// Reports the node as not ready; see [`ClusterMembership::set_not_ready`]. The other nodes follow within about a second.
    pub fn set_not_ready(&self, reason: impl std::fmt::Display) {
        self.membership.set_not_ready(reason);
    }

    /// Reports the node as ready again.
    pub fn set_ready(&self) {
        self.membership.set_ready();
    }

    /// Suspends the node's network, which looks like SIGSTOP to the other nodes. It sends and receives nothing until
    /// [`resume`](Self::resume) is called.
    ///
    /// Unlike a suspended process, the node keeps running and detects that no other node responds.
    pub fn pause(&self) {
        self.cluster.network.pause(self.ip);
    }

    /// Resumes a paused node. Packets that were sent to it in the meantime arrive now.
    pub fn resume(&self) {
        self.cluster.network.resume(self.ip);
    }

    /// Sets an additional latency for all packets from and to the node.
    pub fn set_extra_latency(&self, latency: Duration) {
        self.cluster.network.set_extra_latency(self.ip, latency);
    }

    /// Kills the node as SIGKILL does. Its connections are reset, its ports refuse connections, running handlers are
    /// dropped, and the other nodes are not notified.
    pub fn kill(&self) {
        self.cluster.network.kill(self.ip);
        self.cluster.nodes.lock().running.remove(&self.label);
    }

    /// Shuts the node down gracefully: it leaves the cluster, finishes its running calls, and ends.
    pub async fn shutdown(&self) {
        let Some(mut running) = self.cluster.nodes.lock().running.remove(&self.label) else { return };
        running.membership.leave().await;
        if let Some(signal) = running.shutdown_signal.take() {
            let _ = signal.send(());
        }
        if let Some(task) = running.server_task.take() {
            let _ = task.await;
        }
    }

    /// Shuts the node down without failing calls, as in a rolling restart; see [`ClusterMembership::drain`].
    ///
    /// A node without a server only leaves the cluster. Does nothing if the node is not running.
    pub async fn drain(&self, grace: Duration) -> DrainReport {
        // The entry is removed only after the drain, because dropping it aborts the server.
        let server_handle =
            self.cluster.nodes.lock().running.get(&self.label).map(|running| running.server_handle.clone());
        let report = match server_handle {
            None => return DrainReport::default(),
            Some(Some(server)) => self.membership.drain(&server, grace).await,
            Some(None) => {
                self.membership.leave().await;
                DrainReport::default()
            }
        };
        self.cluster.nodes.lock().running.remove(&self.label);
        report
    }
}

//! A test cluster in one process, with an in-memory network and tokio's clock (feature `testkit`).
//!
//! With a paused clock, a test that waits until a failure is detected takes milliseconds. The nodes run the same code as in
//! production; only the network is simulated. The module `testkit` of `rpcnet-app` starts, pauses and kills apps in such a cluster.
//!
//! | event | method |
//! |---|---|
//! | a network partition starts, or a link fails | those of [`TestCluster::network`] |
//! | the shared store of keyed calls fails, or is slow | [`TestStore::stop`], [`TestStore::set_latency`] |
//! | all links work again | [`TestCluster::heal`] |
//! | datagrams are lost | [`TestCluster::set_loss`] |
//!
//! Wait for a view with [`TestCluster::converged`] instead of a fixed time. [`for_each_seed`] runs a test with many seeds, and prints
//! the command that repeats a failed run.

// A `node` has an `event_recorder`, and an `app_host` is the place of an `App`. All of them share the `store` and the `lease_store`.

mod app_host;
mod event_recorder;
mod lease_store;
mod node;
mod seeded_runs;
mod store;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use rpcnet::{transport::memory::MemoryNetwork, workspace::SeededRequestIds};
use tokio::time::Instant;
use uuid::Uuid;

#[doc(hidden)]
pub use self::{
    app_host::AppHost,
    event_recorder::RecordedEvent,
    node::{TestNode, TestNodeBuilder},
};
use self::{
    app_host::AppNode,
    lease_store::{LEASE_STORE_IP, LeaseTable, TestLeaseStore},
    node::RunningNode,
};
pub use self::{seeded_runs::for_each_seed, store::TestStore};
use crate::{ClusterMembership, base::NodeId, lease::Leases};

const GOSSIP_PORT: u16 = 7946;
const RPC_PORT: u16 = 7000;

/// The wall-clock time at which each test cluster is created, as the time since 1970.
const CREATION_UNIX_TIME: Duration = Duration::from_secs(1_700_000_000);

/// The number of nodes that are used as seeds.
const SEED_NODES_MAX: usize = 2;

/// The maximum time that a test waits for an expected view, in virtual time.
#[doc(hidden)]
pub const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(120);

/// A test cluster: an in-memory network and its nodes.
///
/// The handle is cheap to clone, and all clones refer to the same cluster.
#[derive(Debug, Clone)]
pub struct TestCluster {
    network: MemoryNetwork,
    created_at: Instant,
    nodes: Arc<Mutex<ClusterNodes>>,
    leases: Arc<Mutex<LeaseTable>>,
    store: TestStore,
    request_ids: SeededRequestIds,
}

#[derive(Debug)]
struct ClusterNodes {
    /// Generates the node ids. They decide which nodes monitor each other, and which side wins a tie.
    rng: fastrand::Rng,
    /// The number of nodes that have started.
    start_count: u32,
    /// The host of each node, by the node's label.
    hosts: BTreeMap<String, IpAddr>,
    /// The running nodes, by label.
    running: BTreeMap<String, RunningNode>,
    /// The running apps, by label.
    apps: BTreeMap<String, AppNode>,
}

impl TestCluster {
    /// Creates an empty cluster. The seed determines the node ids, and which datagrams are lost.
    ///
    /// It also seeds the `fastrand` generator of this thread, from which gossip, jitter and load balancing take their random numbers.
    pub fn new(seed: u64) -> Self {
        fastrand::seed(seed);
        let rng = fastrand::Rng::with_seed(seed);
        let nodes = ClusterNodes {
            rng,
            start_count: 0,
            hosts: BTreeMap::new(),
            running: BTreeMap::new(),
            apps: BTreeMap::new(),
        };
        Self {
            network: MemoryNetwork::new(seed),
            created_at: Instant::now(),
            nodes: Arc::new(Mutex::new(nodes)),
            leases: Arc::default(),
            store: TestStore::new("the store of a test cluster"),
            request_ids: SeededRequestIds::new(seed),
        }
    }

    /// Returns the network of the cluster, for example to set its latency.
    pub fn network(&self) -> &MemoryNetwork {
        &self.network
    }

    /// Returns the settings for a node without an `App`, for the tests of RpcNet.
    ///
    /// Each label has its own host. To restart a node on the same host, use its label again.
    #[doc(hidden)]
    pub fn node(&self, label: &str) -> TestNodeBuilder {
        let (ip, id) = self.new_process(label);
        TestNodeBuilder::new(self.clone(), label, ip, id)
    }

    /// Returns a new request id that follows from the seed. The id selects the worker of a keyed call, so a random one changes the run.
    pub fn request_id(&self) -> Uuid {
        self.request_ids.generate()
    }

    /// Returns the leases of the cluster for the process with this label, to pass to the wiring of an app.
    ///
    /// A process that is paused or cut off cannot renew its leases. The value stops working when the process ends, so call this again
    /// for a restart.
    pub fn leases(&self, label: &str) -> Leases {
        let store = TestLeaseStore {
            table: Arc::clone(&self.leases),
            node_host: self.network.host(self.host_of(label)),
            store_host: self.network.host(LEASE_STORE_IP),
        };
        Leases::new(store).holder(label)
    }

    /// Returns the shared store of the cluster. A worker keeps the records of its keyed calls there if its builder gets it with `store`.
    pub fn store(&self) -> TestStore {
        self.store.clone()
    }

    /// Waits until each running node sees exactly the running nodes, and the current tags and readiness of each app.
    ///
    /// # Panics
    ///
    /// Panics if this takes more than two minutes of virtual time. The message contains the view of each node.
    pub async fn converged(&self) {
        let converged = async {
            while !self.has_converged() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        if tokio::time::timeout(CONVERGENCE_TIMEOUT, converged).await.is_err() {
            panic!(
                "the cluster has not converged after {CONVERGENCE_TIMEOUT:?}; the nodes see: {:#?}",
                self.views()
            );
        }
    }

    /// Disconnects all nodes of one side from all nodes of the other side. Datagrams between them are lost, and streams
    /// stall.
    #[doc(hidden)]
    pub fn partition(&self, one: &[&TestNode], other: &[&TestNode]) {
        let ips = |side: &[&TestNode]| side.iter().map(|node| node.ip()).collect::<Vec<_>>();
        self.network.partition(&ips(one), &ips(other));
    }

    /// Disconnects two nodes from each other.
    #[doc(hidden)]
    pub fn disconnect(&self, one: &TestNode, other: &TestNode) {
        self.network.disconnect(one.ip(), other.ip());
    }

    /// Blocks the packets from one node to another. Packets in the other direction still arrive.
    #[doc(hidden)]
    pub fn disconnect_one_way(&self, from: &TestNode, to: &TestNode) {
        self.network.disconnect_one_way(from.ip(), to.ip());
    }

    /// Sets the share of datagrams that are lost, from 0 to 1.
    pub fn set_loss(&self, share: f64) {
        self.network.set_loss(share);
    }

    /// Reconnects all nodes. Lost datagrams stay lost, and streams continue where they stalled.
    pub fn heal(&self) {
        self.network.heal();
    }

    /// Returns the host of a label, and a new node id.
    fn new_process(&self, label: &str) -> (IpAddr, NodeId) {
        let ip = self.host_of(label);
        (ip, NodeId::new(Uuid::from_u128(self.nodes.lock().rng.u128(..))))
    }

    /// Returns the host of a label. A new label gets the next address.
    fn host_of(&self, label: &str) -> IpAddr {
        let mut nodes = self.nodes.lock();
        let host_count = nodes.hosts.len();
        let [high, low] = u16::try_from(host_count + 1).expect("at most 65 534 hosts").to_be_bytes();
        let new_ip = IpAddr::V4(Ipv4Addr::new(10, 0, high, low));
        *nodes.hosts.entry(label.to_owned()).or_insert(new_ip)
    }

    fn assert_is_stopped(&self, label: &str) {
        let nodes = self.nodes.lock();
        assert!(
            !nodes.running.contains_key(label) && !nodes.apps.contains_key(label),
            "the node {label} is already running"
        );
    }

    /// Returns the wall-clock time for the start of a node: the same in each run, and later than for the previous node.
    fn next_start_time(&self) -> SystemTime {
        let mut nodes = self.nodes.lock();
        nodes.start_count += 1;
        let starts = Duration::from_millis(nodes.start_count.into());
        SystemTime::UNIX_EPOCH + CREATION_UNIX_TIME + self.created_at.elapsed() + starts
    }

    /// Returns the gossip addresses of the first hosts, whether their nodes are running or not.
    fn seed_addrs(&self) -> Vec<SocketAddr> {
        let nodes = self.nodes.lock();
        let mut hosts: Vec<_> = nodes.hosts.values().copied().collect();
        hosts.sort_unstable();
        hosts.into_iter().take(SEED_NODES_MAX).map(|ip| SocketAddr::new(ip, GOSSIP_PORT)).collect()
    }

    fn has_converged(&self) -> bool {
        let views = self.views();
        let members = self.members();

        let is_known = |app: &ClusterMembership| {
            let tags =
                |member: &ClusterMembership| member.visible_node(app.local_node_id()).map(|node| node.tags);
            members.values().all(|member| tags(member) == tags(app))
        };
        views.values().all(|view| view.iter().eq(views.keys())) && self.app_members().values().all(is_known)
    }

    /// Returns the labels of the nodes that each running node sees.
    fn views(&self) -> BTreeMap<String, Vec<String>> {
        self.members().into_iter().map(|(label, membership)| (label, visible_labels(&membership))).collect()
    }

    fn members(&self) -> BTreeMap<String, ClusterMembership> {
        let mut members = self.app_members();
        members.extend(
            self.nodes.lock().running.iter().map(|(label, node)| (label.clone(), node.membership.clone())),
        );
        members
    }

    /// Returns the nodes of the apps that have gossip, by the labels that they announce.
    fn app_members(&self) -> BTreeMap<String, ClusterMembership> {
        let nodes = self.nodes.lock();
        let members =
            nodes.apps.values().flatten().filter_map(|node| node.get()).filter(|node| node.has_gossip());
        members
            .filter_map(|node| {
                Some((node.visible_node(node.local_node_id())?.label.to_string(), node.clone()))
            })
            .collect()
    }
}

/// Returns the labels of the nodes that a node sees, sorted.
fn visible_labels(membership: &ClusterMembership) -> Vec<String> {
    let mut labels: Vec<_> = membership.visible_nodes().iter().map(|node| node.label.to_string()).collect();
    labels.sort_unstable();
    labels
}

//! Network partitions: their events, the quorum, the leader and the merge.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use rpcnet::{CallError, Channel, Executed, Server, Status, prelude::*};
use rpcnet_cluster::{
    ClusterEvent, ClusterMembership, MembershipEvents, NodeId, QuorumRule,
    testkit::{TestCluster, TestNode},
};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

/// Longer than the detection or the repair of a partition takes.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(60);

/// Nodes `a` to `e`. The partition separates `a` and `b` from the others.
struct SplitCluster {
    cluster: TestCluster,
    nodes: Vec<TestNode>,
}

impl SplitCluster {
    async fn new(rule: QuorumRule) -> Self {
        let cluster = TestCluster::new(7);
        let mut nodes = Vec::new();
        for label in ["a", "b", "c", "d", "e"] {
            nodes.push(cluster.node(label).tag("role", "writer").quorum(rule.clone()).start().await);
        }
        cluster.converged().await;
        for node in &nodes {
            node.membership().quorum().wait_for(|quorum| quorum.held && quorum.total == 5).await.unwrap();
        }
        Self { cluster, nodes }
    }

    fn minority_node(&self) -> &ClusterMembership {
        self.nodes[0].membership()
    }

    fn majority_node(&self) -> &ClusterMembership {
        self.nodes[4].membership()
    }

    fn split(&self) {
        let (small, large) = self.nodes.split_at(2);
        self.cluster.partition(&small.iter().collect::<Vec<_>>(), &large.iter().collect::<Vec<_>>());
    }

    fn ids(&self, nodes: std::ops::Range<usize>) -> Vec<NodeId> {
        let mut ids: Vec<_> =
            self.nodes[nodes].iter().map(|node| node.membership().local_node_id()).collect();
        ids.sort();
        ids
    }
}

fn fixed_size(size: usize) -> QuorumRule {
    QuorumRule::FixedSize(size.try_into().unwrap())
}

async fn next_event(events: &mut MembershipEvents, wanted: impl Fn(&ClusterEvent) -> bool) -> ClusterEvent {
    let found = async {
        loop {
            let event = events.recv().await.expect("the node is running");
            if wanted(&event) {
                return event;
            }
        }
    };
    timeout(PARTITION_TIMEOUT, found).await.expect("the event arrives in time")
}

fn is_split(event: &ClusterEvent) -> bool {
    matches!(event, ClusterEvent::PartitionDetected { .. })
}

fn is_healed(event: &ClusterEvent) -> bool {
    matches!(event, ClusterEvent::PartitionHealed { .. })
}

/// Both sides of a partition detect it and keep running. Their views merge when it heals.
#[tokio::test(start_paused = true)]
async fn both_sides_report_a_partition_and_its_end() {
    let split_cluster = SplitCluster::new(QuorumRule::Majority).await;
    let (mut small, mut large) =
        (split_cluster.minority_node().subscribe(), split_cluster.majority_node().subscribe());
    split_cluster.split();
    for events in [&mut small, &mut large] {
        let ClusterEvent::PartitionDetected { minority, majority } = next_event(events, is_split).await
        else {
            unreachable!("`is_split` matches only this event")
        };
        assert_eq!((minority, majority), (split_cluster.ids(0..2), split_cluster.ids(2..5)));
    }
    assert_eq!(split_cluster.minority_node().visible_nodes().len(), 2);
    assert_eq!(split_cluster.majority_node().visible_nodes().len(), 3);
    split_cluster.cluster.heal();
    let ClusterEvent::PartitionHealed { rejoined, missing, .. } = next_event(&mut small, is_healed).await
    else {
        unreachable!("`is_healed` matches only this event")
    };
    assert_eq!((rejoined, missing), (split_cluster.ids(2..5), vec![]));
    next_event(&mut large, is_healed).await;
    assert_eq!(split_cluster.minority_node().visible_nodes().len(), 5);
}

#[rpc_trait]
trait Ledger {
    #[rpc(read)]
    async fn balance(&self) -> rpcnet::Result<u64>;

    async fn deposit(&self, cents: u64) -> rpcnet::Result<u64>;
}

struct Account(Mutex<u64>);

impl Ledger for Account {
    async fn balance(&self) -> rpcnet::Result<u64> {
        Ok(*self.0.lock().unwrap())
    }

    async fn deposit(&self, cents: u64) -> rpcnet::Result<u64> {
        let mut balance = self.0.lock().unwrap();
        *balance += cents;
        Ok(*balance)
    }
}

/// Without quorum, the server rejects writes. It accepts them again when the partition heals.
#[tokio::test(start_paused = true)]
async fn a_minority_rejects_writes_and_serves_reads() {
    let split_cluster = SplitCluster::new(fixed_size(5)).await;
    let ip = split_cluster.nodes[0].ip();
    let host = split_cluster.cluster.network().host(ip);
    let server = Server::builder()
        .layer(split_cluster.minority_node().quorum_gate())
        .service(LedgerServer::new(Account(Mutex::default())))
        .transport(host.clone())
        .bind(SocketAddr::new(ip, 9000))
        .await
        .unwrap();
    let ledger = LedgerClient::new(Channel::builder(server.local_addr()).transport(host).connect_lazy());
    tokio::spawn(server.serve());
    assert_eq!(ledger.deposit(5).await.unwrap(), 5);

    let mut events = split_cluster.minority_node().subscribe();
    split_cluster.split();
    split_cluster.minority_node().quorum().wait_for(|quorum| !quorum.held).await.unwrap();
    let status: Status = match ledger.deposit(5).await {
        Err(CallError::Status(status)) => status,
        other => panic!("the minority must reject writes: {other:?}"),
    };
    assert_eq!((status.reason(), status.executed()), (rpcnet_cluster::reason::QUORUM_LOST, Executed::No));
    assert_eq!(status.code(), rpcnet::Code::FailedPrecondition);
    assert!(status.message().contains("of 5 nodes are reachable and 3 are needed"), "{status}");
    assert_eq!(ledger.balance().await.unwrap(), 5);
    next_event(&mut events, is_split).await;
    assert!(split_cluster.minority_node().require_quorum().is_err());
    assert!(split_cluster.majority_node().require_quorum().is_ok());

    split_cluster.cluster.heal();
    next_event(&mut events, is_healed).await;
    assert_eq!(ledger.deposit(5).await.unwrap(), 10);
}

/// A leader that loses the majority steps down, and the majority elects another one.
#[tokio::test(start_paused = true)]
async fn a_leader_without_a_majority_steps_down() {
    let split_cluster = SplitCluster::new(QuorumRule::Majority).await;
    let first =
        split_cluster.minority_node().leader("role=writer").await.expect("the cluster has a leader").id;
    for node in &split_cluster.nodes {
        assert_eq!(node.membership().leader("role=writer").await.map(|node| node.id), Some(first));
    }
    assert!(split_cluster.minority_node().leader("role=reader").await.is_none());
    assert!(
        split_cluster.majority_node().can_reach(first).await
            && split_cluster.minority_node().can_reach_majority() == Some(true)
    );

    let (mut small, mut large) =
        (split_cluster.minority_node().subscribe(), split_cluster.majority_node().subscribe());
    split_cluster.split();
    next_event(&mut large, is_split).await;
    next_event(&mut small, is_split).await;
    assert!(split_cluster.minority_node().leader("role=writer").await.is_none());
    assert_eq!(split_cluster.minority_node().can_reach_majority(), Some(false));
    let second =
        split_cluster.majority_node().leader("role=writer").await.expect("the majority has a leader").id;
    let (minority, majority) = (split_cluster.ids(0..2), split_cluster.ids(2..5));
    assert!(majority.contains(&second));
    for other in minority {
        assert!(!split_cluster.majority_node().can_reach(other).await);
    }
    assert_eq!(split_cluster.majority_node().can_reach_majority(), Some(true));
}

/// When a partition heals, the views merge, then the application reconciles, then the quorum returns.
#[tokio::test(start_paused = true)]
async fn healing_merges_the_views_and_then_reconciles() {
    let cluster = TestCluster::new(11);
    let order: Arc<Mutex<Vec<String>>> = Arc::default();
    let mut nodes = Vec::new();
    for label in ["a", "b", "c"] {
        let order = Arc::clone(&order);
        let node = cluster.node(label).quorum(fixed_size(3)).reconcile(move |rejoined| {
            let order = Arc::clone(&order);
            async move {
                // An application would fetch the data of the other nodes here.
                sleep(Duration::from_secs(2)).await;
                if label == "a" {
                    order.lock().unwrap().push(format!("reconciled with {}", rejoined.len()));
                }
            }
        });
        nodes.push(node.start().await);
    }
    cluster.converged().await;
    let minority = nodes[0].membership();
    minority.quorum().wait_for(|quorum| quorum.held && quorum.total == 3).await.unwrap();
    let mut events = minority.subscribe();
    cluster.partition(&[&nodes[0]], &[&nodes[1], &nodes[2]]);
    next_event(&mut events, is_split).await;
    cluster.heal();
    minority.resync().await;

    next_event(&mut events, |event| matches!(event, ClusterEvent::ViewsMerged { .. })).await;
    order.lock().unwrap().push("merged".to_owned());
    assert_eq!(minority.visible_nodes().len(), 3);
    assert!(minority.require_quorum().is_err());
    next_event(&mut events, is_healed).await;
    assert!(minority.require_quorum().is_ok());
    assert_eq!(*order.lock().unwrap(), ["merged", "reconciled with 2"]);
}

/// The first reconciliation has not seen the writes that the majority made during the second partition.
#[tokio::test(start_paused = true)]
async fn the_end_of_an_earlier_reconciliation_does_not_heal_a_later_partition() {
    let cluster = TestCluster::new(11);
    let may_finish = Arc::new(Notify::new());
    let signal = Arc::clone(&may_finish);
    let node = |label| cluster.node(label).quorum(fixed_size(3));
    let a = node("a").reconcile(move |_| Arc::clone(&signal).notified_owned()).start().await;
    let (b, c) = (node("b").start().await, node("c").start().await);
    a.membership().quorum().wait_for(|quorum| quorum.held && quorum.total == 3).await.unwrap();
    let mut events = a.membership().subscribe();
    for _ in 0..2 {
        cluster.partition(&[&a], &[&b, &c]);
        sleep(Duration::from_secs(15)).await;
        cluster.heal();
        next_event(&mut events, |event| matches!(event, ClusterEvent::ViewsMerged { .. })).await;
    }
    may_finish.notify_one();
    sleep(Duration::from_secs(10)).await;
    assert!(a.membership().require_quorum().is_err());
    may_finish.notify_one();
    next_event(&mut events, is_healed).await;
    assert!(a.membership().require_quorum().is_ok());
}

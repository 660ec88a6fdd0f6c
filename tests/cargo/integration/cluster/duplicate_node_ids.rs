//! Two processes with the same node id: one was restarted on another host while the first still runs.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use rpcnet_cluster::{ClusterEvent, ClusterMembership, MembershipEvents, NodeId, testkit::TestCluster};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

/// Longer than the detection or the repair of a partition takes.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(60);

/// Nodes on an in-memory network, with ids that the test chooses.
struct DuplicateIdCluster(TestCluster);

fn host_ip(last: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, last])
}

fn node_id(node: u8) -> NodeId {
    NodeId::new(Uuid::from_u128(node.into()))
}

impl DuplicateIdCluster {
    /// Starts a process with the id of `node` on the host `on`.
    async fn start_node(&self, node: u8, on: u8) -> ClusterMembership {
        let seeds = (1..=5).map(|seed| SocketAddr::new(host_ip(seed), 7946));
        let builder = ClusterMembership::builder()
            .node_id(node_id(node))
            .memory_host(self.0.network().host(host_ip(on)));
        builder.bind_addr(SocketAddr::new(host_ip(on), 7946)).seeds(seeds).join().await.unwrap()
    }

    /// Starts nodes 1 to 5 on the hosts with the same numbers, and waits until they agree.
    async fn start_five_nodes() -> (Self, Vec<ClusterMembership>) {
        let cluster = Self(TestCluster::new(26));
        let mut nodes = Vec::new();
        for node in 1..=5 {
            nodes.push(cluster.start_node(node, node).await);
        }
        wait_for_quorum(nodes.iter()).await;
        (cluster, nodes)
    }

    fn split(&self, one: &[u8], other: &[u8]) {
        let hosts = |side: &[u8]| side.iter().map(|&last| host_ip(last)).collect::<Vec<_>>();
        self.0.network().partition(&hosts(one), &hosts(other));
    }
}

async fn wait_for_quorum(nodes: impl Iterator<Item = &ClusterMembership>) {
    for node in nodes {
        let mut quorum = node.quorum();
        let held = quorum.wait_for(|quorum| quorum.held && quorum.visible == 5 && quorum.total == 5);
        timeout(PARTITION_TIMEOUT, held).await.expect("the nodes reach quorum in time").unwrap();
    }
}

async fn take_failed_nodes(events: &mut MembershipEvents) -> Vec<NodeId> {
    let mut failed = Vec::new();
    while let Ok(Some(event)) = timeout(Duration::ZERO, events.recv()).await {
        if let ClusterEvent::NodeFailed(node) = event {
            failed.push(node.id);
        }
    }
    failed
}

fn holds_quorum(node: &ClusterMembership) -> bool {
    node.quorum().borrow().held
}

#[tokio::test(start_paused = true)]
async fn one_of_two_processes_with_the_same_id_stops_after_a_partition_and_others_are_not_affected() {
    let (cluster, nodes) = DuplicateIdCluster::start_five_nodes().await;
    cluster.split(&[3, 5], &[1, 2, 4, 13]);
    nodes[0].quorum().wait_for(|quorum| quorum.visible == 3).await.unwrap();
    sleep(PARTITION_TIMEOUT).await;
    // A supervisor restarts the unreachable node on another host.
    let restarted = cluster.start_node(3, 13).await;
    sleep(PARTITION_TIMEOUT).await;
    let (small, large) = ([&nodes[2], &nodes[4]], [&nodes[0], &nodes[1], &nodes[3], &restarted]);
    assert!(small.iter().all(|node| !holds_quorum(node)) && large.iter().all(|node| holds_quorum(node)));

    let mut events: Vec<_> = [0, 1, 3].map(|node| nodes[node].subscribe()).into_iter().collect();
    let mut replaced = nodes[2].subscribe();
    cluster.0.heal();
    // The first process stops, because the majority has accepted the second one.
    let stopped = async { while replaced.recv().await.is_some() {} };
    timeout(PARTITION_TIMEOUT, stopped).await.expect("the replaced process stops");
    assert!(!holds_quorum(&nodes[2]));
    sleep(PARTITION_TIMEOUT).await;
    for node in [0, 1, 3, 4].map(|node| &nodes[node]) {
        let quorum = *node.quorum().borrow();
        assert_eq!(
            (quorum.held, quorum.total),
            (true, 5),
            "two processes with one id count as one member: {quorum:?}"
        );
    }
    wait_for_quorum([&nodes[0], &nodes[1], &nodes[3], &nodes[4], &restarted].into_iter()).await;
    for events in &mut events {
        let failed = take_failed_nodes(events).await;
        assert!(failed.len() <= 2 && failed.iter().all(|&failed| failed == node_id(3)), "{failed:?}");
    }
    let seen = nodes[0].visible_nodes();
    let third = seen.iter().find(|node| node.id == node_id(3)).expect("node 3 is visible");
    assert_eq!(third.addr.ip(), host_ip(13));
}

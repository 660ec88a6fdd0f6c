//! Quorum after merges, restarts and failed links.

use std::{net::IpAddr, time::Duration};

use rpcnet_cluster::{
    ClusterEvent, QuorumRule,
    testkit::{TestCluster, TestNode},
};
use tokio::time::{sleep, timeout};

/// Longer than the detection or the repair of a partition takes.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(60);

async fn start_nodes(cluster: &TestCluster, labels: &[&str]) -> Vec<TestNode> {
    let mut nodes = Vec::new();
    for label in labels {
        nodes.push(cluster.node(label).start().await);
    }
    nodes
}

/// Waits until each node has quorum and sees all `total` members.
async fn wait_for_quorum(nodes: &[&TestNode], total: usize) {
    for node in nodes {
        let mut quorum = node.membership().quorum();
        let held = quorum.wait_for(|quorum| quorum.held && quorum.visible == total && quorum.total == total);
        timeout(PARTITION_TIMEOUT, held).await.expect("the nodes reach quorum in time").unwrap();
    }
}

fn holds_quorum(node: &TestNode) -> bool {
    node.membership().quorum().borrow().held
}

fn split_at<'a>(
    cluster: &TestCluster,
    nodes: &'a [TestNode],
    at: usize,
) -> (Vec<&'a TestNode>, Vec<&'a TestNode>) {
    let (one, other) = nodes.split_at(at);
    let sides = (one.iter().collect::<Vec<_>>(), other.iter().collect::<Vec<_>>());
    cluster.partition(&sides.0, &sides.1);
    sides
}

#[tokio::test(start_paused = true)]
async fn separately_started_clusters_merge_and_share_one_quorum() {
    let cluster = TestCluster::new(21);
    let host = |last: u8| IpAddr::from([10, 0, 0, last]);
    // The first node is the seed of all others. Nodes that cannot reach it use the second one.
    cluster.network().partition(&[host(1)], &[host(2), host(3), host(4)]);
    let nodes = start_nodes(&cluster, &["a", "b", "c", "d"]).await;
    // Neither cluster has seen the other one, so both have quorum.
    wait_for_quorum(&[&nodes[0]], 1).await;
    wait_for_quorum(&nodes[1..].iter().collect::<Vec<_>>(), 3).await;

    cluster.heal();
    cluster.converged().await;
    wait_for_quorum(&nodes.iter().collect::<Vec<_>>(), 4).await;
    split_at(&cluster, &nodes, 2);
    sleep(PARTITION_TIMEOUT).await;
    let quorum_count = nodes.iter().filter(|node| holds_quorum(node)).count();
    assert_eq!(quorum_count, 2, "after the merge, only one half keeps quorum");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_restarts_in_the_minority_has_no_quorum() {
    let cluster = TestCluster::new(22);
    let nodes = start_nodes(&cluster, &["a", "b", "c", "d", "e"]).await;
    cluster.converged().await;
    wait_for_quorum(&nodes.iter().collect::<Vec<_>>(), 5).await;
    let (small, large) = split_at(&cluster, &nodes, 2);
    nodes[1].membership().quorum().wait_for(|quorum| !quorum.held).await.unwrap();
    small[0].kill();
    let restarted = cluster.node("a").start().await;
    for _ in 0..PARTITION_TIMEOUT.as_secs() {
        sleep(Duration::from_secs(1)).await;
        assert!(!holds_quorum(&restarted) && !holds_quorum(small[1]));
        assert!(large.iter().all(|node| holds_quorum(node)));
    }

    cluster.heal();
    cluster.converged().await;
    wait_for_quorum(&[&restarted, small[1], large[0], large[1], large[2]], 5).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_restarts_alone_has_no_quorum() {
    let cluster = TestCluster::new(23);
    let nodes = start_nodes(&cluster, &["a", "b", "c"]).await;
    cluster.converged().await;
    wait_for_quorum(&nodes.iter().collect::<Vec<_>>(), 3).await;
    split_at(&cluster, &nodes, 1);
    nodes[0].kill();
    let restarted = cluster.node("a").start().await;
    sleep(PARTITION_TIMEOUT).await;
    assert!(!holds_quorum(&restarted), "the node has seeds but has reached none of them");
    assert!(holds_quorum(&nodes[1]) && holds_quorum(&nodes[2]));
}

#[tokio::test(start_paused = true)]
async fn a_tagged_quorum_needs_a_majority_of_the_tagged_nodes() {
    let cluster = TestCluster::new(24);
    let rule = || QuorumRule::Tagged { key: "role".into(), value: "data".into() };
    let mut nodes = Vec::new();
    for (label, role) in [("a", "data"), ("b", "data"), ("c", "data"), ("d", "front"), ("e", "front")] {
        nodes.push(cluster.node(label).tag("role", role).quorum(rule()).start().await);
    }
    cluster.converged().await;
    wait_for_quorum(&nodes.iter().collect::<Vec<_>>(), 3).await;

    let (two_of_three, one_of_three) = split_at(&cluster, &nodes, 2);
    sleep(PARTITION_TIMEOUT).await;
    assert!(
        two_of_three.iter().all(|node| holds_quorum(node)),
        "two of the three tagged nodes are a majority"
    );
    assert!(one_of_three.iter().all(|node| !holds_quorum(node)));
}

#[tokio::test(start_paused = true)]
async fn a_failed_link_is_not_reported_as_a_partition() {
    let cluster = TestCluster::new(25);
    let nodes = start_nodes(&cluster, &["a", "b", "c", "d", "e"]).await;
    cluster.converged().await;
    wait_for_quorum(&nodes.iter().collect::<Vec<_>>(), 5).await;
    let mut events: Vec<_> = nodes.iter().map(|node| node.membership().subscribe()).collect();
    cluster.disconnect(&nodes[0], &nodes[1]);
    sleep(PARTITION_TIMEOUT).await;

    let id = |node: usize| nodes[node].membership().local_node_id();
    for (from, to, reachable) in [(0, 1, false), (1, 0, false), (0, 2, true), (2, 0, true), (2, 1, true)] {
        assert_eq!(nodes[from].membership().can_reach(id(to)).await, reachable, "from {from} to {to}");
    }
    let members = nodes[0].membership().members().await;
    let down: Vec<_> =
        members.iter().filter(|member| member.link_down).map(|member| member.node.id).collect();
    assert_eq!(down, [id(1)]);
    assert!(nodes.iter().all(holds_quorum));
    for events in &mut events {
        while let Ok(Some(event)) = timeout(Duration::ZERO, events.recv()).await {
            let expected = matches!(event, ClusterEvent::NodeJoined(_) | ClusterEvent::TagsChanged(_));
            assert!(expected, "{event:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_permission_to_write_expires_while_a_node_does_not_run() {
    let cluster = TestCluster::new(26);
    let mut nodes = Vec::new();
    for label in ["a", "b", "c"] {
        nodes.push(cluster.node(label).quorum(QuorumRule::FixedSize(3.try_into().unwrap())).start().await);
    }
    cluster.converged().await;
    wait_for_quorum(&nodes.iter().collect::<Vec<_>>(), 3).await;
    let node = nodes[0].membership();
    assert!(node.require_quorum().is_ok());
    assert_eq!(node.can_reach_majority(), Some(true));

    // The time passes without the tasks of the nodes, as in a suspended process.
    tokio::time::advance(Duration::from_secs(3)).await;
    let status = node.require_quorum().unwrap_err();
    assert!(status.message().starts_with("quorum not confirmed"), "{status}");
    sleep(Duration::from_millis(500)).await;
    assert!(node.require_quorum().is_ok(), "the other nodes have responded");
}

#[tokio::test(start_paused = true)]
async fn whether_a_majority_is_reachable_is_unknown_until_the_membership_is_stable() {
    let cluster = TestCluster::new(27);
    let nodes = start_nodes(&cluster, &["a", "b", "c"]).await;
    cluster.converged().await;
    let node = nodes[0].membership();
    assert_eq!(node.can_reach_majority(), None);
    wait_for_quorum(&[&nodes[0]], 3).await;
    assert_eq!(node.can_reach_majority(), Some(true));
    node.leave().await;
    assert_eq!(node.can_reach_majority(), None);
}

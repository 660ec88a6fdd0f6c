//! Tests of complete nodes, on an in-memory network with a paused clock and on the loopback interface.

mod attacks;
mod gossip_transport;
mod incompatible_seeds;
mod keys;
#[cfg(target_os = "linux")]
mod link_local;
mod readiness;
mod state_file;
mod typed_input;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use rpcnet::transport::memory::MemoryNetwork;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout};

use super::{ClusterMembership, ClusterMembershipBuilder, JoinError, MembershipEvents};
use crate::{
    base::{ClusterEvent, NodeId, NodeState},
    membership::TagError,
};

const PORT: u16 = 7_946;

fn ip(host: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, host])
}

fn seed(host: u8) -> SocketAddr {
    SocketAddr::new(ip(host), PORT)
}

fn node_builder(network: &MemoryNetwork, host: u8) -> ClusterMembershipBuilder {
    let builder = ClusterMembership::builder().memory_host(network.host(ip(host)));
    builder.bind_addr(format!("0.0.0.0:{PORT}")).seeds([seed(1)]).label(format!("n{host}"))
}

/// Starts the nodes 1 to `count` and waits until they see each other.
async fn start_cluster(network: &MemoryNetwork, count: u8) -> Vec<ClusterMembership> {
    let mut nodes = Vec::new();
    for host in 1..=count {
        nodes.push(node_builder(network, host).join().await.unwrap());
    }
    for node in &nodes {
        let mut events = node.subscribe();
        let mut joined = 0;
        while joined < usize::from(count) {
            joined += usize::from(matches!(next_event(&mut events).await, ClusterEvent::NodeJoined(_)));
        }
    }
    nodes
}

/// Returns the next event. Panics if there is none within one minute.
async fn next_event(events: &mut MembershipEvents) -> ClusterEvent {
    timeout(Duration::from_secs(60), events.recv())
        .await
        .expect("an event within 60 s")
        .expect("the node runs")
}

async fn wait_for_event(
    events: &mut MembershipEvents,
    matches: impl Fn(&ClusterEvent) -> bool,
) -> ClusterEvent {
    loop {
        let event = next_event(events).await;
        if matches(&event) {
            return event;
        }
    }
}

fn is_failure_of(id: NodeId) -> impl Fn(&ClusterEvent) -> bool {
    move |event| matches!(event, ClusterEvent::NodeFailed(node) if node.id == id)
}

#[tokio::test(start_paused = true)]
async fn nodes_join_and_see_the_attributes_of_each_other() {
    let network = MemoryNetwork::new(1);
    let first = node_builder(&network, 1).join().await.unwrap();
    let rpc = SocketAddr::from(([0, 0, 0, 0], 7_001));
    let second =
        node_builder(&network, 2).tag("role", "worker").capacity(8).advertise(rpc).join().await.unwrap();
    second.joined().await;
    let mut events = first.subscribe();
    let joined =
        |event: &ClusterEvent| matches!(event, ClusterEvent::NodeJoined(n) if n.id == second.local_node_id());
    let ClusterEvent::NodeJoined(seen) = wait_for_event(&mut events, joined).await else { unreachable!() };
    assert_eq!((seen.addr, &*seen.label, seen.capacity), (seed(2), "n2", Some(8)));
    assert_eq!(
        seen.rpc_addr,
        Some(SocketAddr::new(ip(2), 7_001)),
        "the wildcard address is replaced by the node's address"
    );
    assert_eq!(seen.tag("role"), Some("worker"));
    assert_eq!(first.visible_nodes(), second.visible_nodes());
}

#[tokio::test(start_paused = true)]
async fn detects_a_killed_process_within_two_seconds_and_a_silent_host_within_eight() {
    for is_silent in [false, true] {
        let network = MemoryNetwork::new(2);
        let mut nodes = start_cluster(&network, 4).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        let mut events = nodes[0].subscribe();
        let start = Instant::now();
        let victim = nodes.pop().unwrap();
        if is_silent {
            (1..4).for_each(|host| network.disconnect(ip(host), ip(4)));
        } else {
            network.kill(ip(4));
        }
        wait_for_event(&mut events, is_failure_of(victim.local_node_id())).await;
        let elapsed = start.elapsed();
        println!("silent={is_silent}: {elapsed:?}");
        let (min, max) = if is_silent { (4, 8) } else { (0, 2) };
        assert!(elapsed >= Duration::from_secs(min) && elapsed <= Duration::from_secs(max), "{elapsed:?}");
        assert_eq!(nodes[0].visible_nodes().len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leaving_node_is_reported_as_left_and_a_dropped_one_as_failed() {
    let network = MemoryNetwork::new(3);
    let mut nodes = start_cluster(&network, 4).await;
    let mut events = nodes[0].subscribe();
    let leaver = nodes.pop().unwrap();
    let mut own = leaver.subscribe();
    leaver.leave().await;
    let left = wait_for_event(&mut events, |event| !matches!(event, ClusterEvent::NodeJoined(_))).await;
    assert!(matches!(left, ClusterEvent::NodeLeft(node) if node.id == leaver.local_node_id()));
    while own.recv().await.is_some() {}
    assert_eq!(leaver.set_tag("a", "b").await, Err(TagError::NotRunning));

    let dropped = nodes.pop().unwrap();
    let id = dropped.local_node_id();
    let start = Instant::now();
    drop(dropped);
    wait_for_event(&mut events, is_failure_of(id)).await;
    assert!(start.elapsed() <= Duration::from_secs(2), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_running_node_changes_its_tags_and_rejects_tags_that_are_too_large() {
    let network = MemoryNetwork::new(4);
    let nodes = start_cluster(&network, 2).await;
    let mut events = nodes[0].subscribe();
    nodes[1].set_tag("zone", "a").await.unwrap();
    let changed = |event: &ClusterEvent| matches!(event, ClusterEvent::TagsChanged(_));
    let ClusterEvent::TagsChanged(node) = wait_for_event(&mut events, changed).await else { unreachable!() };
    assert_eq!((node.id, node.tag("zone")), (nodes[1].local_node_id(), Some("a")));
    let error = nodes[1].set_tag("blob", "x".repeat(10_000)).await.unwrap_err();
    assert!(matches!(error, TagError::TooLarge { .. }), "{error}");
    assert!(nodes[1].remove_tag("zone").await);
    assert!(!nodes[1].remove_tag("zone").await);
}

#[tokio::test(start_paused = true)]
async fn a_slow_subscriber_gets_the_number_of_lost_events_and_the_whole_view() {
    let network = MemoryNetwork::new(5);
    let nodes = start_cluster(&network, 2).await;
    let mut slow = nodes[0].subscribe();
    assert!(matches!(next_event(&mut slow).await, ClusterEvent::NodeJoined(_)));
    assert!(matches!(next_event(&mut slow).await, ClusterEvent::NodeJoined(_)));
    for round in 0..1_500 {
        nodes[0].set_tag("round", round.to_string()).await.unwrap();
    }
    assert_eq!(next_event(&mut slow).await, ClusterEvent::Lagged { dropped: 1_500 });
    let mut view = Vec::new();
    for _ in 0..2 {
        let ClusterEvent::NodeJoined(node) = next_event(&mut slow).await else {
            panic!("the view must follow `Lagged`")
        };
        view.push(node);
    }
    assert_eq!(view, nodes[0].visible_nodes());
    assert!(view.iter().any(|node| node.tag("round") == Some("1499")));
}

#[tokio::test(start_paused = true)]
async fn a_node_with_unreachable_seeds_runs_alone_and_joins_when_a_seed_starts() {
    let network = MemoryNetwork::new(6);
    let early = node_builder(&network, 2).join().await.unwrap();
    assert_eq!(early.visible_nodes().len(), 1);
    assert!(timeout(Duration::from_secs(40), early.joined()).await.is_err(), "no seed is running yet");
    let _late = node_builder(&network, 1).join().await.unwrap();
    timeout(Duration::from_secs(20), early.joined()).await.expect("the node retries its seed");
    assert_eq!(early.visible_nodes().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_recovers_from_a_network_partition() {
    let network = MemoryNetwork::new(7);
    let nodes = start_cluster(&network, 4).await;
    network.partition(&[ip(1), ip(2)], &[ip(3), ip(4)]);
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(nodes[0].visible_nodes().len(), 2);
    network.heal();
    tokio::time::sleep(Duration::from_secs(8)).await;
    for node in &nodes {
        assert_eq!(node.visible_nodes().len(), 4);
    }
}

#[tokio::test(start_paused = true)]
async fn the_member_details_contain_the_time_to_suspicion_and_the_round_trip() {
    let network = MemoryNetwork::new(8);
    let nodes = start_cluster(&network, 3).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    (1..3).for_each(|host| network.disconnect(ip(host), ip(3)));
    tokio::time::sleep(Duration::from_millis(2_200)).await;
    let members = nodes[0].members().await;
    assert_eq!(members.len(), 3);
    let silent = members.iter().find(|member| member.node.id == nodes[2].local_node_id()).unwrap();
    assert!(
        silent.monitored && silent.state.is_visible() && silent.time_to_suspicion.is_some(),
        "{silent:?}"
    );
    let alive = members.iter().find(|member| member.node.id == nodes[1].local_node_id()).unwrap();
    assert_eq!(alive.state, NodeState::Alive);
    assert!(alive.mean_round_trip.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_failure_report_speeds_up_the_detection_and_does_not_affect_a_healthy_node() {
    let network = MemoryNetwork::new(9);
    let nodes = start_cluster(&network, 3).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    for _ in 0..50 {
        nodes[0].report_failure(nodes[1].local_node_id());
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(nodes[0].visible_nodes().len(), 3);
    let mut events = nodes[0].subscribe();
    let start = Instant::now();
    network.kill(ip(3));
    nodes[0].report_failure(nodes[2].local_node_id());
    nodes[1].report_failure(nodes[2].local_node_id());
    wait_for_event(&mut events, is_failure_of(nodes[2].local_node_id())).await;
    assert!(start.elapsed() <= Duration::from_millis(900), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_its_own_only_seed_is_joined_immediately() {
    let network = MemoryNetwork::new(10);
    let first = node_builder(&network, 1).join().await.unwrap();
    timeout(Duration::from_secs(1), first.joined()).await.expect("the node is the first of its cluster");
}

#[tokio::test]
async fn rejects_a_loopback_rpc_address_if_other_hosts_can_join() {
    let network = MemoryNetwork::new(11);
    for rpc_addr in ["127.0.0.1:7001", "[::1]:7001", "[::ffff:127.0.0.1]:7001"] {
        let rpc_addr: SocketAddr = rpc_addr.parse().unwrap();
        let error = node_builder(&network, 1).advertise(rpc_addr).join().await.unwrap_err();
        assert!(matches!(error, JoinError::LoopbackRpcAddr { .. }), "{error}");
        assert!(error.to_string().contains("0.0.0.0:7001"), "{error}");
    }
    let local = ClusterMembership::builder().advertise(SocketAddr::from(([127, 0, 0, 1], 7_001)));
    drop(local.join().await.expect("all nodes are on this host"));
}

#[tokio::test]
async fn joins_through_seed_lists_as_people_type_them() {
    let first = ClusterMembership::builder().seeds([""]).join().await.expect("an empty variable is no seed");
    let seed = first.local_addr();

    for list in [format!("{seed}, {seed},"), format!("{seed} {seed}"), format!("\u{feff}{seed}\r\n{seed}\n")]
    {
        let node = ClusterMembership::builder().seeds([&list]).join().await.expect(&list);
        node.joined().await;
        assert!(node.visible_nodes().iter().any(|node| node.id == first.local_node_id()), "{list:?}");
        node.leave().await;
    }
}

#[tokio::test]
async fn rejects_seeds_that_are_not_addresses() {
    for seed in ["localhost", "10.0.0.1", "http://seed:1", "seed:99999", "::1", "0.0.0.0:7946"] {
        let error = ClusterMembership::builder().seeds([seed]).join().await.unwrap_err();
        assert!(matches!(&error, JoinError::InvalidSeed { seed: invalid, .. } if invalid == seed), "{error}");
        assert!(error.to_string().contains("host:port"), "{error}");
    }
}

// --- Tests with real sockets. They must not depend on the speed of the machine. ----------------------------------

#[tokio::test]
async fn a_node_uses_the_same_port_number_for_udp_and_tcp() {
    let first = ClusterMembership::builder().bind_addr("127.0.0.1:0").join().await.unwrap();
    let seeds = [first.local_addr()];
    let second = ClusterMembership::builder().bind_addr("127.0.0.1:0").seeds(seeds).join().await.unwrap();
    timeout(Duration::from_secs(20), second.joined()).await.expect("the nodes find each other");
    assert_eq!(second.visible_nodes().len(), 2);
    TcpStream::connect(first.local_addr()).await.unwrap();
    assert!(UdpSocket::bind(first.local_addr()).await.is_err());
}

#[tokio::test]
async fn invalid_bytes_on_both_ports_are_counted_and_ignored() {
    let node = ClusterMembership::builder().join().await.unwrap();
    let other =
        ClusterMembership::builder().cluster_name("other").seeds([node.local_addr()]).join().await.unwrap();
    let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    udp.send_to(&[0xff; 3_000], node.local_addr()).await.unwrap();
    udp.send_to(b"hello", node.local_addr()).await.unwrap();
    let mut tcp = TcpStream::connect(node.local_addr()).await.unwrap();
    tokio::io::AsyncWriteExt::write_all(&mut tcp, &[0xff; 4_096]).await.unwrap();
    let counted = async {
        loop {
            let counters = node.counters();
            if counters.datagram_decode_errors.total() >= 2 && counters.stream_decode_errors.total() >= 1 {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_secs(20), counted).await.expect("the decode errors are counted");
    assert_eq!((node.visible_nodes().len(), other.visible_nodes().len()), (1, 1));
}

#[tokio::test]
async fn the_error_for_a_port_in_use_contains_the_address_and_a_solution() {
    let node = ClusterMembership::builder().join().await.unwrap();
    let error = ClusterMembership::builder().bind_addr(node.local_addr()).join().await.unwrap_err();
    assert!(matches!(error, JoinError::AddrInUse { .. }), "{error}");
    let text = error.to_string();
    assert!(text.contains(&node.local_addr().to_string()) && text.contains("port 0"), "{text}");
    // Only the UDP port is in use.
    let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let error = ClusterMembership::builder().bind_addr(udp.local_addr().unwrap()).join().await.unwrap_err();
    assert!(matches!(error, JoinError::AddrInUse { addr } if addr == udp.local_addr().unwrap()), "{error}");
}

#[tokio::test]
async fn rejects_unencrypted_gossip_outside_of_the_loopback_interface_unless_allowed() {
    let error = ClusterMembership::builder().bind_addr("0.0.0.0:0").join().await.unwrap_err();
    assert!(error.to_string().contains("allow_plaintext()"), "{error}");
    let error = ClusterMembership::builder()
        .cluster_name("shop")
        .bind_addr("0.0.0.0:0")
        .allow_plaintext()
        .join()
        .await
        .unwrap_err();
    assert!(error.to_string().contains("reachable_at(ip)"), "{error}");
    let loopback = IpAddr::from([127, 0, 0, 1]);
    let node = ClusterMembership::builder()
        .cluster_name("shop")
        .bind_addr("0.0.0.0:0")
        .allow_plaintext()
        .reachable_at(loopback)
        .join()
        .await
        .unwrap();
    assert_eq!(node.local_addr().ip(), loopback);
}

//! Tests of attacks on the real UDP socket: forged, replayed and flooding datagrams.

use std::collections::BTreeMap;

use super::*;
use crate::{
    DecodeErrorCounts, Key, Keyring, Node,
    agent::gossip_encryption::GossipEncryption,
    base::Generation,
    membership::{Membership, MembershipConfig, MembershipOutput, NodeIdentity},
};

const TEST_TIMEOUT: Duration = Duration::from_secs(30);

fn keyring(n: u8) -> Keyring {
    Keyring::new(Key::from_bytes([n; 32]))
}

/// Starts two nodes with a common keyring on the loopback interface, and returns them with the socket of an attacker.
async fn start_pair() -> (ClusterMembership, ClusterMembership, UdpSocket) {
    let first = ClusterMembership::builder().cluster_name("rpcnet").keyring(keyring(1)).join().await.unwrap();
    let seeds = [first.local_addr()];
    let second = ClusterMembership::builder()
        .cluster_name("rpcnet")
        .keyring(keyring(1))
        .seeds(seeds)
        .join()
        .await
        .unwrap();
    timeout(TEST_TIMEOUT, second.joined()).await.expect("the nodes find each other");
    (first, second, UdpSocket::bind("127.0.0.1:0").await.unwrap())
}

/// Returns datagrams that an old process of node `id` could have sent to `to`, including a ping. They belong to the cluster
/// `name` and are encrypted with `key`.
fn record_datagrams(id: NodeId, name: &str, key: u8, to: SocketAddr) -> Vec<Vec<u8>> {
    let identity = NodeIdentity::new(id, Generation(1), SocketAddr::from(([127, 0, 0, 1], 9)));
    record_datagrams_of(identity, name, key, to)
}

fn record_datagrams_of(identity: NodeIdentity, name: &str, key: u8, to: SocketAddr) -> Vec<Vec<u8>> {
    let mut node = Membership::new(identity, MembershipConfig::new(name), 1);
    let now = std::time::Instant::now();
    // The node only sends datagrams if it knows another member, so a second node with the address `to` joins it.
    let peer = NodeIdentity::new(NodeId::new(uuid::Uuid::from_u128(0xfeed)), Generation(1), to);
    let mut peer = Membership::new(peer, MembershipConfig::new(name), 2);
    peer.join(now, &[SocketAddr::from(([127, 0, 0, 1], 9))]);
    let join = std::iter::from_fn(|| peer.poll_output()).find_map(|output| match output {
        MembershipOutput::SendRequest { bytes, .. } => Some(bytes),
        _ => None,
    });
    node.join(now, &[]);
    node.handle_stream_request(now, &join.expect("a joining node sends a request to its seed")).unwrap();
    node.handle_timeout(now + Duration::from_secs(2));
    let encryption = GossipEncryption::new(name, Some(keyring(key)));
    let datagrams = std::iter::from_fn(|| node.poll_output()).filter_map(|output| match output {
        MembershipOutput::SendDatagram { bytes, .. } => Some(encryption.seal_datagram(bytes).unwrap()),
        _ => None,
    });
    datagrams.collect()
}

async fn wait_for_decode_errors(node: &ClusterMembership, min: u64) -> DecodeErrorCounts {
    let reached = async {
        while node.counters().datagram_decode_errors.total() < min {
            tokio::task::yield_now().await;
        }
    };
    timeout(TEST_TIMEOUT, reached).await.expect("decode errors are counted");
    node.counters().datagram_decode_errors
}

async fn view(node: &ClusterMembership) -> BTreeMap<NodeId, Node> {
    node.visible_nodes().into_iter().map(|node| (node.id, node)).collect()
}

#[tokio::test]
async fn counts_invalid_datagrams_by_reason_and_does_not_respond() {
    let (node, second, attacker) = start_pair().await;
    let (before, to, id) = (view(&node).await, node.local_addr(), second.local_node_id());
    let mut forged = record_datagrams(id, "rpcnet", 1, to).remove(0);
    *forged.last_mut().unwrap() ^= 1;
    for datagram in [
        record_datagrams(id, "rpcnet", 2, to).remove(0),
        record_datagrams(id, "other", 1, to).remove(0),
        forged,
        vec![0; 64],
    ] {
        attacker.send_to(&datagram, to).await.unwrap();
    }
    let counts = wait_for_decode_errors(&node, 4).await;
    assert_eq!((counts.unknown_key, counts.other_cluster, counts.forged, counts.total()), (1, 1, 1, 4));
    assert_eq!(view(&node).await, before);
    assert!(attacker.try_recv_from(&mut [0; 2_000]).is_err(), "the node responded to the attacker");
}

/// The datagrams are from a process that has restarted since then, so they are outdated and not an error.
#[tokio::test]
async fn replayed_datagrams_change_nothing_and_cause_no_amplification() {
    let (node, second, attacker) = start_pair().await;
    let (before, to, id) = (view(&node).await, node.local_addr(), second.local_node_id());
    let recorded = record_datagrams(id, "rpcnet", 1, to);
    let (mut sent, mut received, mut buffer) = (0, 0, [0; 2_000]);
    let start = Instant::now();
    for _ in 0..50 {
        for datagram in &recorded {
            sent += attacker.send_to(datagram, to).await.unwrap();
        }
        while let Ok(Ok((length, _))) =
            timeout(Duration::from_millis(2), attacker.recv_from(&mut buffer)).await
        {
            received += length;
        }
    }
    // In addition to the responses to pings, the node notifies the sender once per second that its generation is outdated.
    let notices = 200 * (start.elapsed().as_secs() as usize + 2);
    assert!(received <= sent + notices, "{received} bytes received for {sent} sent");
    assert_eq!(node.counters().datagram_decode_errors.total(), 0);
    assert_eq!(view(&node).await, before);
}

#[tokio::test]
async fn accepts_each_encrypted_datagram_once() {
    let (node, second, attacker) = start_pair().await;
    let (before, to) = (view(&node).await, node.local_addr());
    let sender = &before[&second.local_node_id()];
    let recorded =
        record_datagrams_of(NodeIdentity::new(sender.id, sender.generation, sender.addr), "rpcnet", 1, to);
    for _ in 0..5 {
        for datagram in &recorded {
            attacker.send_to(datagram, to).await.unwrap();
        }
    }
    let replayed = 4 * recorded.len() as u64;
    let counts = wait_for_decode_errors(&node, replayed).await;
    assert!(counts.replayed >= replayed && counts.replayed == counts.total(), "{counts:?}");
    assert_eq!(view(&node).await, before);
}

#[tokio::test]
async fn a_flood_of_invalid_datagrams_does_not_disturb_failure_detection() {
    let (node, second, attacker) = start_pair().await;
    let mut events = node.subscribe();
    let to = node.local_addr();
    let invalid = record_datagrams(second.local_node_id(), "rpcnet", 2, to).remove(0);
    let received_before = node.counters().datagrams_received;
    let mut sent = 0_u64;
    for _ in 0..200 {
        for _ in 0..100 {
            sent += u64::from(attacker.send_to(&invalid, to).await.is_ok());
        }
        tokio::task::yield_now().await;
    }
    let counts = wait_for_decode_errors(&node, 1_000).await;
    let received = node.counters().datagrams_received - received_before;
    assert!(counts.total() == counts.unknown_key && counts.total() <= sent, "{counts:?} of {sent}");
    assert!(received >= counts.total(), "{received} received, {counts:?}");
    // Changes still arrive, and no node was marked as failed.
    second.set_tag("after", "flood").await.unwrap();
    let tag_changed = async {
        loop {
            match events.recv().await.expect("the node runs") {
                ClusterEvent::NodeFailed(node) => panic!("{node:?} failed"),
                ClusterEvent::TagsChanged(_) => return,
                _ => {}
            }
        }
    };
    timeout(TEST_TIMEOUT, tag_changed).await.expect("the changed tag arrives");
}

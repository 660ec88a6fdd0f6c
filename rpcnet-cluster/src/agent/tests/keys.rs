//! Tests of gossip keys: nodes with equal and different keys, error counters, and key rotation.

use rpcnet::transport::memory::MemorySocket;

use super::*;
use crate::agent::gossip_encryption::GossipEncryption;
use crate::agent::streams;
use crate::membership::{DecodeError, STREAM_BYTES_MAX, StreamFailure};
use crate::test_support::environment::sweep_size;
use crate::{DecodeErrorCounts, Key, KeyError, Keyring};

fn key(n: u8) -> Key {
    Key::from_bytes([n; 32])
}

fn keyring(n: u8) -> Keyring {
    Keyring::new(key(n))
}

/// Starts the nodes 1 to `count`, which see each other. Each node has its own keyring with the same key.
async fn start_sealed_cluster(network: &MemoryNetwork, count: u8) -> Vec<(ClusterMembership, Keyring)> {
    let mut nodes = Vec::new();
    for host in 1..=count {
        let keyring = keyring(1);
        nodes.push((node_builder(network, host).keyring(&keyring).join().await.unwrap(), keyring));
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    for (node, _) in &nodes {
        assert_eq!(node.visible_nodes().len(), usize::from(count));
    }
    nodes
}

fn decode_error_counts(node: &ClusterMembership) -> (DecodeErrorCounts, DecodeErrorCounts) {
    let counters = node.counters();
    (counters.datagram_decode_errors, counters.stream_decode_errors)
}

/// Returns all events that have already arrived.
fn drain_events(events: &mut MembershipEvents) -> Vec<ClusterEvent> {
    let mut drained = Vec::new();
    while let Some(Some(event)) = poll_once(events.recv()) {
        drained.push(event);
    }
    drained
}

/// Polls a future once. Returns `None` if it is not ready.
fn poll_once<T>(future: impl Future<Output = T>) -> Option<T> {
    let waker = std::task::Waker::noop();
    match std::pin::pin!(future).poll(&mut std::task::Context::from_waker(waker)) {
        std::task::Poll::Ready(value) => Some(value),
        std::task::Poll::Pending => None,
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_with_a_common_key_join_and_detect_a_crash_within_two_seconds() {
    let network = MemoryNetwork::new(21);
    let nodes = start_sealed_cluster(&network, 4).await;
    let mut events = nodes[0].0.subscribe();
    let start = Instant::now();
    network.kill(ip(4));
    wait_for_event(&mut events, is_failure_of(nodes[3].0.local_node_id())).await;
    assert!(start.elapsed() <= Duration::from_secs(2), "{:?}", start.elapsed());
    assert_eq!(decode_error_counts(&nodes[0].0), Default::default());
}

#[tokio::test(start_paused = true)]
async fn a_key_rotation_in_three_steps_causes_no_errors_and_no_suspicion() {
    let network = MemoryNetwork::new(22);
    let nodes = start_sealed_cluster(&network, 5).await;
    let mut events: Vec<_> = nodes.iter().map(|(node, _)| node.subscribe()).collect();
    events.iter_mut().for_each(|events| assert_eq!(drain_events(events).len(), 5, "the initial view"));
    type Step = fn(&Keyring) -> Result<(), KeyError>;
    let steps: [Step; 3] = [
        |keyring| keyring.add(key(2)),
        |keyring| keyring.use_primary(key(2).id()),
        |keyring| keyring.remove(key(1).id()),
    ];
    for step in steps {
        for (_, keyring) in &nodes {
            step(keyring).unwrap();
            // The last node performs the step 12 s after the first one, which is longer than any suspicion lasts.
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
    for ((node, keyring), events) in nodes.iter().zip(&mut events) {
        assert_eq!(keyring.keys(), [key(2).id()]);
        assert_eq!(decode_error_counts(node), Default::default());
        assert_eq!(drain_events(events), []);
    }
    let late = node_builder(&network, 6).keyring(keyring(2)).join().await.unwrap();
    timeout(Duration::from_secs(5), late.joined()).await.expect("a node with only the new key can join");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_still_encrypts_with_the_old_key_works_until_the_others_remove_it() {
    let network = MemoryNetwork::new(23);
    let nodes = start_sealed_cluster(&network, 4).await;
    let (lagging, others) = nodes.split_last().unwrap();
    nodes.iter().for_each(|(_, keyring)| keyring.add(key(2)).unwrap());
    others.iter().for_each(|(_, keyring)| keyring.use_primary(key(2).id()).unwrap());
    let mut events = others[0].0.subscribe();
    drain_events(&mut events);
    tokio::time::sleep(Duration::from_secs(sweep_size(20, 60))).await;
    assert_eq!(drain_events(&mut events), []);
    assert_eq!(decode_error_counts(&lagging.0), Default::default());

    // The others remove the old key too early. They now reject the datagrams of the lagging node, and the counters show the
    // reason. They still reach the node through streams, because it responds with the key of the request.
    others.iter().for_each(|(_, keyring)| keyring.remove(key(1).id()).unwrap());
    tokio::time::sleep(Duration::from_secs(sweep_size(20, 60))).await;
    let (datagrams, _) = decode_error_counts(&others[0].0);
    assert!(datagrams.unknown_key > 0 && datagrams.total() == datagrams.unknown_key, "{datagrams:?}");
    assert!(!drain_events(&mut events).iter().any(is_failure_of(lagging.0.local_node_id())));
    lagging.1.use_primary(key(2).id()).unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    let counts = decode_error_counts(&others[0].0);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(decode_error_counts(&others[0].0), counts, "no further decode errors");
    assert_eq!(others[0].0.visible_nodes().len(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_the_new_key_fails_and_recovers_when_it_gets_the_key() {
    let network = MemoryNetwork::new(27);
    let nodes = start_sealed_cluster(&network, 4).await;
    let (outdated, others) = nodes.split_last().unwrap();
    let mut events = others[0].0.subscribe();
    let (old, new) = (key(1).id(), key(2).id());
    for (_, keyring) in others {
        keyring.add(key(2)).unwrap();
        keyring.use_primary(new).unwrap();
        keyring.remove(old).unwrap();
    }
    wait_for_event(&mut events, is_failure_of(outdated.0.local_node_id())).await;
    assert!(decode_error_counts(&outdated.0).0.unknown_key > 0);
    outdated.1.add(key(2)).unwrap();
    outdated.1.use_primary(new).unwrap();
    let id = outdated.0.local_node_id();
    wait_for_event(&mut events, |event| matches!(event, ClusterEvent::NodeRecovered(node) if node.id == id))
        .await;
}

#[tokio::test(start_paused = true)]
async fn nodes_with_different_keys_do_not_join_and_count_the_reason() {
    type Counter = fn(&DecodeErrorCounts) -> u64;
    let unknown_key: Counter = |counts| counts.unknown_key;
    let cases: [(Option<u8>, Option<u8>, Counter, Counter); 3] = [
        (Some(1), Some(2), unknown_key, unknown_key),
        (Some(1), None, |counts| counts.plaintext, |counts| counts.sealed),
        (None, Some(1), |counts| counts.sealed, |counts| counts.plaintext),
    ];
    for (seed_key, joiner_key, at_seed, at_joiner) in cases {
        let network = MemoryNetwork::new(24);
        let start = async |host, key: Option<u8>| {
            let builder = node_builder(&network, host);
            let builder = match key {
                Some(key) => builder.keyring(keyring(key)),
                None => builder,
            };
            builder.join().await.unwrap()
        };
        let (seed, joiner) = (start(1, seed_key).await, start(2, joiner_key).await);
        tokio::time::sleep(Duration::from_secs(10)).await;
        for node in [&seed, &joiner] {
            assert_eq!(node.visible_nodes().len(), 1);
        }
        let ((_, seed), (_, joiner)) = (decode_error_counts(&seed), decode_error_counts(&joiner));
        assert!(at_seed(&seed) > 0 && at_seed(&seed) == seed.total(), "{seed:?}");
        assert_eq!(at_joiner(&joiner), joiner.total(), "{joiner:?}");
        // A seed without a key closes encrypted connections without a response, so the joining node has nothing to count.
        assert!(joiner.total() > 0 || seed_key.is_none(), "{joiner:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_request_reports_whether_the_seed_has_another_configuration() {
    let network = MemoryNetwork::new(25);
    let encryption = |name: &str, key: Option<u8>| GossipEncryption::new(name, key.map(keyring));
    let with_key = |key| encryption("test", Some(key));
    let plain = || encryption("test", None);
    let undecodable = |error| Err(StreamFailure::Undecodable(error));
    let cases = [
        (with_key(1), with_key(2), undecodable(DecodeError::UnknownKey)),
        (with_key(1), encryption("other", Some(1)), undecodable(DecodeError::OtherCluster)),
        (plain(), with_key(1), undecodable(DecodeError::Sealed)),
        (with_key(1), plain(), undecodable(DecodeError::Plaintext)),
        (with_key(1), with_key(1), Ok(b"response".to_vec())),
        (plain(), plain(), Ok(b"response".to_vec())),
    ];
    for (host, (client, server, expected)) in (1_u8..).zip(cases) {
        let transport = |encryption: GossipEncryption, host| {
            let inner = std::sync::Arc::new(network.host(ip(host)));
            encryption.wrap_transport(inner, std::sync::Arc::new(|_| {}))
        };
        let (server, mut requests) = streams::build_server(transport(server, 100 + host));
        let server = server.bind(SocketAddr::new(ip(100 + host), PORT)).await.unwrap();
        tokio::spawn(server.serve());
        tokio::spawn(async move {
            let request = requests.recv().await.unwrap();
            assert_eq!(request.bytes, vec![7; STREAM_BYTES_MAX]);
            let _ = request.response.send(Ok(b"response".to_vec()));
        });
        let to = SocketAddr::new(ip(100 + host), PORT);
        let request = vec![7; STREAM_BYTES_MAX];
        let response =
            streams::send_request(transport(client, host), to, request, Duration::from_secs(5), true).await;
        assert_eq!(response, expected, "case {host}");
    }
    let failure = StreamFailure::Undecodable(DecodeError::UnknownKey).to_string();
    assert_eq!(
        failure,
        "cannot decode the response: message is encrypted with a key that is not in this node's keyring"
    );
}

#[tokio::test(start_paused = true)]
async fn counts_undecodable_datagrams_by_reason_and_does_not_respond() {
    let network = MemoryNetwork::new(26);
    let nodes = start_sealed_cluster(&network, 2).await;
    let attacker = network.host(ip(9)).bind_datagram_socket(0).unwrap();
    let message = |name: &str| {
        let cluster = crate::membership::cluster_hash(name);
        [&crate::membership::message_prefix(cluster)[..], b"a message"].concat()
    };
    let encrypted = |name: &str, key| {
        GossipEncryption::new(name, Some(keyring(key))).seal_datagram(message(name)).unwrap()
    };
    let mut forged = encrypted("rpcnet", 1);
    *forged.last_mut().unwrap() ^= 1;
    let mut newer_version = encrypted("rpcnet", 1);
    newer_version[1] = 0x22;
    for datagram in [
        message("rpcnet"),
        encrypted("rpcnet", 2),
        encrypted("other", 1),
        forged,
        newer_version,
        b"hello".to_vec(),
        Vec::new(),
    ] {
        attacker.send_to(&datagram, seed(1)).unwrap();
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    let (counts, _) = decode_error_counts(&nodes[0].0);
    assert_eq!((counts.plaintext, counts.unknown_key, counts.other_cluster), (1, 1, 1));
    assert_eq!((counts.forged, counts.unsupported_version, counts.malformed, counts.total()), (1, 1, 2, 7));
    assert_no_response(&attacker);
    assert_eq!(nodes[0].0.visible_nodes().len(), 2);

    let plain = node_builder(&network, 3).join().await.unwrap();
    attacker.send_to(&encrypted("rpcnet", 1), seed(3)).unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(decode_error_counts(&plain).0.sealed, 1);
    assert_no_response(&attacker);
}

fn assert_no_response(socket: &MemorySocket) {
    assert!(poll_once(socket.recv_from()).is_none(), "the node responded");
}

#[tokio::test]
async fn nodes_with_a_keyring_may_bind_to_all_interfaces() {
    let builder = || {
        let loopback = IpAddr::from([127, 0, 0, 1]);
        ClusterMembership::builder().cluster_name("shop").bind_addr("0.0.0.0:0").reachable_at(loopback)
    };
    let error = builder().join().await.unwrap_err();
    assert!(error.to_string().contains("keyring("), "{error}");
    let first = builder().keyring(keyring(1)).join().await.unwrap();
    let second = builder().keyring(keyring(1)).seeds([first.local_addr()]).join().await.unwrap();
    timeout(Duration::from_secs(20), second.joined()).await.expect("the nodes find each other");
    assert_eq!(second.visible_nodes().len(), 2);
    assert_eq!(decode_error_counts(&second), Default::default());
}

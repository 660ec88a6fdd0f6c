//! Tests of seeds that respond but cannot be joined: the log on both sides, and the quorum.

use std::future::poll_fn;
use std::sync::Arc;

use rpcnet::transport::Transport;
use rpcnet::{AppError, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::agent::gossip_encryption::GossipEncryption;
use crate::agent::gossip_transport::GossipTransport;
use crate::test_support::log::TestLog;
use crate::{Key, Keyring};

/// A hello of protocol version 1. An acceptor sends it to a peer with another version, and closes the connection.
const HELLO_1: &[u8] = b"RpcN\x01\x01\0\0\0\x04\x04\0\0\x01\0\0\0\x01\0\0\0\0\x04\0\0\0";

/// The cluster name and the key of a node.
#[derive(Clone, Copy, Debug)]
struct Settings(&'static str, Option<u8>);

const PLAIN: Settings = Settings("orders", None);
const OTHER_NAME: Settings = Settings("search", None);
const KEY_1: Settings = Settings("orders", Some(1));
const KEY_2: Settings = Settings("orders", Some(2));

impl Settings {
    fn keyring(self) -> Option<Keyring> {
        self.1.map(|key| Keyring::new(Key::from_bytes([key; 32])))
    }

    fn transport(self, network: &MemoryNetwork, host: u8) -> GossipTransport {
        let encryption = GossipEncryption::new(self.0, self.keyring());
        encryption.wrap_transport(Arc::new(network.host(ip(host))), Arc::new(|_| {}))
    }

    async fn start_with_seeds(self, network: &MemoryNetwork, host: u8, seeds: &[u8]) -> ClusterMembership {
        let mut builder = ClusterMembership::builder()
            .memory_host(network.host(ip(host)))
            .bind_addr(seed(host))
            .seeds(seeds.iter().copied().map(seed))
            .cluster_name(self.0)
            .tag("role", "writer");
        if let Some(keyring) = self.keyring() {
            builder = builder.keyring(keyring);
        }
        builder.join().await.unwrap()
    }

    async fn start(self, network: &MemoryNetwork, host: u8) -> ClusterMembership {
        self.start_with_seeds(network, host, &[1, 2, 3]).await
    }

    /// Starts the nodes 1 and 2.
    async fn start_pair(self, network: &MemoryNetwork) -> Vec<ClusterMembership> {
        vec![self.start(network, 1).await, self.start(network, 2).await]
    }
}

/// Starts a server at the third seed that sends `response` to each client and closes the connection.
async fn respond_with(transport: impl Transport, response: &'static [u8]) {
    let mut listener = transport.listen(&seed(3).into()).await.unwrap();
    tokio::spawn(async move {
        while let Ok(mut accepted) = poll_fn(|cx| listener.poll_accept(cx)).await {
            if accepted.stream.read_exact(&mut [0; HELLO_1.len()]).await.is_ok() {
                let _ = accepted.stream.write_all(response).await;
                let _ = accepted.stream.shutdown().await;
            }
        }
    });
}

async fn wait(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

async fn assert_never_had_quorum(nodes: &[ClusterMembership]) {
    for node in nodes {
        assert_eq!(node.visible_nodes().len(), nodes.len());
        assert_eq!(node.quorum().borrow().epoch, 0, "{} has founded a cluster", node.local_addr());
        assert_eq!(node.leader("role").await, None);
    }
}

async fn assert_one_leader(nodes: &[ClusterMembership]) {
    let leader = nodes[0].leader("role").await.expect("there is a leader");
    for node in nodes {
        assert!(node.holds_quorum());
        assert_eq!(node.leader("role").await.map(|node| node.id), Some(leader.id));
    }
}

/// Starts two nodes that cannot join the third seed, and checks their quorum and their log.
async fn assert_cannot_join(network: &MemoryNetwork, settings: Settings, cause: &str) -> TestLog {
    let log = TestLog::start();
    let nodes = settings.start_pair(network).await;
    wait(8).await;

    assert_never_had_quorum(&nodes).await;
    log.assert_contains(&["WARN", "cannot join seed", "10.0.0.3:7946", cause]);
    assert_eq!(log.count(&["cannot join seed"]), 2, "one warning per node");
    log
}

#[tokio::test(start_paused = true)]
async fn replaced_nodes_hold_no_quorum_until_the_last_old_node_is_replaced() {
    let network = MemoryNetwork::new(61);
    let mut nodes = KEY_1.start_pair(&network).await;
    nodes.push(KEY_1.start(&network, 3).await);
    wait(10).await;
    let replace = async |node: &mut ClusterMembership, host| {
        node.leave().await;
        wait(1).await;
        *node = KEY_2.start(&network, host).await;
    };

    replace(&mut nodes[0], 1).await;
    replace(&mut nodes[1], 2).await;
    wait(45).await;
    assert_never_had_quorum(&nodes[..2]).await;
    assert_one_leader(&nodes[2..]).await;

    replace(&mut nodes[2], 3).await;
    wait(12).await;
    assert_one_leader(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn both_sides_log_another_key_or_cluster_name() {
    let unknown_key = "key that is not in this node's keyring";
    for (old, new, at_seed, at_joiner) in [
        (KEY_1, KEY_2, unknown_key, unknown_key),
        (KEY_1, PLAIN, "not encrypted", "has no keyring"),
        (PLAIN, KEY_1, "has no keyring", "not encrypted"),
        (OTHER_NAME, PLAIN, "another name", "another name"),
        (Settings("search", Some(1)), KEY_1, "another name", "another name"),
    ] {
        let network = MemoryNetwork::new(62);
        let _old = old.start_with_seeds(&network, 3, &[]).await;

        let log = assert_cannot_join(&network, new, at_joiner).await;
        log.assert_contains(&["WARN", "gossip from an incompatible node", "peer=10.0.0.", at_seed]);
        assert_eq!(log.count(&["gossip from an incompatible node"]), 1, "one warning per cause");
    }
}

#[tokio::test(start_paused = true)]
async fn a_seed_with_another_protocol_version_prevents_a_second_cluster() {
    for (old, new) in [(PLAIN, PLAIN), (KEY_1, KEY_1), (PLAIN, KEY_1)] {
        let network = MemoryNetwork::new(63);
        respond_with(old.transport(&network, 3), HELLO_1).await;
        assert_cannot_join(&network, new, "protocol versions 1 to 1").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_seed_logs_the_protocol_version_of_a_node_that_it_rejects() {
    let network = MemoryNetwork::new(64);
    let log = TestLog::start();
    let _seed = KEY_1.start(&network, 1).await;

    let mut stream = KEY_1.transport(&network, 3).connect(&seed(1).into()).await.unwrap();
    stream.write_all(HELLO_1).await.unwrap();
    wait(1).await;

    log.assert_contains(&["peer=10.0.0.3", "protocol versions 1 to 1"]);
}

#[tokio::test(start_paused = true)]
async fn a_seed_with_another_gossip_version_or_method_prevents_a_second_cluster() {
    const NO_VERSION: &str = "sender has no protocol version in common with this node";
    for (method, response, cause) in [
        ("rpcnet.cluster", Err(NO_VERSION), NO_VERSION),
        ("rpcnet.cluster", Ok("\x22 a message of version 2"), NO_VERSION),
        ("Orders/get", Ok(""), "not a gossip port"),
    ] {
        let network = MemoryNetwork::new(65);
        let respond = move |_| async move { response.map(bytes::Bytes::from).map_err(AppError::msg) };
        let server = Server::builder().transport(network.host(ip(3))).register(method, respond);
        tokio::spawn(server.bind(seed(3)).await.unwrap().serve());

        assert_cannot_join(&network, PLAIN, cause).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_port_with_another_protocol_prevents_a_second_cluster() {
    let tls_alert = b"\x15\x03\x03\0\x02\x02\x32";
    for response in [b"HTTP/1.1 400 Bad Request\r\n\r\n".as_slice(), tls_alert] {
        for settings in [PLAIN, KEY_1] {
            let network = MemoryNetwork::new(66);
            respond_with(network.host(ip(3)), response).await;
            assert_cannot_join(&network, settings, "not a gossip port").await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_nodes_found_a_cluster_after_the_incompatible_seed_has_ended() {
    let network = MemoryNetwork::new(67);
    let old = OTHER_NAME.start(&network, 3).await;
    let nodes = PLAIN.start_pair(&network).await;
    // Processes that crash during the wait must not count as missing members afterwards.
    for host in 4..7 {
        let crashing = PLAIN.start(&network, host).await;
        wait(5).await;
        drop(crashing);
        wait(5).await;
    }
    assert_never_had_quorum(&nodes).await;

    drop(old);
    wait(8).await;
    assert_one_leader(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn an_incompatible_seed_counts_during_a_short_silence_but_not_after_a_long_one() {
    let network = MemoryNetwork::new(68);
    let _old = OTHER_NAME.start(&network, 3).await;
    let nodes = PLAIN.start_pair(&network).await;
    wait(20).await;

    network.partition(&[ip(1), ip(2)], &[ip(3)]);
    wait(20).await;
    assert_never_had_quorum(&nodes).await;

    wait(25).await;
    assert_one_leader(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_joins_only_waiting_nodes_waits_too() {
    let network = MemoryNetwork::new(69);
    let old = OTHER_NAME.start(&network, 3).await;
    let mut nodes = PLAIN.start_pair(&network).await;
    nodes.push(PLAIN.start_with_seeds(&network, 4, &[1]).await);
    wait(40).await;
    assert_never_had_quorum(&nodes).await;

    drop(old);
    wait(8).await;
    assert_one_leader(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn a_seed_that_is_down_or_overloaded_does_not_delay_a_cold_start() {
    for settings in [PLAIN, KEY_1] {
        let [down, silent, full, leaving] = [70, 71, 72, 73].map(MemoryNetwork::new);
        silent.partition(&[ip(1), ip(2)], &[ip(3)]);
        respond_with(full.host(ip(3)), b"").await;
        let (server, _) = crate::agent::streams::build_server(settings.transport(&leaving, 3));
        tokio::spawn(server.bind(seed(3)).await.unwrap().serve());

        for network in [down, silent, full, leaving] {
            let nodes = settings.start_pair(&network).await;
            wait(7).await;
            assert_one_leader(&nodes).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_incompatible_node_that_is_not_a_seed_does_not_delay_a_cold_start() {
    let network = MemoryNetwork::new(74);
    let nodes = KEY_1.start_pair(&network).await;
    let _other = KEY_2.start(&network, 9).await;
    wait(7).await;
    assert_one_leader(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn a_running_cluster_keeps_its_quorum_and_grows_although_a_seed_is_incompatible() {
    let network = MemoryNetwork::new(75);
    let mut nodes = PLAIN.start_pair(&network).await;
    wait(6).await;
    let _other = OTHER_NAME.start(&network, 3).await;
    wait(20).await;

    for host in 4..14 {
        nodes.push(PLAIN.start(&network, host).await);
    }
    wait(9).await;

    assert_one_leader(&nodes).await;
    assert!(nodes.iter().all(|node| node.quorum().borrow().epoch == 1), "no node has lost the quorum");
}

//! The reload of the key file after the program has dropped its `Security`.

use std::time::Duration;

use rpcnet::transport::memory::MemoryNetwork;
use rpcnet_cluster::{ClusterMembership, ClusterMembershipBuilder, Keyring, Security};
use tokio::time;

use crate::support::*;

/// The longest time until a node reads a changed key file.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

#[tokio::test]
async fn an_app_reloads_its_gossip_keys() {
    let secrets = Secrets::new();
    let file = secrets.file("workers");
    let first = app(&[("RPCNET_SECURITY", &file)]).bind().await.unwrap();

    secrets.replace_gossip_key();
    time::pause();
    time::advance(RELOAD_INTERVAL).await;
    time::resume();

    let seed = first.node().local_addr().to_string();
    let second = app(&[("RPCNET_SECURITY", &file), ("RPCNET_SEEDS", &seed)]).join().await.unwrap();
    wait_until(async || second.node().visible_nodes().len() == 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_accepts_only_the_new_key_after_its_file_has_changed() {
    type Secure = fn(ClusterMembershipBuilder, &Security) -> ClusterMembershipBuilder;
    let ways: [Secure; 2] =
        [ClusterMembershipBuilder::security, |node, security| node.keyring(security.keyring())];

    for secure in ways {
        let (secrets, network) = (Secrets::new(), MemoryNetwork::new(1));
        let node = |host: u8| {
            let node = ClusterMembership::builder().memory_host(network.host([10, 0, 0, host]));
            node.bind_addr("0.0.0.0:7946").seeds(["10.0.0.1:7946"])
        };
        let key = |digits: &str| digits.repeat(16).parse::<Keyring>().unwrap();

        let seed = secure(node(1), &secrets.security("workers"));
        let _seed = seed.join().await.unwrap();
        secrets.replace_gossip_key();
        time::sleep(2 * RELOAD_INTERVAL).await;

        let with_old_key = node(2).keyring(key("5a1e")).join().await.unwrap();
        let with_new_key = node(3).keyring(key("7b2f")).join().await.unwrap();
        time::sleep(RELOAD_INTERVAL).await;
        assert_eq!([with_old_key, with_new_key].map(|node| node.visible_nodes().len()), [1, 2]);
    }
}

//! Tests of remote registries whose node restarts.

use rpcnet::transport::memory::MemoryNetwork;
use tokio::time::{sleep, timeout};

use super::*;
use crate::ClusterMembership;

const SEED: u8 = 1;

fn addr(host: u8, port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], port))
}

/// Starts a member of a cluster with one seed. The seed serves its feed, and the other members are workers.
async fn start_member(network: &MemoryNetwork, host: u8) -> ClusterMembership {
    let memory_host = network.host([10, 0, 0, host]);
    let server =
        Server::builder().transport(memory_host.clone()).register("echo", |bytes| async { Ok(bytes) });
    let mut server = server.bind(addr(host, FEED_PORT)).await.expect("the port is free");

    let mut node = ClusterMembership::builder().memory_host(memory_host).bind_addr(addr(host, 7946));
    if host != SEED {
        node = node.label(host.to_string()).tag("role", "worker").advertise(server.local_addr());
    }
    let node = node.seeds([addr(SEED, 7946)]).join().await.expect("the port is free");

    server.service(WorkerRegistry::feed_service(&node)).expect("the service is new");
    tokio::spawn(server.serve());
    node
}

/// Starts the seed, the workers 2 to 4, and a registry that follows the seed.
async fn start_followed_cluster() -> (MemoryNetwork, Vec<ClusterMembership>, WorkerRegistry) {
    fastrand::seed(7);
    let network = MemoryNetwork::new(7);
    let mut members = Vec::new();
    for host in SEED..=4 {
        members.push(start_member(&network, host).await);
    }

    let registry =
        WorkerRegistry::remote([addr(SEED, FEED_PORT)]).transport(network.host([10, 9, 0, 1])).build();
    wait_for_workers(&registry, &["2", "3", "4"]).await;
    sleep(Duration::from_secs(10)).await;
    (network, members, registry)
}

#[tokio::test(start_paused = true)]
async fn the_workers_stay_while_the_only_seed_restarts() {
    for downtime in [0, 3, 60].map(Duration::from_secs) {
        let (network, mut members, registry) = start_followed_cluster().await;

        network.kill(addr(SEED, 0).ip());
        drop(members.remove(0));
        sleep(downtime).await;
        members.push(start_member(&network, SEED).await);

        for _ in 0..600 {
            assert_eq!(worker_labels(&registry), ["2", "3", "4"], "downtime: {downtime:?}");
            sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(registry.staleness(), None);
        assert!(can_call(&registry).await);
    }
}

#[tokio::test(start_paused = true)]
async fn workers_that_ended_together_with_the_seed_are_removed_after_twenty_seconds() {
    let (network, members, registry) = start_followed_cluster().await;

    (SEED..=4).for_each(|host| network.kill(addr(host, 0).ip()));
    drop(members);
    let _members = [start_member(&network, SEED).await, start_member(&network, 5).await];

    sleep(Duration::from_secs(1)).await;
    assert!(can_call(&registry).await, "the new worker gets the calls in the meantime");
    sleep(Duration::from_secs(20)).await;
    assert_eq!(worker_labels(&registry), ["5"]);
}

#[tokio::test(start_paused = true)]
async fn failing_calls_shorten_the_wait_for_the_next_node() {
    for outage in (60..70).map(Duration::from_secs) {
        let (network, members, registry) = start_followed_cluster().await;

        (SEED..=4).for_each(|host| network.kill(addr(host, 0).ip()));
        drop(members);
        sleep(outage).await;
        let _members = [start_member(&network, SEED).await, start_member(&network, 5).await];

        assert!(can_call(&registry).await, "outage: {outage:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_found_only_another_new_node_serves_no_list() {
    let network = MemoryNetwork::new(7);
    let _member = start_member(&network, 2).await;
    let newcomer = ClusterMembership::builder().memory_host(network.host([10, 0, 0, 3]));
    let _newcomer = newcomer.seeds([addr(2, 7946)]).join().await.expect("the port is free");

    let registry =
        WorkerRegistry::remote([addr(2, FEED_PORT)]).transport(network.host([10, 9, 0, 1])).build();
    assert!(timeout(Duration::from_secs(4), registry.wait_until_fresh()).await.is_err());
}

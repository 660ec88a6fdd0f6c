//! Tests of workers that report themselves as not ready.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use rpcnet::Server;
use rpcnet_cluster::{
    LoadBalancing, ResilientClient, WorkerRegistry,
    testkit::{TestCluster, TestNode},
};

/// The time in which a change reaches all nodes.
const GOSSIP_DELAY: Duration = Duration::from_secs(1);

async fn start_workers(cluster: &TestCluster) -> Vec<TestNode> {
    let mut workers = Vec::new();
    for label in ["a", "b", "c"] {
        let respond = move |_| async move { Ok(Bytes::from(label)) };
        let worker = cluster.node(label).tag("role", "worker");
        workers.push(worker.serve(|server| server.register("whoami", respond)).start().await);
    }

    cluster.converged().await;
    workers
}

async fn start_remote_registry(cluster: &TestCluster, node: &TestNode) -> WorkerRegistry {
    let server = Server::builder().transport(cluster.network().host(node.ip()));
    let server = server.service(WorkerRegistry::feed_service(node.membership()));
    let server = server.bind(format!("{}:7100", node.ip())).await.unwrap();

    let registry =
        WorkerRegistry::remote([server.local_addr()]).transport(cluster.network().host([10, 9, 0, 1]));
    tokio::spawn(server.serve());
    registry.build()
}

/// Makes many calls at the same time, and returns the labels of the workers that responded.
async fn called_workers(registry: &WorkerRegistry) -> String {
    let client = ResilientClient::new(registry.clone());
    let mut calls = tokio::task::JoinSet::new();
    for key in 0..200_u8 {
        let client = client.affinity([key]);
        calls.spawn(async move { char::from(client.call("whoami", "").await.unwrap()[0]) });
    }

    BTreeSet::from_iter(calls.join_all().await).into_iter().collect()
}

async fn assert_calls_follow_the_readiness(workers: &[TestNode], registry: &WorkerRegistry) {
    assert_eq!(called_workers(registry).await, "abc");

    workers[0].set_not_ready("no database");
    workers[1].set_not_ready("no database");
    tokio::time::sleep(GOSSIP_DELAY).await;
    assert_eq!(called_workers(registry).await, "c");
    assert!((0..20).all(|_| &*registry.select_worker(None).unwrap().label == "c"));

    workers[2].set_not_ready("no database");
    tokio::time::sleep(GOSSIP_DELAY).await;
    assert_eq!(called_workers(registry).await, "abc", "no worker is ready");
    let selected = registry.select_worker(None).unwrap();
    assert_eq!(selected.not_ready_reason(), Some("no database"));
    assert!(!selected.is_ready() && !selected.is_healthy());

    workers[0].set_ready();
    tokio::time::sleep(GOSSIP_DELAY).await;
    assert_eq!(called_workers(registry).await, "a");
    assert!(registry.select_worker(None).unwrap().is_ready());
}

#[tokio::test(start_paused = true)]
async fn members_avoid_workers_that_are_not_ready_unless_none_is() {
    use LoadBalancing::{Consistent, LeastConnections, PeakEwma, Random, RoundRobin, Weighted};

    for balancing in [PeakEwma, RoundRobin, Random, LeastConnections, Weighted, Consistent] {
        let cluster = TestCluster::new(7);
        let workers = start_workers(&cluster).await;
        let client = cluster.node("client").balancing(balancing).start().await;
        cluster.converged().await;

        assert_calls_follow_the_readiness(&workers, &client.registry()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn remote_registries_avoid_workers_that_are_not_ready_unless_none_is() {
    let cluster = TestCluster::new(7);
    let workers = start_workers(&cluster).await;
    let registry = start_remote_registry(&cluster, &workers[0]).await;
    registry.wait_until_fresh().await;

    assert_calls_follow_the_readiness(&workers, &registry).await;
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_includes_workers_that_are_not_ready() {
    let workers = start_workers(&TestCluster::new(7)).await;
    workers[1].set_not_ready("no database");
    tokio::time::sleep(GOSSIP_DELAY).await;

    let client = ResilientClient::new(workers[0].registry());
    let results = client.broadcast("role=worker", |worker| async move { worker.call("whoami", "").await });
    assert_eq!(results.unwrap().await.iter().filter(|(_, result)| result.is_ok()).count(), 3);
}

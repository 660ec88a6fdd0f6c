//! Tests of a service: alone, in a cluster, and with many seeds.

use rpcnet::prelude::*;
use rpcnet_cluster::{
    ClusterEvent, ResilientClient,
    testkit::{TestCluster, TestNode, for_each_seed},
};

#[rpc_trait]
trait Stock {
    #[rpc(read)]
    async fn available(&self, item: String) -> rpcnet::Result<u32>;
}

struct StockService;

impl Stock for StockService {
    async fn available(&self, item: String) -> rpcnet::Result<u32> {
        match item.as_str() {
            "bolt" => Ok(3),
            _ => Err(AppError::msg("unknown item")),
        }
    }
}

// ANCHOR: local
#[tokio::test]
async fn available_returns_the_stock_of_known_items() {
    let stock = StockClient::in_process(StockService);
    assert_eq!(stock.available("bolt".into()).await.ok(), Some(3));
    assert!(stock.available("nut".into()).await.is_err());
}
// ANCHOR_END: local

// ANCHOR: cluster
/// Starts a node for the client and three workers.
async fn start_cluster(seed: u64) -> (TestCluster, TestNode, Vec<TestNode>) {
    let cluster = TestCluster::new(seed);
    let client = cluster.node("client").start().await;
    let mut workers = Vec::new();
    for label in ["a", "b", "c"] {
        let node = cluster.node(label).tag("role", "stock");
        workers.push(node.serve(|server| server.service(StockServer::new(StockService))).start().await);
    }
    cluster.converged().await;
    (cluster, client, workers)
}
// ANCHOR_END: cluster

// ANCHOR: failure
#[tokio::test(start_paused = true)]
async fn calls_succeed_while_a_worker_is_unreachable() {
    let (cluster, client, workers) = start_cluster(1).await;
    let stock = StockClient::new(ResilientClient::new(client.registry()).select("role=stock").unwrap());

    cluster.disconnect(&client, &workers[1]);
    for _ in 0..10 {
        assert_eq!(stock.available("bolt".into()).await.ok(), Some(3));
    }
    cluster.heal();
    client.wait_until_sees(&["client", "a", "b", "c"]).await;
}
// ANCHOR_END: failure

// ANCHOR: seeds
#[test]
fn a_paused_worker_fails_once_and_returns() {
    for_each_seed(0..10, |seed| async move {
        let (cluster, client, workers) = start_cluster(seed).await;
        cluster.set_loss(0.05);
        workers[2].pause();
        client.wait_until_sees(&["client", "a", "b"]).await;
        workers[2].resume();
        client.wait_until_sees(&["client", "a", "b", "c"]).await;

        let events = client.recorded_events();
        let failures = events.iter().filter(|recorded| matches!(recorded.event, ClusterEvent::NodeFailed(_)));
        assert_eq!(failures.count(), 1);
    });
}
// ANCHOR_END: seeds

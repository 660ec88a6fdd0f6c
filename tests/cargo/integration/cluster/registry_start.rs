//! Tests of processes that use their registry before it has received the first list of workers.

use std::time::Duration;

use bytes::Bytes;
use rpcnet::{ServerBuilder, prelude::*};
use rpcnet_cluster::{
    ResilientClient,
    testkit::{TestCluster, TestNode},
};
use tokio::time::Instant;

async fn start_worker(cluster: &TestCluster, label: &'static str, method: &'static str) -> TestNode {
    let respond = move |_| async move { Ok(Bytes::from(label)) };
    let serve = |server: ServerBuilder| server.register(method, respond);
    cluster.node(label).tag("role", "worker").serve(serve).start().await
}

/// Starts three workers with the method `whoami`. The first two are the seeds.
async fn start_cluster() -> (TestCluster, Vec<TestNode>) {
    let cluster = TestCluster::new(7);
    let mut workers = Vec::new();
    for label in ["a", "b", "c"] {
        workers.push(start_worker(&cluster, label, "whoami").await);
    }

    cluster.converged().await;
    (cluster, workers)
}

async fn count_broadcast_responses(node: &TestNode) -> usize {
    let client = ResilientClient::new(node.registry());
    let results = client.broadcast("role=worker", |worker| async move { worker.call("whoami", "").await });
    results.unwrap().await.iter().filter(|(_, result)| result.is_ok()).count()
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_right_after_the_start_reaches_all_workers() {
    let (cluster, _) = start_cluster().await;
    let new = start_worker(&cluster, "new", "whoami").await;

    let started_at = Instant::now();
    assert_eq!(count_broadcast_responses(&new).await, 4);
    assert!(started_at.elapsed() < Duration::from_millis(50), "{:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_seed_does_not_delay_the_first_list() {
    let (cluster, workers) = start_cluster().await;
    workers[0].pause();
    let registry = start_worker(&cluster, "new", "whoami").await.registry();

    tokio::time::timeout(Duration::from_millis(50), registry.wait_until_fresh()).await.unwrap();
    assert_eq!(registry.worker_count(), 4);
}

#[tokio::test(start_paused = true)]
async fn select_worker_finds_the_workers_once_the_registry_is_fresh() {
    let (cluster, _) = start_cluster().await;
    let registry = cluster.node("client").start().await.registry();

    registry.wait_until_fresh().await;
    registry.select_worker(Some("role=worker")).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_node_without_other_seeds_does_not_wait() {
    let registry = start_worker(&TestCluster::new(7), "first", "whoami").await.registry();

    let started_at = Instant::now();
    registry.wait_until_fresh().await;
    assert_eq!(started_at.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_seeds_are_down_waits_only_in_its_first_seconds() {
    let (cluster, workers) = start_cluster().await;
    workers.iter().for_each(TestNode::kill);
    let alone = start_worker(&cluster, "alone", "whoami").await;

    assert_eq!(count_broadcast_responses(&alone).await, 1);
    tokio::time::timeout(Duration::from_secs(6), alone.registry().wait_until_fresh()).await.unwrap();

    let started_at = Instant::now();
    assert_eq!(count_broadcast_responses(&alone).await, 1);
    assert!(started_at.elapsed() < Duration::from_millis(50), "{:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_waits_for_slow_seeds_up_to_the_ready_timeout() {
    let (cluster, workers) = start_cluster().await;
    workers.iter().for_each(TestNode::pause);
    let new = start_worker(&cluster, "new", "whoami").await;

    let resume = async {
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        workers.iter().for_each(TestNode::resume);
    };
    assert_eq!(tokio::join!(count_broadcast_responses(&new), resume).0, 4);
}

#[tokio::test(start_paused = true)]
async fn a_method_that_the_node_itself_lacks_is_found_on_the_other_workers() {
    let (cluster, workers) = start_cluster().await;
    workers.iter().for_each(|worker| worker.set_extra_latency(Duration::from_millis(50)));
    let client = ResilientClient::new(start_worker(&cluster, "new", "other").await.registry());

    client.call("whoami", "").await.unwrap();
}

#[rpc_trait]
trait Payments {
    /// Returns the label of the worker that ran the call.
    async fn charge(&self, request_id: Uuid) -> rpcnet::Result<String>;
}

struct Terminal(String);

impl Payments for Terminal {
    async fn charge(&self, _request_id: Uuid) -> rpcnet::Result<String> {
        Ok(self.0.clone())
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_node_sends_a_keyed_call_to_the_same_worker_as_the_other_clients() {
    let cluster = TestCluster::new(7);
    let start_terminal = |label: String| {
        let node = cluster.node(&label);
        node.serve(|server| server.service(PaymentsServer::new(Terminal(label)))).start()
    };
    let first = PaymentsClient::new(ResilientClient::new(start_terminal("first".into()).await.registry()));

    for number in 1..=5 {
        let id = Uuid::from_u128(number);
        let new = start_terminal(number.to_string()).await;
        let early = PaymentsClient::new(ResilientClient::new(new.registry())).charge(id).await.unwrap();

        cluster.converged().await;
        assert_eq!(first.charge(id).await.unwrap(), early, "the call ran twice");
    }
}

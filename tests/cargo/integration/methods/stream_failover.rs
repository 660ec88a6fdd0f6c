//! Streaming calls in a cluster whose workers fail.

use std::time::Duration;

use rpcnet::{CallError, Executed, Reason, prelude::*};
use rpcnet_cluster::{
    LoadBalancing, ResilientClient,
    testkit::{TestCluster, TestNode},
};

use super::{KindsClient, KindsHandler, KindsServer, stream_channel};
use crate::test_server::wait_for_delivery;

/// Two workers, and a client that calls them in turn.
struct WorkerPair {
    client: KindsClient<ResilientClient>,
    gateway: TestNode,
    workers: Vec<(TestNode, KindsHandler)>,
    _cluster: TestCluster,
}

impl WorkerPair {
    async fn new() -> Self {
        let cluster = TestCluster::new(7);
        let gateway = cluster.node("gateway").balancing(LoadBalancing::RoundRobin).start().await;
        let mut workers = Vec::new();
        for label in ["a", "b"] {
            let handler = KindsHandler::default();
            let service = KindsServer::new(handler.clone());
            let worker = cluster.node(label).tag("role", "worker").serve(|server| server.service(service));
            workers.push((worker.start().await, handler));
        }
        cluster.converged().await;
        let client = ResilientClient::new(gateway.registry()).select("role=worker").unwrap();
        Self { client: KindsClient::new(client), gateway, workers, _cluster: cluster }
    }

    fn in_flight_calls(&self) -> u32 {
        self.gateway.registry().workers().iter().map(|worker| worker.in_flight()).sum()
    }
}

#[tokio::test(start_paused = true)]
async fn sends_streaming_calls_to_the_remaining_worker() {
    let pair = WorkerPair::new().await;
    pair.workers[0].0.kill();
    for _ in 0..4 {
        assert_eq!(pair.client.sum(1, Streaming::iter(1..=1000)).await.unwrap(), 500_501);
        let mut counted = pair.client.count(3).await.unwrap();
        assert_eq!(counted.next().await.unwrap().unwrap(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn fails_an_open_stream_when_its_worker_dies() {
    let pair = WorkerPair::new().await;
    let (sender, lines) = stream_channel();
    let mut responses = pair.client.chat(lines).await.unwrap();
    sender.send("one".into()).await.unwrap();
    assert_eq!(responses.next().await.unwrap().unwrap(), "ONE");
    assert_eq!(pair.in_flight_calls(), 1, "an open stream is not counted as in flight");
    pair.workers.iter().for_each(|(worker, _)| worker.kill());
    let error = responses.next().await.unwrap().expect_err("the stream ended without an error");
    assert_eq!(error.reason(), Reason::ConnectionLost, "{error}");
    assert!(responses.next().await.is_none());
    assert_eq!(pair.in_flight_calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn does_not_retry_an_upload_that_has_started() {
    let pair = WorkerPair::new().await;
    let (sender, numbers) = stream_channel();
    let call = tokio::spawn({
        let client = pair.client.clone();
        async move { client.hold(numbers).await }
    });
    sender.send(1).await.unwrap();
    wait_for_delivery().await;
    let holds = pair.workers.iter().filter(|(_, handler)| handler.has_held_stream()).count();
    assert_eq!(holds, 1);
    pair.workers
        .iter()
        .find(|(_, handler)| handler.has_held_stream())
        .expect("no worker has the stream")
        .0
        .kill();
    let error = call.await.unwrap().unwrap_err();
    assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error:?}");
    assert_eq!(error.executed(), Executed::Unknown);
    assert_eq!(
        pair.workers.iter().filter(|(_, handler)| handler.has_held_stream()).count(),
        1,
        "the upload was retried on another worker"
    );
    tokio::time::timeout(Duration::from_secs(1), sender.closed()).await.expect("the upload was not closed");
}

#[tokio::test(start_paused = true)]
async fn counts_a_stream_as_in_flight_until_it_is_dropped() {
    let pair = WorkerPair::new().await;
    let mut ticks = pair.client.ticks().await.unwrap();
    assert_eq!(ticks.next().await.unwrap().unwrap(), 1);
    assert_eq!(pair.in_flight_calls(), 1);
    drop(ticks);
    assert_eq!(pair.in_flight_calls(), 0);
}

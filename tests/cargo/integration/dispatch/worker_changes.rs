//! Calls and their connections while workers join, fail and leave.

use rpcnet::{Executed, prelude::*};
use rpcnet_cluster::{
    LoadBalancing, ResilientClient,
    testkit::{TestCluster, TestNode},
};
use tokio::task::JoinSet;

use super::{ComputeClient, ComputeCluster, ComputeHandler, HandlerBehavior, ms, worker_node};

/// Causes several kinds of failures one after the other, while untyped and typed calls run.
#[tokio::test(start_paused = true)]
async fn returns_correct_responses_while_workers_fail() {
    let fixture = ComputeCluster::new(3, LoadBalancing::PeakEwma).await;
    let client = fixture.client().with(CallOptions::new().idempotent(true));
    let compute = ComputeClient::new(fixture.client());
    let calls = tokio::spawn(async move {
        let mut calls = JoinSet::new();
        for n in 0..2_000_i64 {
            let (client, compute) = (client.clone(), compute.clone());
            calls.spawn(async move {
                assert_eq!(compute.square(n).await.unwrap(), n * n);
                let bytes = n.to_le_bytes().to_vec();
                assert_eq!(client.call("compute", bytes.clone()).await.unwrap(), bytes);
            });
            tokio::time::sleep(ms(20)).await;
        }
        while let Some(call) = calls.join_next().await {
            call.unwrap();
        }
    });
    let and_then = async || tokio::time::sleep(ms(3_000)).await;
    and_then().await;
    fixture.workers[0].kill();
    and_then().await;
    worker_node(&fixture.cluster, "a", &fixture.handlers[0]).start().await;
    fixture.handlers[1].set_behavior(HandlerBehavior::Responds(ms(500)));
    and_then().await;
    fixture.handlers[1].set_behavior(HandlerBehavior::Panics(ms(1)));
    and_then().await;
    fixture.handlers[1].set_behavior(HandlerBehavior::Responds(ms(10)));
    fixture.cluster.disconnect(&fixture.gateway, &fixture.workers[2]);
    and_then().await;
    fixture.cluster.heal();
    and_then().await;
    fixture.workers[1].drain(ms(1_000)).await;
    calls.await.unwrap();
    assert_eq!(fixture.in_flight_calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn all_calls_to_a_worker_share_one_connection() {
    let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
    let mut calls = JoinSet::new();
    for n in 0..300_i64 {
        // Each call has its own client, but clients share the connections of the registry.
        let client = ResilientClient::new(fixture.gateway.registry()).select("role=worker").unwrap();
        calls.spawn(async move {
            if n % 2 == 0 {
                client.call("compute", "x").await.unwrap();
            } else {
                ComputeClient::new(client).square(n).await.unwrap();
            }
        });
    }
    calls.join_all().await;
    assert_eq!(fixture.started_calls(), 300);
    assert!(
        fixture
            .handlers
            .iter()
            .all(|handler| handler.running_calls_peak() > 50 && handler.connection_count() == 1)
    );
}

#[tokio::test(start_paused = true)]
async fn waits_for_the_first_worker_up_to_the_ready_timeout() {
    let fixture = ComputeCluster::new(0, LoadBalancing::RoundRobin).await;
    let client = fixture.client().ready_timeout(ms(5_000));
    let waiting = tokio::spawn({
        let compute = ComputeClient::new(client.clone());
        async move { compute.square(3).await }
    });
    tokio::time::sleep(ms(500)).await;
    let handler = ComputeHandler::new(HandlerBehavior::Responds(ms(10)));
    let only = worker_node(&fixture.cluster, "late", &handler).start().await;
    assert_eq!(waiting.await.unwrap().unwrap(), 9);
    only.shutdown().await;
    fixture.cluster.converged().await;
    let (response, report) = client.call_with_report("compute", "x").await;
    let error = response.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(rpcnet_cluster::reason::NO_WORKERS), Executed::No));
    assert!(error.to_string().contains("no worker matches `role=worker`, after waiting for 5s"), "{error}");
    assert!(
        report.attempts.is_empty() && report.wait_time >= ms(5_000) && report.elapsed < ms(5_010),
        "{report}"
    );
}

async fn setup_cluster() -> (TestNode, Vec<TestNode>) {
    let cluster = TestCluster::new(7);
    let gateway = cluster.node("gateway").tag("role", "gateway").start().await;
    let mut workers = Vec::new();
    for label in ["a", "b", "c"] {
        workers.push(
            worker_node(&cluster, label, &ComputeHandler::new(HandlerBehavior::Responds(ms(10))))
                .start()
                .await,
        );
    }
    cluster.converged().await;
    (gateway, workers)
}

#[tokio::test(start_paused = true)]
async fn a_call_succeeds_after_a_worker_has_shut_down() {
    let (gateway, workers) = setup_cluster().await;
    workers[0].shutdown().await;
    assert!(ResilientClient::new(gateway.registry()).call("compute", vec![1, 2, 3]).await.is_ok());
}

//! Situation 11: failures that the caller does not notice.

use std::time::Duration;

use rpcnet::{Executed, prelude::*};
use rpcnet_cluster::{ClusterEvent, LoadBalancing, ResilientClient};
use tokio::{task::JoinSet, time::Instant};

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

/// Returns the time until a paused worker is marked as failed. `report` runs directly after the pause.
async fn failure_detection_time(report: impl Fn(&ComputeCluster)) -> Duration {
    let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
    let silent = fixture.workers[1].membership().local_node_id();
    let mut events = fixture.gateway.registry().subscribe();
    fixture.workers[1].pause();
    let start = Instant::now();
    report(&fixture);
    loop {
        match events.recv().await.unwrap() {
            ClusterEvent::NodeFailed(node) => {
                assert_eq!(node.id, silent, "another node was marked as failed");
                return start.elapsed();
            }
            _ => continue,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn verifies_a_reported_failure_before_it_fails_a_member() {
    let with_report = failure_detection_time(|fixture| {
        let registry = fixture.gateway.registry();
        let silent = registry.workers().into_iter().find(|worker| &*worker.label == "b").unwrap();
        registry.report_failure(&silent);
    })
    .await;
    let without_report = failure_detection_time(|_| ()).await;
    assert!(
        with_report < without_report && with_report > ms(4_000),
        "with a report: {with_report:?}, without: {without_report:?}"
    );

    let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
    let registry = fixture.gateway.registry();
    for _ in 0..100 {
        registry.workers().iter().for_each(|worker| registry.report_failure(worker));
        tokio::time::sleep(ms(100)).await;
    }
    let is_failure = |event: &ClusterEvent| matches!(event, ClusterEvent::NodeFailed(_));
    assert!(fixture.gateway.recorded_events().iter().all(|recorded| !is_failure(&recorded.event)));
    assert_eq!(registry.worker_count(), 3);
}

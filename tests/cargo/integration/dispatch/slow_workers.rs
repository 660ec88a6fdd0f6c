//! A worker that becomes 50 times slower.

use std::time::Duration;

use rpcnet::{Reason, prelude::*};
use rpcnet_cluster::{AttemptEnd, CallReport, ClusterEvent, LoadBalancing, ResilientClient};

use super::{ComputeCluster, HandlerBehavior, ms};

/// Makes one call per 5 ms. Returns whether each succeeded, and its report.
async fn run_calls(client: &ResilientClient, count: usize) -> Vec<(bool, CallReport)> {
    let mut calls = Vec::new();
    for _ in 0..count {
        let client = client.clone();
        calls.push(tokio::spawn(async move { client.call_with_report("compute", "x").await }));
        tokio::time::sleep(ms(5)).await;
    }
    let mut results = Vec::new();
    for call in calls {
        let (response, report) = call.await.unwrap();
        results.push((response.is_ok_and(|response| response == "x"), report));
    }
    results
}

/// Returns the fraction of attempts that went to the worker.
fn attempt_share(results: &[(bool, CallReport)], label: &str) -> f64 {
    let attempts: Vec<_> = results.iter().flat_map(|(_, report)| &report.attempts).collect();
    attempts.iter().filter(|attempt| &*attempt.label == label).count() as f64 / attempts.len() as f64
}

fn all_succeeded_within(results: &[(bool, CallReport)], limit: Duration) -> bool {
    results.iter().all(|(answered, report)| *answered && report.elapsed < limit)
}

/// Asserts that no node has reported a failure or partition, and that all workers are still members.
async fn assert_no_false_failure(fixture: &ComputeCluster) {
    for node in fixture.workers.iter().chain([&fixture.gateway]) {
        let is_failure = |event: &ClusterEvent| {
            matches!(event, ClusterEvent::NodeFailed(_) | ClusterEvent::PartitionDetected { .. })
        };
        let verdicts: Vec<_> =
            node.recorded_events().into_iter().filter(|recorded| is_failure(&recorded.event)).collect();
        assert!(verdicts.is_empty(), "{}: {verdicts:?}", node.label());
    }
    fixture.cluster.converged().await;
    assert_eq!(fixture.gateway.registry().worker_count(), fixture.workers.len());
}

/// The handler takes 500 ms instead of 10.
#[tokio::test(start_paused = true)]
async fn routes_calls_away_from_a_slow_worker_without_failing_it() {
    let fixture = ComputeCluster::new(4, LoadBalancing::PeakEwma).await;
    let client = fixture.client().with(CallOptions::new().timeout(ms(200)).idempotent(true));
    let before = run_calls(&client, 1_000).await;
    assert!(all_succeeded_within(&before, ms(20)) && (attempt_share(&before, "b") - 0.25).abs() < 0.05);

    fixture.handlers[1].set_behavior(HandlerBehavior::Responds(ms(500)));
    let during = run_calls(&client, 2_000).await;
    assert!(
        all_succeeded_within(&during, ms(120)),
        "a call took longer than the delay of its backup (100 ms) and a response (10 ms)"
    );
    let retried: Vec<_> = during.iter().filter(|(_, report)| report.attempts.len() > 1).collect();
    assert!(!retried.is_empty(), "no call was retried");
    for (_, report) in &retried {
        let ends = report.attempts.iter().map(|attempt| (&*attempt.label, &attempt.end));
        let ends: Vec<_> = ends.collect();
        assert!(matches!(ends[0], ("b", AttemptEnd::LostRace)));
        assert!(matches!(ends[1], (other, AttemptEnd::Responded) if other != "b"), "{report}");
    }
    assert!(attempt_share(&during, "b") < 0.01, "{}", attempt_share(&during, "b"));
    let registry = fixture.gateway.registry();
    let slow = registry.workers().into_iter().find(|worker| &*worker.label == "b").unwrap();
    assert!(slow.latency() > Some(ms(30)), "{:?}", slow.latency());
    assert_no_false_failure(&fixture).await;

    fixture.handlers[1].set_behavior(HandlerBehavior::Responds(ms(10)));
    run_calls(&client, 2_000).await;
    let after = run_calls(&client, 2_000).await;
    assert!(all_succeeded_within(&after, ms(20)), "calls failed after the worker had recovered");
    assert!(
        (attempt_share(&after, "b") - 0.25).abs() < 0.05,
        "share of the recovered worker: {}",
        attempt_share(&after, "b")
    );
    assert_eq!(fixture.in_flight_calls(), 0);
}

/// The network to the worker is slow, so its heartbeats are late too.
#[tokio::test(start_paused = true)]
async fn keeps_a_worker_with_high_latency_in_the_cluster() {
    let fixture = ComputeCluster::new(4, LoadBalancing::PeakEwma).await;
    let client = fixture.client().with(CallOptions::new().timeout(ms(200)).idempotent(true));
    run_calls(&client, 1_000).await;
    fixture.workers[1].set_extra_latency(ms(245));
    let during = run_calls(&client, 3_000).await;
    assert!(all_succeeded_within(&during, ms(120)));
    assert!(attempt_share(&during, "b") < 0.01, "{}", attempt_share(&during, "b"));
    assert!(
        fixture
            .gateway
            .recorded_events()
            .iter()
            .all(|recorded| !matches!(recorded.event, ClusterEvent::NodeLeft(_)))
    );
    assert_no_false_failure(&fixture).await;
}

/// The call is not retried, because it may have run.
#[tokio::test(start_paused = true)]
async fn reports_an_unknown_outcome_when_a_non_idempotent_call_times_out() {
    let fixture = ComputeCluster::new(4, LoadBalancing::PeakEwma).await;
    fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Responds(ms(500))));
    let client = fixture.client().with(CallOptions::new().timeout(ms(200)));
    let (response, report) = client.call_with_report("compute", "x").await;
    let error = response.unwrap_err();
    assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error:?}");
    assert_eq!(error.reason(), Some(Reason::DeadlineExceeded));
    assert!(
        report.attempts.len() == 1 && fixture.started_calls() == 1 && report.elapsed <= ms(202),
        "{report}"
    );
    tokio::time::sleep(ms(10)).await;
    let running: usize = fixture.handlers.iter().map(super::ComputeHandler::running_calls).sum();
    assert_eq!((running, fixture.in_flight_calls()), (0, 0), "the handler was not cancelled");
}

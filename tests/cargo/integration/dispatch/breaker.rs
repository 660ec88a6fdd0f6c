//! Circuit breakers for workers that keep failing.

use std::time::Duration;

use rpcnet::prelude::*;
use rpcnet_cluster::{CircuitBreaker, CircuitError, CircuitState, LoadBalancing, ResilientClient, Worker};
use tokio::time::Instant;

use super::{ComputeCluster, HandlerBehavior, ms};

/// Sends one call per 10 ms for `duration`, and asserts that all succeed.
async fn assert_calls_succeed_for(client: &ResilientClient, duration: Duration) {
    let (start, mut calls) = (Instant::now(), Vec::new());
    while start.elapsed() < duration {
        let client = client.clone();
        calls.push(tokio::spawn(async move { client.call("compute", "x").await }));
        tokio::time::sleep(ms(10)).await;
    }
    for call in calls {
        assert_eq!(call.await.unwrap().unwrap(), "x");
    }
}

fn worker_by_label(fixture: &ComputeCluster, label: &str) -> Worker {
    fixture.gateway.registry().workers().into_iter().find(|worker| &*worker.label == label).unwrap()
}

/// Returns whether `a`, `b` and `c` are healthy.
fn healthy_workers(fixture: &ComputeCluster) -> [bool; 3] {
    ["a", "b", "c"].map(|label| worker_by_label(fixture, label).is_healthy())
}

#[tokio::test(start_paused = true)]
async fn opens_the_breaker_of_a_failing_worker_and_closes_it_after_a_successful_probe() {
    let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
    let client = fixture.client().with(CallOptions::new().idempotent(true));
    let handler = &fixture.handlers[1];
    assert_calls_succeed_for(&client, ms(300)).await;
    let before = handler.started_calls();
    handler.set_behavior(HandlerBehavior::Panics(ms(1)));
    assert_calls_succeed_for(&client, ms(60)).await;
    assert!(
        handler.started_calls() < before + 4 && healthy_workers(&fixture) == [true; 3],
        "the worker was ejected after a few failures"
    );
    assert_calls_succeed_for(&client, ms(340)).await;
    assert_eq!(healthy_workers(&fixture), [true, false, true], "only worker b should be ejected");
    let ejected = handler.started_calls();
    assert!(ejected <= before + 5, "{} failures", ejected - before);

    // The probe starts after 200 calls, and takes 400 ms while other calls continue.
    handler.set_behavior(HandlerBehavior::Panics(ms(400)));
    assert_calls_succeed_for(&client, ms(2_500)).await;
    assert_eq!(
        (handler.started_calls(), handler.running_calls_peak()),
        (ejected + 1, 1),
        "exactly one probe"
    );
    assert_calls_succeed_for(&client, ms(700)).await;
    assert_eq!(handler.started_calls(), ejected + 1, "the failed probe did not eject the worker again");

    handler.set_behavior(HandlerBehavior::Responds(ms(1)));
    assert_calls_succeed_for(&client, ms(3_000)).await;
    assert_eq!(healthy_workers(&fixture), [true; 3], "a successful probe did not close the breaker");
    // Slow start is over after 10 s.
    tokio::time::sleep(ms(10_000)).await;
    let recovered = handler.started_calls();
    assert_calls_succeed_for(&client, ms(3_000)).await;
    assert!(
        (95..=105).contains(&(handler.started_calls() - recovered)),
        "the recovered worker should receive a third of 300 calls"
    );
    assert_eq!(fixture.in_flight_calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn ignores_a_late_success_of_an_old_call() {
    // The old calls end while the breaker is open, or while its probe is running.
    for takes in [ms(1_400), ms(3_600)] {
        let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
        let client = fixture.client().with(CallOptions::new().idempotent(true));
        let handler = &fixture.handlers[1];
        handler.set_behavior(HandlerBehavior::Responds(takes));
        let old = tokio::spawn({
            let client = client.clone();
            async move { assert_calls_succeed_for(&client, ms(60)).await }
        });
        tokio::time::sleep(ms(600)).await;
        assert_eq!(
            (handler.started_calls(), handler.completed_calls()),
            (2, 0),
            "two calls should be running at worker b"
        );
        handler.set_behavior(HandlerBehavior::Panics(ms(1)));
        assert_calls_succeed_for(&client, ms(500)).await;
        assert_eq!(healthy_workers(&fixture), [true, false, true], "the failures should eject the worker");
        let ejected = handler.started_calls();
        // Makes the probe slow, in case it starts before the old calls end.
        handler.set_behavior(HandlerBehavior::Panics(ms(5_000)));
        let probe = tokio::spawn({
            let (client, done) = (client.clone(), old.abort_handle());
            async move {
                while !done.is_finished() {
                    assert_calls_succeed_for(&client, ms(10)).await;
                }
            }
        });
        old.await.unwrap();
        assert_eq!(
            (handler.completed_calls(), healthy_workers(&fixture)),
            (2, [true, false, true]),
            "the late successes changed the breaker"
        );
        let started_before = handler.started_calls();
        assert_calls_succeed_for(&client, ms(100)).await;
        assert_eq!(handler.started_calls(), started_before, "the open breaker allowed a call");
        assert_eq!(
            handler.started_calls() - ejected,
            usize::from(takes > ms(2_000)),
            "unexpected number of probes"
        );
        probe.abort();
    }
}

/// A breaker without `ResilientClient`, here around direct calls to a worker.
#[tokio::test(start_paused = true)]
async fn wraps_any_future_in_a_circuit_breaker() {
    let fixture = ComputeCluster::new(1, LoadBalancing::RoundRobin).await;
    let (handler, worker) = (&fixture.handlers[0], worker_by_label(&fixture, "a"));
    let breaker =
        CircuitBreaker::builder().consecutive_failures_max(3).open_duration(ms(1_000), ms(8_000)).build();
    let call = || breaker.call(worker.call("compute", "x"), |_| true);
    let fails = async || assert!(matches!(call().await, Err(CircuitError::Failed(_))));

    handler.set_behavior(HandlerBehavior::Panics(ms(1)));
    fails().await;
    fails().await;
    handler.set_behavior(HandlerBehavior::Responds(ms(1)));
    assert!(call().await.is_ok(), "the breaker opened after two failures");
    handler.set_behavior(HandlerBehavior::Panics(ms(1)));
    for _ in 0..3 {
        assert_eq!(breaker.state(), CircuitState::Closed);
        fails().await;
    }
    let mut periods = Vec::new();
    for _ in 0..4 {
        let started_before = handler.started_calls();
        let Err(CircuitError::Open { retry_after }) = call().await else { panic!("the breaker is not open") };
        assert_eq!(
            (breaker.state(), handler.started_calls()),
            (CircuitState::Open, started_before),
            "the open breaker allowed a call"
        );
        periods.push(retry_after);
        tokio::time::sleep(retry_after).await;
        // One call is the probe; the breaker rejects the other.
        let (probe, beside) = tokio::join!(call(), call());
        assert!(
            matches!(probe, Err(CircuitError::Failed(_))) && matches!(beside, Err(CircuitError::Open { .. }))
        );
        assert_eq!(handler.started_calls(), started_before + 1);
    }
    for (period, middle) in periods.iter().zip([1_000, 2_000, 4_000, 8_000]) {
        assert!(*period >= ms(middle / 2) && *period <= ms(middle * 3 / 2), "{periods:?}");
    }
    handler.set_behavior(HandlerBehavior::Responds(ms(1)));
    let Err(CircuitError::Open { retry_after }) = call().await else { panic!("the breaker is not open") };
    tokio::time::sleep(retry_after).await;
    assert!(call().await.is_ok() && breaker.state() == CircuitState::Closed);
}

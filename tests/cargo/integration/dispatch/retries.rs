//! Retries after transient errors: policies, backoff and the budget.

use std::{collections::BTreeSet, time::Duration};

use rpcnet::{Executed, Reason, ServerBuilder, prelude::*};
use rpcnet_cluster::{CallReport, LoadBalancing, Resilience, ResilientClient, testkit::TestNode};

use super::{ComputeCluster, HandlerBehavior, failed_attempts, ms};

/// The failure that all three workers have, one per failure class.
#[derive(Debug, Clone, Copy, PartialEq)]
enum FailureMode {
    /// Class A.
    Killed,
    /// Class B.
    Overloaded,
    /// Class C.
    Hangs,
    /// Class D.
    ReturnsError,
    /// Class E.
    Panics,
    /// Class F.
    UnknownMethod,
}

impl FailureMode {
    /// Causes the failure. Returns the name of the method to call.
    async fn inject(self, fixture: &ComputeCluster) -> &'static str {
        let all = |behavior| fixture.handlers.iter().for_each(|handler| handler.set_behavior(behavior));
        match self {
            FailureMode::Killed => fixture.workers.iter().for_each(TestNode::kill),
            FailureMode::Overloaded => {
                all(HandlerBehavior::Responds(ms(60_000)));
                for worker in fixture.gateway.registry().workers() {
                    tokio::spawn(async move { worker.call("compute", "x").await });
                }
                tokio::time::sleep(ms(10)).await;
            }
            FailureMode::Hangs => all(HandlerBehavior::Responds(ms(60_000))),
            FailureMode::ReturnsError => all(HandlerBehavior::ReturnsError),
            FailureMode::Panics => all(HandlerBehavior::Panics(ms(1))),
            FailureMode::UnknownMethod => return "no such method",
        }
        "compute"
    }
}

fn one_at_a_time(server: ServerBuilder) -> ServerBuilder {
    server.concurrent_calls_max(1).queued_calls_max(0)
}

/// Returns the number of attempts of a call, and the number of times that it ran.
async fn count_attempts(failure: FailureMode, options: CallOptions) -> (usize, usize) {
    let server = if failure == FailureMode::Overloaded { one_at_a_time } else { |server| server };
    let fixture = ComputeCluster::with_settings(3, LoadBalancing::RoundRobin, |node| node, server).await;
    let method = failure.inject(&fixture).await;
    let before = fixture.started_calls();
    let client = fixture.client().ready_timeout(ms(0)).with(options);
    let (response, report) = client.call_with_report(method, "x").await;
    response.unwrap_err();
    assert!(report.elapsed <= ms(2_005), "{failure:?}: {report}");
    (report.attempts.len(), fixture.started_calls() - before)
}

#[tokio::test(start_paused = true)]
async fn retries_only_calls_that_are_safe_to_retry() {
    // Failure, attempts of a non-idempotent and of an idempotent call, and whether each attempt runs.
    let table = [
        (FailureMode::Killed, 3, 3, false),
        (FailureMode::Overloaded, 3, 3, false),
        // The workers reply to pings, and no response shows that the method can be faster.
        (FailureMode::Hangs, 1, 1, true),
        (FailureMode::ReturnsError, 1, 1, true),
        (FailureMode::Panics, 1, 3, true),
        (FailureMode::UnknownMethod, 3, 3, false),
    ];
    for (failure, once, repeatable, runs) in table {
        for (options, attempts) in [
            (CallOptions::new().timeout(ms(2_000)), once),
            (CallOptions::new().timeout(ms(2_000)).idempotent(true), repeatable),
        ] {
            let executions = if runs { attempts } else { 0 };
            assert_eq!(count_attempts(failure, options).await, (attempts, executions), "{failure:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn takes_the_retry_policy_from_the_trait() {
    let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
    fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Panics(ms(1))));
    let compute = super::ComputeClient::new(fixture.client());
    assert_eq!(failed_attempts(&to_untyped_error(compute.square(3).await)).len(), 3);
    assert_eq!(failed_attempts(&to_untyped_error(compute.launch().await)).len(), 1);
    assert_eq!(failed_attempts(&to_untyped_error(compute.charge(Uuid::from_u128(1)).await)).len(), 1);
    assert_eq!(fixture.started_calls(), 5);
}

/// Converts the error of a typed call to that of an untyped call.
fn to_untyped_error<T: std::fmt::Debug>(result: Result<T, CallError<rpcnet::AppError>>) -> CallError {
    match result.unwrap_err() {
        CallError::OutcomeUnknown(status) => CallError::OutcomeUnknown(status),
        CallError::Status(status) => CallError::Status(status),
        other => panic!("{other}"),
    }
}

/// Returns a client whose calls all fail at the only worker.
async fn always_failing_cluster(attempts: u32, settings: Resilience) -> (ComputeCluster, ResilientClient) {
    let fixture = ComputeCluster::new(1, LoadBalancing::RoundRobin).await;
    fixture.handlers[0].set_behavior(HandlerBehavior::Panics(ms(1)));
    let client = fixture
        .client()
        .resilience(settings)
        .attempts_max(attempts)
        .with(CallOptions::new().timeout(ms(30_000)).idempotent(true));
    (fixture, client)
}

/// Returns the wait before each retry.
fn retry_delays(report: &CallReport) -> Vec<Duration> {
    let pairs = report.attempts.windows(2);
    pairs.map(|pair| pair[1].started_after - (pair[0].started_after + pair[0].elapsed)).collect()
}

#[tokio::test(start_paused = true)]
async fn waits_with_exponential_backoff_and_full_jitter() {
    let generous = Resilience::default().retry_ratio(1.0).retries_per_second_min(10_000).throttle(false);
    let settings = generous.backoff(ms(100), ms(800));
    let (_plant, client) = always_failing_cluster(8, settings).await;
    let mut waits: Vec<Vec<Duration>> = vec![Vec::new(); 7];
    for _ in 0..60 {
        let (_, report) = client.call_with_report("compute", "x").await;
        assert_eq!(report.attempts.len(), 8, "{report}");
        for (waits, gap) in waits.iter_mut().zip(retry_delays(&report)) {
            waits.push(gap);
        }
    }
    for (waits, most) in waits.iter().zip([100, 200, 400, 800, 800, 800, 800].map(ms)) {
        // Test time has a resolution of one millisecond.
        let longest = waits.iter().max().copied().unwrap();
        assert!(longest <= most + ms(2) && longest > most / 2, "up to {most:?}: {waits:?}");
        let different: BTreeSet<_> = waits.iter().map(Duration::as_millis).collect();
        assert!(different.len() > 25, "the retries are not spread: {waits:?}");
        let mean = waits.iter().sum::<Duration>() / waits.len() as u32;
        assert!(mean > most * 3 / 10 && mean < most * 7 / 10, "mean wait of {mean:?}, maximum {most:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn does_not_retry_or_wait_beyond_the_deadline() {
    let generous = Resilience::default().retry_ratio(1.0).retries_per_second_min(10_000).throttle(false);
    let (_plant, client) = always_failing_cluster(1_000, generous.backoff(ms(100), ms(5_000))).await;
    for timeout in [50, 300, 1_000, 3_000].map(ms) {
        let client = client.with(CallOptions::new().timeout(timeout));
        let (response, report) = client.call_with_report("compute", "x").await;
        assert_eq!(response.unwrap_err().executed(), Executed::Yes);
        assert!(report.elapsed <= timeout + ms(1), "{timeout:?}: {report}");
        assert!(report.attempts.iter().all(|attempt| attempt.started_after < timeout), "{report}");
    }
}

#[tokio::test(start_paused = true)]
async fn keeps_all_retries_within_the_budget() {
    let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
    fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Panics(ms(1))));
    let client = fixture.client().with(CallOptions::new().timeout(ms(2_000)).idempotent(true));
    let (calls, mut exhausted) = (1_000, 0);
    for _ in 0..calls {
        let error = client.call("compute", "x").await.unwrap_err();
        assert_eq!(error.reason(), Some(Reason::Panicked), "the original error was replaced: {error}");
        exhausted += usize::from(error.to_string().contains("retry_budget_exhausted"));
        tokio::time::sleep(ms(2)).await;
    }
    // All calls run within ten seconds: the budget allows 20 % of the calls, plus 3 retries per second.
    let retries = fixture.started_calls() - calls;
    assert!(retries <= calls / 5 + 30 && retries > calls / 10, "{retries} retries of {calls} calls");
    assert!(exhausted > calls / 2, "only {exhausted} errors mention the exhausted retry budget");
}

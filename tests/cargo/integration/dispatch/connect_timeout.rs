//! The time that a call spends on connecting to an unresponsive worker.

use std::time::Duration;

use rpcnet::{Reason, prelude::*};
use rpcnet_cluster::{AttemptEnd, CallReport, LoadBalancing, ResilientClient};

use super::{ComputeCluster, HandlerBehavior, ms};

/// Makes calls until the first attempt of one goes to worker `b`.
async fn call_worker_b_first(client: &ResilientClient) -> (Result<bytes::Bytes, CallError>, CallReport) {
    for _ in 0..3 {
        let (response, report) = client.call_with_report("compute", "x").await;
        if &*report.attempts[0].label == "b" {
            return (response, report);
        }
    }
    panic!("no call was sent to worker b first");
}

/// Returns the duration of the first attempt and the reason of its failure.
fn first_attempt(report: &CallReport) -> (Duration, Reason) {
    let AttemptEnd::Failed(status) = &report.attempts[0].end else { panic!("{report}") };
    (report.attempts[0].elapsed, status.reason())
}

/// Allows for the millisecond resolution of test time.
fn is_about(elapsed: Duration, expected: Duration) -> bool {
    (expected - ms(2)..=expected + ms(5)).contains(&elapsed)
}

#[tokio::test(start_paused = true)]
async fn limits_connecting_and_starts_a_backup_before_the_deadline() {
    let default_options = CallOptions::new();
    let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
    fixture.cluster.disconnect(&fixture.gateway, &fixture.workers[1]);
    let (response, report) = call_worker_b_first(&fixture.client().with(default_options.clone())).await;
    assert_eq!(response.unwrap(), "x", "the call was not retried after a failed connect");
    let (connect, why) = first_attempt(&report);
    assert_eq!(why, Reason::ConnectFailed);

    let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
    // The backup needs the usual response time, because the worker replies to pings.
    fixture.client().call("compute", "x").await.unwrap();
    fixture.handlers[1].set_behavior(HandlerBehavior::Responds(ms(60_000)));
    let (response, report) =
        call_worker_b_first(&fixture.client().with(default_options.clone().idempotent(true))).await;
    assert_eq!(response.unwrap(), "x", "the idempotent call was not retried");
    assert!(matches!(report.attempts[0].end, AttemptEnd::LostRace), "{report}");
    let backup = report.attempts[1].started_after;

    fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Responds(ms(60_000))));
    let mut total = Duration::ZERO;
    for options in [default_options.clone(), default_options.idempotent(true)] {
        let (response, report) = fixture.client().with(options).call_with_report("compute", "x").await;
        let error = response.unwrap_err();
        assert!(matches!(&error, CallError::OutcomeUnknown(_)), "{error:?}");
        assert_eq!(error.reason(), Some(Reason::DeadlineExceeded));
        total = report.elapsed;
        assert!(is_about(total, CallOptions::TIMEOUT_DEFAULT), "{total:?}");
    }
    assert!(is_about(connect, ms(1_000)) && is_about(backup, ms(5_000)), "{connect:?}, {backup:?}");
    assert!(connect < backup && backup < total);
    tokio::time::sleep(ms(10)).await;
    let running: usize = fixture.handlers.iter().map(super::ComputeHandler::running_calls).sum();
    assert_eq!((running, fixture.in_flight_calls()), (0, 0), "a handler was not cancelled");
}

#[tokio::test(start_paused = true)]
async fn scales_the_connect_timeout_with_the_deadline() {
    for timeout in [40, 300, 1_000, 3_000].map(ms) {
        let fixture = ComputeCluster::new(3, LoadBalancing::RoundRobin).await;
        fixture.cluster.disconnect(&fixture.gateway, &fixture.workers[1]);
        let options = CallOptions::new().timeout(timeout).idempotent(true);
        let (response, report) = call_worker_b_first(&fixture.client().with(options)).await;
        assert_eq!(response.unwrap(), "x", "{timeout:?}: {report}");
        let (connect, _) = first_attempt(&report);
        assert!(connect <= timeout / 2 + ms(2), "connecting took more than half of {timeout:?}: {report}");
        assert!(report.elapsed < timeout, "{timeout:?}: {report}");
    }
}

//! Tests of call reports.

use std::sync::Arc;

use parking_lot::Mutex;
use rpcnet::{CallOptions, Reason};

use super::{
    hedging::{HandlerBehaviour, start_workers},
    test_workers::{TestWorkers, ms},
};
use crate::{AttemptEnd, CallReport, Hedge, LoadBalancing};

/// Returns how each attempt ended, and whether it was a hedge. Workers and times depend on random numbers.
fn attempt_ends(report: &CallReport) -> Vec<(&'static str, bool)> {
    let end = |end: &AttemptEnd| match end {
        AttemptEnd::Responded => "responded",
        AttemptEnd::Failed(_) => "failed",
        AttemptEnd::LostRace => "cancelled",
    };
    report.attempts.iter().map(|attempt| (end(&attempt.end), attempt.is_hedge)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_successful_call_has_a_report_with_attempts_hedges_and_waits() {
    let behaviour = |nth, _| match nth {
        0 | 1 => HandlerBehaviour::Panic,
        2 => HandlerBehaviour::RespondAfter(ms(900)),
        _ => HandlerBehaviour::RespondAfter(ms(10)),
    };
    let (workers, _) = start_workers(4, behaviour).await;
    let options = CallOptions::new().timeout(ms(8_000)).idempotent(true);
    let (result, report) = workers
        .client()
        .attempts_max(4)
        .hedge(Hedge::After(ms(50)))
        .with(options)
        .call_with_report("run", vec![])
        .await;
    assert_eq!(result.expect("the last attempt succeeds")[0], 3);
    assert_eq!(
        attempt_ends(&report),
        [("failed", false), ("failed", false), ("cancelled", false), ("responded", true)]
    );
    assert!(report.is_hedged() && report.failure.is_none());
    assert!(
        report.wait_time > ms(0) && report.wait_time <= ms(100),
        "the delay before the third attempt: {:?}",
        report.wait_time
    );
    let hedge = &report.attempts[3];
    assert!(
        hedge.started_after >= report.attempts[2].started_after + ms(50)
            && report.elapsed >= hedge.started_after + hedge.elapsed
    );
    assert!(report.to_string().contains("(hedge) responded after"), "{report}");
}

#[tokio::test(start_paused = true)]
async fn the_callback_gets_a_report_of_each_call() {
    let workers = TestWorkers::with_workers(1..=2, LoadBalancing::RoundRobin).await;
    let reports = Arc::<Mutex<Vec<CallReport>>>::default();
    let sink = Arc::clone(&reports);
    let client = workers.client().on_call_report(move |report| sink.lock().push(report.clone()));
    client.call("whoami", vec![]).await.expect("the worker responds");
    client.call("no such method", vec![]).await.expect_err("the method does not exist");
    let reports = reports.lock();
    assert_eq!(attempt_ends(&reports[0]), [("responded", false)]);
    assert_eq!(attempt_ends(&reports[1]), [("failed", false); 2]);
    let failure = reports[1].failure.as_ref().expect("the call failed");
    assert_eq!(failure.reason(), Reason::UnknownMethod);
}

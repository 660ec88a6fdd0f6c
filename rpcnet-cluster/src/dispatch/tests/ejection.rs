//! Tests of workers that are ejected because their calls fail.

use rpcnet::CallOptions;

use super::{
    hedging::{Executions, HandlerBehaviour, start_workers},
    test_workers::ms,
};

/// Returns how often a worker was called.
fn call_count(executions: &Executions, worker: u8) -> usize {
    executions.lock().iter().filter(|(number, _)| *number == worker).count()
}

#[tokio::test(start_paused = true)]
async fn a_failing_worker_gets_only_probes() {
    let behaviour =
        |_, worker| if worker == 1 { HandlerBehaviour::Panic } else { HandlerBehaviour::RespondAfter(ms(5)) };
    let (workers, executions) = start_workers(4, behaviour).await;
    let client = workers.client().with(CallOptions::new().idempotent(true));
    for _ in 0..1_000 {
        client.call("run", vec![]).await.expect("another worker responds");
        tokio::time::sleep(ms(10)).await;
    }
    let call_count = call_count(&executions, 1);
    assert!((6..=10).contains(&call_count), "four failures, then a probe every few seconds: {call_count}");
    assert!(workers.worker(1).is_degraded());
}

#[tokio::test(start_paused = true)]
async fn a_recovered_worker_gets_its_share_after_one_successful_probe() {
    let (workers, executions) = start_workers(2, |index, worker| {
        if worker == 1 && index < 30 {
            HandlerBehaviour::Panic
        } else {
            HandlerBehaviour::RespondAfter(ms(5))
        }
    })
    .await;
    let client = workers.client().with(CallOptions::new().idempotent(true));
    for _ in 0..400 {
        client.call("run", vec![]).await.expect("another worker responds");
        tokio::time::sleep(ms(10)).await;
    }
    assert!(workers.worker(1).is_healthy());
    // Slow start is over after 10 s.
    tokio::time::sleep(ms(10_000)).await;
    let before = call_count(&executions, 1);
    for _ in 0..100 {
        client.call("run", vec![]).await.expect("the call succeeds");
    }
    assert_eq!(call_count(&executions, 1) - before, 50);
}

#[tokio::test(start_paused = true)]
async fn no_worker_is_ejected_when_all_fail() {
    let (workers, executions) = start_workers(6, |_, _| HandlerBehaviour::Panic).await;
    let client = workers.client().attempts_max(1).with(CallOptions::new().idempotent(true));
    for _ in 0..600 {
        client.call("run", vec![]).await.expect_err("all workers panic");
    }
    let counts: Vec<usize> = (1..=6).map(|worker| call_count(&executions, worker)).collect();
    assert_eq!(counts, [100; 6]);
}

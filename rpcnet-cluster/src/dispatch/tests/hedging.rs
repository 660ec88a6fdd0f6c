//! Tests of hedged calls.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use rpcnet::{AppError, CallOptions, Server};
use tokio::time::Instant;

use super::test_workers::{TestWorkers, let_tasks_run, ms, worker_ip};
use crate::{
    Hedge, LoadBalancing, ResilientClient, membership::ClusterEvent::NodeJoined, registry::testing::node,
};

/// The executions of the method `run`, in the order of their start: the worker and the state.
pub(super) type Executions = Arc<Mutex<Vec<(u8, ExecutionStage)>>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExecutionStage {
    Started,
    Finished,
    Cancelled,
}

struct ExecutionGuard(Executions, usize);

impl Drop for ExecutionGuard {
    fn drop(&mut self) {
        let stage = &mut self.0.lock()[self.1].1;
        if *stage == ExecutionStage::Started {
            *stage = ExecutionStage::Cancelled;
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum HandlerBehaviour {
    RespondAfter(Duration),
    Panic,
}

/// Starts workers with a method `run`. `behaviour` gets the number of the execution and of the worker. The method responds
/// with the number of the execution.
pub(super) async fn start_workers(
    worker_count: u8,
    behaviour: impl Fn(usize, u8) -> HandlerBehaviour + Copy + Send + Sync + 'static,
) -> (TestWorkers, Executions) {
    // The times of probes and backoffs have a jitter.

    let (workers, executions) =
        (TestWorkers::with_workers([], LoadBalancing::RoundRobin).await, Executions::default());
    for number in 1..=worker_count {
        let executions = Arc::clone(&executions);
        let handler = move |_: Bytes| {
            let mut list = executions.lock();
            let index = list.len();
            list.push((number, ExecutionStage::Started));
            let guard = ExecutionGuard(Arc::clone(&executions), index);
            async move {
                match behaviour(index, number) {
                    HandlerBehaviour::RespondAfter(delay) => tokio::time::sleep(delay).await,
                    HandlerBehaviour::Panic => panic!("on purpose"),
                }
                guard.0.lock()[index].1 = ExecutionStage::Finished;
                Ok::<_, AppError>(Bytes::from(vec![index as u8]))
            }
        };
        let server =
            Server::builder().transport(workers.network.host(worker_ip(number))).register("run", handler);
        tokio::spawn(
            server.bind(SocketAddr::new(worker_ip(number), 80)).await.expect("the port is free").serve(),
        );
        workers.membership.send(NodeJoined(node(number, 1)));
    }
    let_tasks_run().await;
    (workers, executions)
}

/// Starts two workers. The first execution behaves differently from all others.
async fn start_two_workers(first: HandlerBehaviour, others: HandlerBehaviour) -> (TestWorkers, Executions) {
    start_workers(2, move |index, _| if index == 0 { first } else { others }).await
}

fn execution_stages(executions: &Executions) -> Vec<ExecutionStage> {
    executions.lock().iter().map(|(_, stage)| *stage).collect()
}

use ExecutionStage::{Cancelled, Finished};

const SLOW: HandlerBehaviour = HandlerBehaviour::RespondAfter(ms(5_000));
const QUICK: HandlerBehaviour = HandlerBehaviour::RespondAfter(ms(10));

fn hedging_client(workers: &TestWorkers, after: u64) -> ResilientClient {
    let options = CallOptions::new().timeout(ms(8_000)).idempotent(true);
    workers.client().hedge(Hedge::After(ms(after))).attempts_max(2).with(options)
}

#[tokio::test(start_paused = true)]
async fn the_hedge_responds_and_the_first_attempt_is_cancelled_at_its_worker() {
    let (workers, executions) = start_two_workers(SLOW, QUICK).await;
    let started_at = Instant::now();
    let response =
        hedging_client(&workers, 50).call("run", vec![]).await.expect("the second worker responds");
    let elapsed = started_at.elapsed();
    assert_eq!(response[0], 1);
    assert!(
        elapsed >= ms(60) && elapsed < ms(100),
        "hedged after 50 ms, response after another 10 ms: {elapsed:?}"
    );
    let_tasks_run().await;
    assert_eq!(execution_stages(&executions), [Cancelled, Finished], "the slow handler was cancelled");
    let called: Vec<_> = executions.lock().iter().map(|(worker, _)| *worker).collect();
    assert_ne!(called[0], called[1], "the hedge goes to another worker");
    assert_eq!(workers.in_flight(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_call_with_a_fast_response_is_not_hedged() {
    let (workers, executions) = start_two_workers(QUICK, QUICK).await;
    hedging_client(&workers, 50).call("run", vec![]).await.expect("the call succeeds");
    assert_eq!(execution_stages(&executions), [Finished]);
}

#[tokio::test(start_paused = true)]
async fn a_failure_of_the_hedge_does_not_end_the_call() {
    let (workers, executions) =
        start_two_workers(HandlerBehaviour::RespondAfter(ms(300)), HandlerBehaviour::Panic).await;
    let response =
        hedging_client(&workers, 50).call("run", vec![]).await.expect("the first attempt succeeds");
    assert_eq!((response[0], execution_stages(&executions)), (0, vec![Finished, Cancelled]));
}

#[tokio::test(start_paused = true)]
async fn the_hedge_continues_when_the_first_attempt_fails() {
    let (workers, executions) = start_two_workers(SLOW, HandlerBehaviour::RespondAfter(ms(300))).await;
    let client = hedging_client(&workers, 50);
    let call = tokio::spawn(async move { client.call("run", vec![]).await });
    tokio::time::sleep(ms(100)).await;
    let first = executions.lock()[0].0;
    workers.kill(first);
    assert_eq!(call.await.expect("no panic").expect("the hedge succeeds")[0], 1);
    assert_eq!(executions.lock().len(), 2, "the hedge replaced the retry");
    assert_eq!(workers.in_flight(), 0);
}

#[tokio::test(start_paused = true)]
async fn calls_that_are_not_idempotent_are_not_hedged() {
    let (workers, executions) = start_two_workers(HandlerBehaviour::RespondAfter(ms(300)), QUICK).await;
    let options = CallOptions::new().timeout(ms(8_000));
    workers
        .client()
        .hedge(Hedge::After(ms(1)))
        .with(options)
        .call("run", vec![])
        .await
        .expect("the call succeeds");
    assert_eq!(execution_stages(&executions), [Finished]);
}

#[tokio::test(start_paused = true)]
async fn hedges_are_limited_when_all_workers_are_slow() {
    let (workers, executions) = start_workers(2, |_, _| HandlerBehaviour::RespondAfter(ms(100))).await;
    let client = hedging_client(&workers, 20);
    for _ in 0..400 {
        client.call("run", vec![]).await.expect("the call succeeds");
    }
    let count = executions.lock().len();
    assert!(count > 400 && count <= 400 + 10 + 400 / 20, "{count} executions of 400 calls");
    assert_eq!(workers.in_flight(), 0);
}

#[tokio::test(start_paused = true)]
async fn calls_are_hedged_after_the_p95_of_their_method() {
    // One in thirty takes fifty times as long.
    let (workers, executions) =
        start_workers(
            3,
            |index, _| if index % 30 == 29 { HandlerBehaviour::RespondAfter(ms(500)) } else { QUICK },
        )
        .await;
    let client = workers.client().hedge(Hedge::AtP95).with(CallOptions::new().idempotent(true));
    let mut elapsed = Vec::new();
    for _ in 0..1_000 {
        let started_at = Instant::now();
        client.call("run", vec![]).await.expect("the call succeeds");
        elapsed.push(started_at.elapsed());
    }
    let count_slow = |calls: &[Duration]| calls.iter().filter(|elapsed| **elapsed > ms(100)).count();
    assert_eq!(count_slow(&elapsed[..100]), 3, "there are too few samples for a hedge");
    assert_eq!(count_slow(&elapsed[100..]), 0, "all slow calls are hedged");
    assert!(executions.lock().len() <= 1_040, "{} executions", executions.lock().len());
}

#[tokio::test(start_paused = true)]
async fn cancelled_calls_do_not_stay_in_flight() {
    let (workers, executions) = start_two_workers(SLOW, SLOW).await;
    let client = hedging_client(&workers, 5);
    let mut random = fastrand::Rng::with_seed(7);
    for _ in 0..500 {
        let (client, timeout) = (client.clone(), ms(random.u64(0..20)));
        let call =
            tokio::spawn(async move { tokio::time::timeout(timeout, client.call("run", vec![])).await });
        if random.bool() {
            tokio::time::sleep(ms(random.u64(0..3))).await;
            call.abort();
        }
    }
    tokio::time::sleep(ms(100)).await;
    assert_eq!(workers.in_flight(), 0);
    let stages = execution_stages(&executions);
    assert!(
        stages.len() > 200 && stages.iter().all(|stage| *stage == Cancelled),
        "each handler was cancelled"
    );
}

//! Tests of calls to all workers.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use rpcnet::{CallError, CallInvoker, CallOptions, Executed, Metadata, Reason};
use tokio::time::Instant;

use super::{
    generated_client::{LedgerClient, start_ledgers},
    test_workers::{TestWorkers, let_tasks_run, ms},
};
use crate::{
    LoadBalancing, Worker,
    base::DRAINING_TAG,
    membership::ClusterEvent::{NodeJoined, NodeSuspected, TagsChanged},
    registry::testing::node,
};

async fn work(worker: Worker) -> Result<Bytes, CallError> {
    worker.call("work", "").await
}

fn outcomes(results: Vec<(Worker, Result<Bytes, CallError>)>) -> Vec<Result<u8, (Reason, Executed)>> {
    let failure = |error: CallError| (error.reason().unwrap(), error.executed());
    results.into_iter().map(|(_, result)| result.map(|response| response[0]).map_err(failure)).collect()
}

#[tokio::test(start_paused = true)]
async fn each_worker_has_one_result_by_the_deadline_despite_kills_partitions_and_a_slow_worker() {
    let workers = TestWorkers::with_workers(1..=7, LoadBalancing::PeakEwma).await;
    let (client, started_at) = (workers.client(), Instant::now());
    workers.kill(2);
    workers.block_packets(3);
    let broadcast = client.broadcast("role=worker", |worker| async move {
        worker.call(if &*worker.label == "worker-6" { "hang" } else { "work" }, "").await
    });
    let (results, ()) = tokio::join!(broadcast.unwrap().timeout(ms(500)), async {
        tokio::time::sleep(ms(50)).await;
        workers.kill(4);
        workers.block_packets(5);
    });
    assert_eq!(started_at.elapsed(), ms(500));
    let not_sent = Err((Reason::ConnectFailed, Executed::No));
    let [lost, timed_out] =
        [Reason::ConnectionLost, Reason::DeadlineExceeded].map(|reason| Err((reason, Executed::Unknown)));
    assert_eq!(outcomes(results), [Ok(1), not_sent, not_sent, lost, timed_out, timed_out, Ok(7)]);
    assert_eq!((workers.call_count.load(Ordering::Relaxed), workers.in_flight()), (5, 0));
}

#[tokio::test(start_paused = true)]
async fn concurrency_is_limited_and_suspected_workers_are_called_last() {
    let workers = TestWorkers::with_workers(1..=5, LoadBalancing::PeakEwma).await;
    workers.membership.send(NodeSuspected { node: node(1, 1), phi: 9.0 });
    let_tasks_run().await;
    let results = workers.client().broadcast("role", work).unwrap().concurrency_max(2).timeout(ms(150)).await;
    let [not_called, running] =
        [Executed::No, Executed::Unknown].map(|executed| Err((Reason::DeadlineExceeded, executed)));
    assert_eq!(outcomes(results), [not_called, Ok(2), Ok(3), running, running]);
    assert_eq!(workers.call_count.load(Ordering::Relaxed), 4);
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_reaches_all_workers_that_match_both_selectors_and_are_not_draining() {
    let workers = TestWorkers::with_workers(1..=100, LoadBalancing::PeakEwma).await;
    for (number, tag) in [(1, "gpu"), (2, "canary"), (3, DRAINING_TAG)] {
        let mut node = node(number, 1);
        Arc::make_mut(&mut node.tags).insert(tag.into(), "true".into());
        workers.membership.send(TagsChanged(node));
    }
    let_tasks_run().await;
    let client = workers.client().select("!gpu").unwrap();
    let results = client.broadcast("!canary", work).unwrap().concurrency_max(0).timeout(Duration::MAX).await;
    assert_eq!(outcomes(results), Vec::from_iter((4..=100).map(Ok)));
}

#[tokio::test(start_paused = true)]
async fn a_broadcast_waits_for_the_first_workers() {
    let workers = TestWorkers::with_workers([], LoadBalancing::PeakEwma).await;
    let client = workers.client();
    assert!(client.broadcast("role", work).unwrap().await.is_empty());
    let (results, ()) = tokio::join!(client.broadcast("role", work).unwrap(), async {
        tokio::time::sleep(ms(1_000)).await;
        workers.start_worker(1).await;
        workers.membership.send(NodeJoined(node(1, 1)));
    });
    assert_eq!(outcomes(results), [Ok(1)]);
}

#[tokio::test(start_paused = true)]
async fn generated_clients_in_a_spawned_broadcast_have_the_options_of_the_client() {
    let (workers, _, _) = start_ledgers().await;
    let options = CallOptions::new().timeout(ms(700)).metadata(Metadata::default());
    let client = workers.client().with(options.clone());
    let started_at = Instant::now();
    let task = tokio::spawn(async move {
        let broadcast = client.broadcast("role=worker", |worker| async {
            assert_eq!(worker.default_options(), options.clone().timeout(ms(700) - started_at.elapsed()));
            LedgerClient::new(worker).whoami().await
        });
        broadcast.unwrap().await
    });
    assert_eq!(Vec::from_iter(task.await.unwrap().into_iter().map(|(_, result)| result.unwrap())), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_process_with_two_entries_in_the_registry_is_called_once() {
    let workers = TestWorkers::with_workers(1..=2, LoadBalancing::PeakEwma).await;
    let mut predecessor = node(3, 1);
    predecessor.rpc_addr = node(2, 1).rpc_addr;
    workers.membership.send(NodeJoined(predecessor));
    let_tasks_run().await;
    assert_eq!(outcomes(workers.client().broadcast("role", work).unwrap().await), [Ok(1), Ok(2)]);
    assert_eq!(workers.call_count.load(Ordering::Relaxed), 2);
}

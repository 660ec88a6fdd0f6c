//! Tests of rolling upgrades, in which only some workers have a method.

use std::sync::{
    Arc,
    atomic::{AtomicU32, AtomicUsize, Ordering},
};

use futures_util::future::join_all;
use rpcnet::{Executed, Reason, prelude::*};

use super::{
    generated_client::{LedgerClient, start_ledger},
    test_workers::{TestWorkers, let_tasks_run},
};
use crate::{
    LoadBalancing, ResilientClient, WorkerRegistry, membership::ClusterEvent::NodeJoined,
    registry::testing::node,
};

/// Restarts a worker with the service `Ledger`.
async fn upgrade(workers: &TestWorkers, number: u8, bookings: &Arc<AtomicU32>) {
    workers.kill(number);
    start_ledger(workers, number, bookings).await;
    workers.membership.send(NodeJoined(node(number, 2)));
    let_tasks_run().await;
}

#[tokio::test(start_paused = true)]
async fn no_call_to_a_new_method_fails_during_a_rolling_upgrade() {
    for (count, balancing) in
        [(3, LoadBalancing::PeakEwma), (50, LoadBalancing::PeakEwma), (50, LoadBalancing::RoundRobin)]
    {
        let workers = TestWorkers::with_workers(1..=count, balancing).await;
        let ledger = LedgerClient::new(workers.client().attempts_max(1));
        for upgraded in 1..=count {
            upgrade(&workers, upgraded, &Arc::default()).await;
            for response in join_all((0..20).map(|_| ledger.whoami())).await {
                assert!(response.expect("a worker has the method") <= upgraded);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn keyed_calls_of_two_clients_run_once_while_some_workers_lack_the_method() {
    let (workers, bookings) =
        (TestWorkers::with_workers(1..=10, LoadBalancing::PeakEwma).await, Arc::default());
    upgrade(&workers, 3, &bookings).await;
    upgrade(&workers, 7, &bookings).await;
    let [first, second] = [workers.client(), workers.client()].map(LedgerClient::new);
    for id in (1..=30).map(Uuid::from_u128) {
        assert_eq!(first.book(id, 100).await.unwrap(), second.book(id, 100).await.unwrap());
    }
    assert_eq!(bookings.load(Ordering::Relaxed), 30);
}

#[tokio::test(start_paused = true)]
async fn a_worker_gets_no_further_call_to_a_missing_method_until_it_restarts() {
    for is_static in [false, true] {
        let workers = TestWorkers::with_workers(1..=2, LoadBalancing::PeakEwma).await;
        let list = WorkerRegistry::static_list(["10.0.0.1:80", "10.0.0.2:80"])
            .transport(workers.network.host([10, 0, 0, 9]));
        let client = if is_static { ResilientClient::new(list.build()) } else { workers.client() };
        let attempts = Arc::new(AtomicUsize::new(0));
        let reported = Arc::clone(&attempts);
        let ledger = LedgerClient::new(
            client.on_call_report(move |report| reported.store(report.attempts.len(), Ordering::Relaxed)),
        );
        for expected_attempts in [2, 0] {
            let error = ledger.whoami().await.unwrap_err();
            assert_eq!((error.reason(), error.executed()), (Some(Reason::UnknownMethod), Executed::No));
            assert!(error.to_string().contains("no worker has the method"), "{error}");
            assert_eq!(attempts.load(Ordering::Relaxed), expected_attempts);
        }
        client.call("whoami", "").await.expect("the workers still get calls to other methods");
        upgrade(&workers, 2, &Arc::default()).await;
        assert_eq!([ledger.whoami().await.unwrap(), ledger.whoami().await.unwrap()], [2, 2]);
    }
}

#[rpc_trait]
trait Uploads {
    async fn count(&self, header: Vec<u8>, chunks: Streaming<u32>) -> rpcnet::Result<usize>;
}

struct UploadHandler;

impl Uploads for UploadHandler {
    async fn count(&self, _header: Vec<u8>, chunks: Streaming<u32>) -> rpcnet::Result<usize> {
        Ok(futures_util::StreamExt::count(chunks).await)
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_to_a_new_method_keeps_its_items_for_the_worker_that_has_it() {
    // The longer arguments need several frames.
    for header_len in [0, 100_000] {
        let workers = TestWorkers::with_workers(1..=2, LoadBalancing::RoundRobin).await;
        let server = rpcnet::Server::builder().service(UploadsServer::new(UploadHandler));
        tokio::spawn(
            server.transport(workers.network.host([10, 0, 0, 3])).bind("10.0.0.3:80").await.unwrap().serve(),
        );
        workers.membership.send(NodeJoined(node(3, 1)));
        let_tasks_run().await;
        let uploads = UploadsClient::new(workers.client());
        for _ in 0..3 {
            assert_eq!(uploads.count(vec![0; header_len], Streaming::iter(0..5)).await.unwrap(), 5);
        }
    }
}

//! Tests of clusters in which a client uses a subset of the workers, and of bursts.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use futures_util::future::join_all;
use rpcnet::{CallOptions, MethodId, prelude::*};

use super::{
    generated_client::{LedgerClient, start_ledger},
    test_workers::{TestWorkers, let_tasks_run, ms},
};
use crate::{
    Balancer, LoadBalancing, ResilientClient,
    balance::pick_by_request_id,
    base::Node,
    dispatch::{attempt_recorder::now, methods::Methods, selection::WorkerSelection, settings::Resilience},
    membership::ClusterEvent::{NodeJoined, NodeSuspected},
    registry::testing::node,
};

/// Makes 500 calls one after the other, and returns the workers that responded.
async fn used_workers(client: &ResilientClient) -> BTreeSet<u8> {
    let mut used = BTreeSet::new();
    for _ in 0..500 {
        used.insert(client.call("work", "").await.expect("a worker responds")[0]);
    }
    used
}

/// Makes calls at the same time, and returns the number of workers that responded.
async fn workers_of_concurrent_calls(client: &ResilientClient, method: &str, calls: usize) -> usize {
    let responses = join_all((0..calls).map(|_| client.call(method, ""))).await;
    BTreeSet::from_iter(responses.into_iter().map(|response| response.expect("a worker responds"))).len()
}

/// Returns the workers among which the clients select at this moment.
fn subset(workers: &TestWorkers) -> BTreeSet<u8> {
    let methods = Arc::new(Methods::new(Resilience::default()));
    let selection = WorkerSelection::new(workers.registry.clone(), None, methods);
    let snapshot = workers.registry.snapshot();

    let indexes = selection.subset_indexes(now(), &snapshot, MethodId::from_name("work"), |_| true).unwrap();
    indexes.iter().map(|index| snapshot.workers[*index].id.as_uuid().as_u128() as u8).collect()
}

fn connection_count(workers: &TestWorkers) -> usize {
    workers.registry.workers().iter().filter(|worker| worker.endpoint().channel().is_connected()).count()
}

#[tokio::test(start_paused = true)]
async fn clients_of_a_registry_share_a_subset_unless_the_balancer_needs_all_workers() {
    for (balancer, expected) in [
        (Balancer::default(), 16),
        (Balancer::default().subset_size(0), 2),
        (Balancer::new(LoadBalancing::LeastConnections), 16),
        (Balancer::new(LoadBalancing::RoundRobin).subset_size(usize::MAX), 40),
        (Balancer::new(LoadBalancing::Weighted), 40),
    ] {
        let workers = TestWorkers::with_workers(1..=40, balancer.clone()).await;
        used_workers(&workers.client()).await;
        used_workers(&workers.client()).await;
        assert_eq!(workers.connect_count.load(Ordering::Relaxed), expected, "{balancer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn members_with_the_same_role_divide_the_workers_among_them() {
    let mut all_used = BTreeSet::new();
    for own in 101..=103 {
        let workers = TestWorkers::with_workers(1..=48, Balancer::default().for_node(node(own, 1).id)).await;
        (101..=103).for_each(|number| {
            workers.membership.send(NodeJoined(Node { rpc_addr: None, ..node(number, 1) }));
        });
        let_tasks_run().await;
        all_used.extend(used_workers(&workers.client()).await);
    }
    assert_eq!(all_used.len(), 48);
}

#[tokio::test(start_paused = true)]
async fn a_subset_of_stopped_and_suspected_workers_is_replaced() {
    for seed in 0..3 {
        let workers = TestWorkers::with_seed(seed, 1..=60, LoadBalancing::PeakEwma).await;
        let client = workers.client();
        let before = used_workers(&client).await;
        before.iter().take(8).for_each(|number| workers.kill(*number));
        for number in before.iter().skip(8) {
            workers.membership.send(NodeSuspected { node: node(*number, 1), phi: 9.0 });
        }
        let_tasks_run().await;
        assert!(used_workers(&client).await.is_disjoint(&before));

        // A stopped worker has its place again whenever it is due for a probe, so all of them are probed first.
        for number in before.iter().take(8) {
            workers.worker(*number).call("whoami", "").await.unwrap_err();
        }
        let after = subset(&workers);
        assert!(after.is_disjoint(&before) && after.len() == 16, "{before:?}, then {after:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_subset_grows_under_load_and_its_idle_connections_close_afterwards() {
    let workers = TestWorkers::with_workers(1..=100, LoadBalancing::PeakEwma).await;
    assert!(workers_of_concurrent_calls(&workers.client(), "work", 100).await >= 60);
    tokio::time::sleep(ms(121_000)).await;
    assert_eq!(connection_count(&workers), 16);
    assert!(workers.registry.workers().iter().all(crate::Worker::is_healthy));
}

#[tokio::test(start_paused = true)]
async fn connections_with_long_calls_stay_open() {
    let workers = TestWorkers::with_workers(1..=40, LoadBalancing::LeastConnections).await;
    let client = workers.client().with(CallOptions::new().timeout(ms(2_000_000)));
    assert_eq!(workers_of_concurrent_calls(&client, "hang", 40).await, 40);
}

#[tokio::test(start_paused = true)]
async fn request_ids_and_affinity_keys_select_among_all_workers() {
    let (workers, bookings) =
        (TestWorkers::with_workers([], LoadBalancing::Consistent).await, Arc::default());
    for number in 1..=40 {
        start_ledger(&workers, number, &bookings).await;
        workers.membership.send(NodeJoined(node(number, 1)));
    }
    tokio::time::sleep(ms(11_000)).await;
    let (client, all, mut key_owners) = (workers.client(), workers.registry.workers(), BTreeSet::new());
    let candidates: Vec<_> = all.iter().map(|worker| worker.candidate(std::time::Instant::now())).collect();
    for id in (1..=400).map(Uuid::from_u128) {
        let number = LedgerClient::new(client.clone()).book(id, 100).await.unwrap();
        assert_eq!(usize::from(number), pick_by_request_id(id, &candidates) + 1);
        key_owners.insert(LedgerClient::new(client.affinity(id)).whoami().await.unwrap());
    }
    assert_eq!(key_owners.len(), 40);
}

#[tokio::test(start_paused = true)]
async fn simultaneous_calls_share_a_worker_only_if_their_method_is_frequent_and_fast() {
    let workers = TestWorkers::with_workers(1..=20, LoadBalancing::PeakEwma).await;
    let client = workers.client();
    assert!(workers_of_concurrent_calls(&client, "whoami", 1_000).await > 10);
    workers_of_concurrent_calls(&client, "whoami", 1_000).await;
    let_tasks_run().await;
    assert_eq!(workers_of_concurrent_calls(&client, "whoami", 8).await, 1);
    assert!(workers_of_concurrent_calls(&client, "work", 30).await > 5);
}

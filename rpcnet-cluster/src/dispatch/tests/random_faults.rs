//! Calls of all kinds while workers restart and links break at random: no call runs twice, hangs or returns a wrong value.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use fastrand::Rng;
use futures_util::TryStreamExt;
use parking_lot::Mutex;
use rpcnet::{CallError, CallOptions, Executed, Limits, ServerHandle, prelude::*};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::test_workers::{TestWorkers, ms, worker_ip};
use crate::test_support::environment::sweep_size;
use crate::{
    Balancer, LoadBalancing, ResilientClient, membership::ClusterEvent::NodeJoined, registry::testing::node,
};

const WORKERS: u8 = 5;

/// Each method returns the number of its order.
#[rpc_trait]
trait Orders {
    async fn place(&self, order: u64, attachment: Vec<u8>) -> rpcnet::Result<u64>;
    async fn pay(&self, request_id: Uuid, order: u64) -> rpcnet::Result<u64>;
    async fn track(&self, order: u64, updates: Streaming<u64>) -> rpcnet::Result<Streaming<u64>>;
}

/// The number of executions per order, on all workers.
#[derive(Clone, Default)]
struct Executions(Arc<Mutex<BTreeMap<u64, u32>>>);

impl Orders for Executions {
    async fn place(&self, order: u64, _attachment: Vec<u8>) -> rpcnet::Result<u64> {
        *self.0.lock().entry(order).or_default() += 1;
        if order % 5 < 2 {
            sleep(ms(order)).await;
        }
        Ok(order)
    }

    async fn pay(&self, _request_id: Uuid, order: u64) -> rpcnet::Result<u64> {
        self.place(order, Vec::new()).await
    }

    async fn track(&self, order: u64, updates: Streaming<u64>) -> rpcnet::Result<Streaming<u64>> {
        self.place(order, Vec::new()).await.map(|_| updates)
    }
}

/// Starts a worker with random limits. A quarter of the workers lack the service.
async fn start_worker(
    workers: &TestWorkers,
    number: u8,
    executions: &Executions,
    rng: &mut Rng,
) -> ServerHandle {
    let mut limits = Limits::default();
    limits.calls_max = 1 << rng.u32(..9);
    limits.buffered_bytes_max = 1 << rng.u32(16..22);
    limits.unsent_bytes_max = 1 << rng.u32(..22);
    let mut server = workers.server_builder(number).limits(limits);
    if rng.u8(..4) > 0 {
        server = server.service(OrdersServer::new(executions.clone()));
    }
    let server = server.bind(SocketAddr::new(worker_ip(number), 80)).await.unwrap();
    let handle = server.handle();
    tokio::spawn(server.serve());
    handle
}

/// Makes a call and checks its response.
async fn call(orders: OrdersClient<ResilientClient>, order: u64) -> Result<(), CallError> {
    match order % 4 {
        0 => assert_eq!(orders.place(order, Vec::new()).await?, order),
        1 => assert_eq!(orders.place(order, vec![0; 5_000]).await?, order),
        2 => {
            let pay = || orders.pay(Uuid::from_u64_pair(1, order), order);
            let first = pay().await;
            let repeated = pay().await;
            assert!(repeated.iter().chain(&first).all(|paid| *paid == order));
        }
        _ => {
            let updates = orders.track(order, Streaming::iter([order; 3])).await?;
            assert_eq!(updates.try_collect::<Vec<_>>().await?, [order; 3]);
        }
    }
    Ok(())
}

async fn run_with_faults(seed: u64) {
    let (mut rng, executions) = (Rng::with_seed(seed), Executions::default());
    let workers =
        TestWorkers::with_seed(seed, [], Balancer::new(LoadBalancing::PeakEwma).subset_size(2)).await;
    let (mut servers, mut calls) = (BTreeMap::new(), JoinSet::new());
    for number in 1..=WORKERS {
        servers.insert(number, start_worker(&workers, number, &executions, &mut rng).await);
        workers.membership.send(NodeJoined(node(number, 1)));
    }
    let orders = OrdersClient::new(workers.client().with(CallOptions::new().timeout(ms(2_000))));
    for generation in 2..12 {
        for order in (calls.len() as u64..).take(rng.usize(..60)) {
            let call = timeout(ms(4_100), call(orders.clone(), order));
            calls.spawn(async move { (order, call.await.expect("each call ends at its deadline")) });
        }
        sleep(ms(1 << rng.u32(..10))).await;
        let number = rng.u8(1..=WORKERS);
        if rng.bool() {
            workers.network.heal();
            workers.block_packets(number);
            continue;
        }
        if rng.bool() {
            servers[&number].drain(ms(100)).await;
        }
        workers.kill(number);
        servers.insert(number, start_worker(&workers, number, &executions, &mut rng).await);
        workers.membership.send(NodeJoined(node(number, generation)));
    }
    let results = calls.join_all().await;
    // Delayed attempts arrive now.
    workers.network.heal();
    sleep(ms(30_000)).await;
    for (order, result) in results {
        let count = executions.0.lock().get(&order).copied().unwrap_or(0);
        let was_rejected = result.as_ref().is_err_and(|error| error.executed() == Executed::No);
        assert!(
            count <= u32::from(!was_rejected),
            "seed {seed}: order {order} ran {count} times: {result:?}"
        );
    }
    assert_eq!(workers.in_flight(), 0, "seed {seed}");
    assert!(servers.values().all(|server| server.load().request_bytes() == 0), "seed {seed}");
}

#[tokio::test(start_paused = true)]
async fn calls_run_at_most_once_and_end_at_their_deadline() {
    for seed in 0..sweep_size(2, 10) {
        run_with_faults(seed).await;
    }
}

//! Tests of errors that a method marks as not executed.

use std::{net::SocketAddr, sync::Arc};

use parking_lot::Mutex;
use rpcnet::{ServerBuilder, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::test_workers::{TestWorkers, let_tasks_run, ms, worker_ip};
use crate::{
    Balancer, ClusterEvent::NodeJoined, Ejection, LoadBalancing, ResilientClient, registry::testing::node,
};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct NoDatabase;

/// All methods respond with the number of the worker.
#[rpc_trait]
trait Ledger {
    async fn append(&self, ctx: Context) -> Result<u8, NoDatabase>;

    #[rpc(read)]
    async fn balance(&self, ctx: Context) -> rpcnet::Result<u8>;

    async fn pay(&self, ctx: Context, request_id: Uuid) -> Result<u8, NoDatabase>;

    async fn export(&self, ctx: Context) -> Result<Streaming<u8>, NoDatabase>;

    async fn import(&self, ctx: Context, entries: Streaming<u32>) -> Result<u8, NoDatabase>;
}

#[derive(Default)]
struct Databases {
    /// The workers that cannot connect to the database.
    broken: Vec<u8>,
    /// The workers whose queries never end.
    hanging: Vec<u8>,
    /// The worker of each started handler.
    attempts: Vec<u8>,
}

struct LedgerWorker(u8, Arc<Mutex<Databases>>);

impl LedgerWorker {
    async fn query(&self, ctx: &Context) -> Result<u8, NoDatabase> {
        self.1.lock().attempts.push(self.0);
        if self.1.lock().broken.contains(&self.0) {
            return Err(ctx.not_executed(NoDatabase));
        }

        let hangs = self.1.lock().hanging.contains(&self.0);
        sleep(if hangs { ms(1_000_000) } else { ms(20) }).await;
        Ok(self.0)
    }
}

impl Ledger for LedgerWorker {
    async fn append(&self, ctx: Context) -> Result<u8, NoDatabase> {
        self.query(&ctx).await
    }

    async fn balance(&self, ctx: Context) -> rpcnet::Result<u8> {
        self.query(&ctx).await.map_err(|_| AppError::msg("no database"))
    }

    async fn pay(&self, ctx: Context, _: Uuid) -> Result<u8, NoDatabase> {
        self.query(&ctx).await
    }

    async fn export(&self, ctx: Context) -> Result<Streaming<u8>, NoDatabase> {
        Ok(Streaming::new(futures_util::stream::iter([self.query(&ctx).await?])))
    }

    async fn import(&self, ctx: Context, mut entries: Streaming<u32>) -> Result<u8, NoDatabase> {
        let mut sum = 0;
        while let Some(entry) = entries.next().await {
            sum += entry.unwrap();
        }
        assert_eq!(sum, 6);
        self.query(&ctx).await
    }
}

struct TestLedger {
    workers: TestWorkers,
    databases: Arc<Mutex<Databases>>,
    client: LedgerClient<ResilientClient>,
}

impl TestLedger {
    /// Starts three workers, of which `broken` have no database.
    async fn start(broken: &[u8]) -> Self {
        Self::start_with(broken, LoadBalancing::RoundRobin, |server| server).await
    }

    async fn start_with(
        broken: &[u8],
        balancer: impl Into<Balancer>,
        customize: fn(ServerBuilder) -> ServerBuilder,
    ) -> Self {
        let workers = TestWorkers::with_workers([], balancer).await;
        let databases = Arc::new(Mutex::new(Databases { broken: broken.to_vec(), ..Databases::default() }));

        let ledger = Self { client: LedgerClient::new(workers.client()), workers, databases };
        for number in 1..=3 {
            ledger.start_server(number, customize).await;
            ledger.workers.membership.send(NodeJoined(node(number, 1)));
        }

        let_tasks_run().await;
        ledger
    }

    async fn start_server(&self, number: u8, customize: fn(ServerBuilder) -> ServerBuilder) {
        let service = LedgerServer::new(LedgerWorker(number, Arc::clone(&self.databases)));
        let server = customize(Server::builder().service(service));
        let server = server.transport(self.workers.network.host(worker_ip(number)));
        tokio::spawn(server.bind(SocketAddr::new(worker_ip(number), 80)).await.unwrap().serve());
    }

    fn take_attempts(&self) -> Vec<u8> {
        std::mem::take(&mut self.databases.lock().attempts)
    }

    /// Makes 30 calls, which must succeed although some of them reach the broken worker 1.
    async fn assert_calls_move(&self, call: impl AsyncFn(&LedgerClient<ResilientClient>, Uuid) -> u8) {
        for number in 1..=30 {
            assert_ne!(call(&self.client, Uuid::from_u128(number)).await, 1);
        }

        let (failed, succeeded): (Vec<u8>, Vec<u8>) =
            self.take_attempts().into_iter().partition(|worker| *worker == 1);
        assert!(!failed.is_empty());
        assert_eq!(succeeded.len(), 30);
    }
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_call_moves_to_another_worker() {
    let ledger = TestLedger::start(&[1]).await;
    let entries = || Streaming::new(futures_util::stream::iter([1, 2, 3]));

    ledger.assert_calls_move(async |client, _| client.append().await.unwrap()).await;
    ledger.assert_calls_move(async |client, _| client.balance().await.unwrap()).await;
    ledger.assert_calls_move(async |client, id| client.pay(id).await.unwrap()).await;
    ledger.assert_calls_move(async |client, _| client.import(entries()).await.unwrap()).await;
    ledger
        .assert_calls_move(async |client, _| client.export().await.unwrap().next().await.unwrap().unwrap())
        .await;
}

#[tokio::test(start_paused = true)]
async fn the_mark_passes_the_layers_of_the_server() {
    let with_layer = |server: ServerBuilder| server.layer(rpcnet::layer::TraceLayer::new());
    let ledger = TestLedger::start_with(&[1], LoadBalancing::RoundRobin, with_layer).await;

    ledger.assert_calls_move(async |client, _| client.append().await.unwrap()).await;
    ledger.assert_calls_move(async |client, id| client.pay(id).await.unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn the_worker_is_ejected_with_the_error_of_the_method() {
    let ledger = TestLedger::start(&[1]).await;
    for _ in 0..100 {
        ledger.client.balance().await.unwrap();
    }

    let ejected = ledger.workers.worker(1).endpoint().health().ejected_methods(now());
    let [(ejected, _)] = &ejected[..] else { panic!("{ejected:?}") };
    assert_eq!((ejected.error_code, &*ejected.error), ("APP_ERROR", "no database"));

    // The text of the error is not a message to a peer.
    assert!(rpcnet::metrics::fallback_messages().iter().all(|sent| sent.method != "Ledger/balance"));
}

#[tokio::test(start_paused = true)]
async fn an_error_of_all_workers_is_returned_and_multiplies_no_load() {
    let ledger = TestLedger::start(&[1, 2, 3]).await;
    for _ in 0..100 {
        assert!(matches!(ledger.client.append().await, Err(CallError::App(NoDatabase))));
    }

    // Only the first call has tried each worker.
    assert_eq!(ledger.take_attempts().len(), 102);
}

#[tokio::test(start_paused = true)]
async fn the_error_is_returned_if_the_other_workers_are_unreachable() {
    let ledger = TestLedger::start(&[1]).await;
    ledger.workers.kill(2);
    ledger.workers.kill(3);

    for _ in 0..3 {
        assert!(matches!(ledger.client.append().await, Err(CallError::App(NoDatabase))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_attempt_that_may_have_run_replaces_the_error() {
    let ledger = TestLedger::start(&[1]).await;
    ledger.databases.lock().hanging = vec![2, 3];

    for _ in 0..3 {
        assert!(matches!(ledger.client.append().await, Err(CallError::OutcomeUnknown(_))));
    }
    assert!(ledger.take_attempts().contains(&1));
}

#[tokio::test(start_paused = true)]
async fn a_keyed_retry_goes_to_the_worker_that_has_run_the_call() {
    let ledger = TestLedger::start(&[1]).await;
    let ids: Vec<_> = (1..=12).map(Uuid::from_u128).collect();

    let mut first_results = Vec::new();
    for id in &ids {
        first_results.push(ledger.client.pay(*id).await.unwrap());
    }
    assert!(ledger.take_attempts().contains(&1));

    ledger.databases.lock().broken.clear();
    for (id, first) in ids.iter().zip(first_results) {
        assert_eq!(ledger.client.pay(*id).await.unwrap(), first);
    }
    assert!(ledger.take_attempts().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_keyed_call_stays_with_its_worker_if_moving_is_turned_off() {
    let balancer =
        Balancer::from(LoadBalancing::RoundRobin).ejection(Ejection::default().moves_keyed_calls(false));
    let ledger = TestLedger::start_with(&[1], balancer, |server| server).await;

    let mut error_count = 0;
    for number in 1..=30 {
        let result = ledger.client.pay(Uuid::from_u128(number)).await;
        error_count += usize::from(matches!(result, Err(CallError::App(NoDatabase))));
        assert_eq!(ledger.take_attempts().len(), 1);
    }
    assert!(error_count > 0);
}

#[tokio::test(start_paused = true)]
async fn a_call_to_one_worker_returns_the_error() {
    let ledger = TestLedger::start(&[1]).await;
    let client = LedgerClient::new(ledger.workers.worker(1));

    assert!(matches!(client.append().await, Err(CallError::App(NoDatabase))));
    assert!(matches!(client.export().await, Err(CallError::App(NoDatabase))));
}

#[tokio::test(start_paused = true)]
async fn a_channel_returns_the_error_and_its_retry_runs_on_a_restarted_server() {
    let ledger = TestLedger::start(&[1]).await;
    let client = LedgerClient::new(ledger.workers.worker(1).endpoint().channel().clone());
    let id = Uuid::from_u128(7);
    assert!(matches!(client.pay(id).await, Err(CallError::App(NoDatabase))));

    ledger.workers.kill(1);
    ledger.databases.lock().broken.clear();
    sleep(ms(1_000)).await;
    ledger.start_server(1, |server| server).await;

    assert_eq!(client.pay(id).await.unwrap(), 1);
}

fn now() -> std::time::Instant {
    tokio::time::Instant::now().into_std()
}

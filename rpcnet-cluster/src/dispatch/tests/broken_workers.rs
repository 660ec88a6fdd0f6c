//! Tests of workers that are alive but fail their calls, and of healthy workers that must not be mistaken for them.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rpcnet::{Executed, Reason, ServerBuilder, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::{task::JoinSet, time::sleep};

use super::test_workers::{TestWorkers, let_tasks_run, ms, worker_ip};
use crate::{
    Balancer, Ejection, Health, LoadBalancing, ResilientClient,
    base::NOT_READY_TAG,
    health_dashboard,
    membership::ClusterEvent::{NodeJoined, TagsChanged},
    registry::testing::node,
    test_support::log::TestLog,
};

#[derive(Debug, Serialize, Deserialize)]
enum StockError {
    NotFound,
    NoDatabase { host: String },
}

#[derive(Debug, Serialize, Deserialize)]
enum Shipping {
    Post,
    Drone,
}

/// All methods respond with the number of the worker.
#[rpc_trait]
trait Stock {
    #[rpc(read)]
    async fn get(&self, article: u32) -> Result<u8, StockError>;

    async fn ship(&self, by: Shipping) -> rpcnet::Result<u8>;

    async fn reserve(&self, request_id: Uuid) -> rpcnet::Result<u8>;

    async fn watch(&self) -> rpcnet::Result<Streaming<u8>>;

    async fn import(&self, articles: Streaming<u32>) -> rpcnet::Result<u8>;
}

mod old {
    use super::*;

    #[derive(Debug, Serialize, Deserialize)]
    pub(super) enum Shipping {
        Post,
    }

    #[rpc_trait]
    pub(super) trait Stock {
        async fn ship(&self, by: Shipping) -> rpcnet::Result<u8>;
    }

    pub(super) struct OldWorker;

    impl Stock for OldWorker {
        async fn ship(&self, _: Shipping) -> rpcnet::Result<u8> {
            Ok(1)
        }
    }
}

/// The workers that have lost their database.
type Broken = Arc<Mutex<Vec<u8>>>;

/// A worker whose methods take 50 ms. The article 0 does not exist.
struct StockWorker(u8, Broken);

impl StockWorker {
    fn is_broken(&self) -> bool {
        self.1.lock().contains(&self.0)
    }

    async fn work(&self) -> u8 {
        sleep(ms(50)).await;
        self.0
    }
}

impl Stock for StockWorker {
    async fn get(&self, article: u32) -> Result<u8, StockError> {
        match article {
            _ if self.is_broken() => Err(StockError::NoDatabase { host: "db-7".to_owned() }),
            0 => Err(StockError::NotFound),
            _ => Ok(self.work().await),
        }
    }

    async fn ship(&self, _: Shipping) -> rpcnet::Result<u8> {
        Ok(self.work().await)
    }

    async fn reserve(&self, _: Uuid) -> rpcnet::Result<u8> {
        if self.is_broken() { Err(AppError::msg("no database")) } else { Ok(self.work().await) }
    }

    async fn watch(&self) -> rpcnet::Result<Streaming<u8>> {
        Ok(Streaming::new(futures_util::stream::pending()))
    }

    async fn import(&self, mut articles: Streaming<u32>) -> rpcnet::Result<u8> {
        while articles.next().await.is_some() {}
        Ok(self.0)
    }
}

/// Starts four workers. `customize` can change the server of each.
async fn start_with(
    balancer: impl Into<Balancer>,
    customize: impl Fn(u8, ServerBuilder) -> ServerBuilder,
) -> (TestWorkers, Broken) {
    let (workers, broken) = (TestWorkers::with_workers([], balancer).await, Broken::default());

    for number in 1..=4 {
        let server = Server::builder().service(StockServer::new(StockWorker(number, Arc::clone(&broken))));
        let server = customize(number, server).transport(workers.network.host(worker_ip(number)));
        tokio::spawn(server.bind(SocketAddr::new(worker_ip(number), 80)).await.unwrap().serve());
        workers.membership.send(NodeJoined(node(number, 1)));
    }

    let_tasks_run().await;
    (workers, broken)
}

async fn start(balancer: impl Into<Balancer>) -> (TestWorkers, Broken) {
    start_with(balancer, |_, server| server).await
}

/// Starts a call every 10 ms. Returns the worker of each response, or `None` for an error.
async fn run_calls<F, E>(
    client: &ResilientClient,
    count: u32,
    call: impl Fn(StockClient<ResilientClient>, u32) -> F,
) -> Vec<Option<u8>>
where
    F: Future<Output = Result<u8, E>> + Send + 'static,
{
    let mut calls = JoinSet::new();
    for number in 1..=count {
        let call = call(StockClient::new(client.clone()), number);
        calls.spawn(async move { call.await.ok() });
        sleep(ms(10)).await;
    }
    calls.join_all().await
}

async fn get(stock: StockClient<ResilientClient>, article: u32) -> Result<u8, CallError<StockError>> {
    stock.get(article).await
}

async fn ship(stock: StockClient<ResilientClient>, _: u32) -> Result<u8, CallError> {
    stock.ship(Shipping::Drone).await
}

async fn reserve(stock: StockClient<ResilientClient>, number: u32) -> Result<u8, CallError> {
    stock.reserve(Uuid::from_u128(number.into())).await
}

fn count(results: &[Option<u8>], result: Option<u8>) -> usize {
    results.iter().filter(|other| **other == result).count()
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_returns_errors_loses_only_that_method_and_is_named_everywhere() {
    let log = TestLog::start();
    let (workers, broken) = start(LoadBalancing::default()).await;
    let client = workers.client();

    broken.lock().push(1);
    let failed = count(&run_calls(&client, 500, get).await, None);
    assert!((4..=8).contains(&failed), "{failed} calls failed");
    assert!(count(&run_calls(&client, 100, ship).await, Some(1)) > 10, "the other method stays");

    let error = r#"NoDatabase { host: "db-7" }"#;
    assert_eq!(log.count(&["WARN", "worker ejected", "worker-1", "Stock/get", "db-7"]), 1);

    let dashboard = health_dashboard(&workers.registry);
    let row = &dashboard.workers()[0];
    assert_eq!((row.health, dashboard.count(Health::Healthy)), (Health::Degraded, 3));
    assert_eq!((&*row.ejected_methods[0].error, row.ejected_methods[0].error_code), (error, "APP_ERROR"));
    assert!(dashboard.to_string().contains(&format!("ejected for Stock/get: {error}")), "{dashboard}");

    broken.lock().clear();
    run_calls(&client, 1_000, get).await;
    log.assert_contains(&["worker recovered", "worker-1", "Stock/get"]);
    // Slow start is over after 10 s.
    sleep(ms(10_000)).await;
    assert!(count(&run_calls(&client, 200, get).await, Some(1)) >= 40);
}

#[tokio::test(start_paused = true)]
async fn calls_leave_a_zone_whose_workers_all_fail() {
    for strategy in [LoadBalancing::PeakEwma, LoadBalancing::RoundRobin] {
        let (workers, broken) = start(Balancer::new(strategy).zone("near")).await;
        for (number, zone) in (1..).zip(["near", "near", "far", "far"]) {
            let mut node = node(number, 1);
            Arc::make_mut(&mut node.tags).insert("zone".to_owned(), zone.to_owned());
            workers.membership.send(TagsChanged(node));
        }
        let_tasks_run().await;

        let client = workers.client();
        let results = run_calls(&client, 100, get).await;
        assert_eq!(count(&results, Some(1)) + count(&results, Some(2)), 100);

        broken.lock().extend([1, 2]);
        let failed = count(&run_calls(&client, 1_000, get).await, None);
        assert!(failed <= 40, "{strategy:?}: {failed} of 1000 calls failed");
        assert!(workers.worker(1).is_degraded() && workers.worker(2).is_degraded());
    }
}

#[tokio::test(start_paused = true)]
async fn without_ejection_errors_do_not_attract_calls() {
    for strategy in [LoadBalancing::PeakEwma, LoadBalancing::LeastConnections] {
        let (workers, broken) =
            start(Balancer::new(strategy).ejection(Ejection::default().share_max(0.0))).await;
        broken.lock().push(1);

        let failed = count(&run_calls(&workers.client(), 400, get).await, None);
        assert!((20..=110).contains(&failed), "{strategy:?}: {failed} of 400 calls failed");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_moves_from_a_worker_that_is_old_or_denies_it() {
    let old_version = |_| Server::builder().service(old::StockServer::new(old::OldWorker));
    let wrong_rule = |server: ServerBuilder| server.allow("*", ["spiffe://prod/admin"]);

    for customize in [old_version, wrong_rule] {
        let customize = |number, server| if number == 1 { customize(server) } else { server };
        let (workers, _) = start_with(LoadBalancing::default(), customize).await;

        assert_eq!(count(&run_calls(&workers.client(), 500, ship).await, None), 0);
        assert!(workers.worker(1).is_degraded());
    }
}

#[tokio::test(start_paused = true)]
async fn calls_that_all_workers_deny_are_not_multiplied() {
    let (workers, _) =
        start_with(LoadBalancing::default(), |_, server| server.allow("*", ["spiffe://prod/admin"])).await;
    let client = workers.client();

    let mut attempts = 0;
    for _ in 0..200 {
        let (result, report) = client.call_with_report("Stock/ship", "").await;
        let error = result.unwrap_err();
        assert!(
            matches!(error.reason(), Some(Reason::Unauthenticated | Reason::PermissionDenied)),
            "{error}"
        );
        assert_eq!(error.executed(), Executed::No);
        attempts += report.attempts.len();
    }

    assert_eq!(attempts, 202, "only the first call tries three workers");
    assert_eq!(health_dashboard(&workers.registry).count(Health::Healthy), 4);
}

#[tokio::test(start_paused = true)]
async fn one_bad_key_does_not_eject_its_worker() {
    let log = TestLog::start();
    let (workers, _) = start(LoadBalancing::Consistent).await;
    let client = workers.client();

    for number in 1..300_u32 {
        let article = if number % 4 == 0 { number } else { 0 };
        let result = StockClient::new(client.affinity(article.to_le_bytes())).get(article).await;
        assert_eq!(result.is_err(), article == 0);
    }
    assert_eq!(log.count(&["worker ejected"]), 0);
}

#[tokio::test(start_paused = true)]
async fn timeouts_below_the_usual_response_time_eject_no_worker() {
    let log = TestLog::start();
    let (workers, _) = start(LoadBalancing::RoundRobin).await;

    // With round robin, one worker gets all short timeouts.
    let call = |stock: StockClient<_>, number| async move {
        let timeout = if number % 4 == 0 { ms(10) } else { ms(1_000) };
        stock.with(CallOptions::new().timeout(timeout)).ship(Shipping::Post).await
    };
    assert_eq!(count(&run_calls(&workers.client(), 600, call).await, None), 150);

    assert_eq!(log.count(&["worker ejected"]), 0);
    assert!(workers.registry.workers().iter().all(|worker| worker.latency() < Some(ms(100))));
}

#[tokio::test(start_paused = true)]
async fn new_keyed_calls_leave_an_ejected_worker_and_retries_stay() {
    let (workers, broken) = start(LoadBalancing::default()).await;
    let client = workers.client();
    let stock = StockClient::new(client.clone());

    let mut id = 1_000_000;
    while reserve(stock.clone(), id).await.unwrap() != 1 {
        id += 1;
    }
    let first_sent_at = tokio::time::Instant::now().into_std() - ms(50);

    broken.lock().push(1);
    assert!(count(&run_calls(&client, 200, reserve).await, None) <= 8);
    assert!(workers.worker(1).is_degraded());

    assert_eq!(reserve(stock, id).await.unwrap(), 1, "the retry of the same client");
    assert_eq!(
        reserve(StockClient::new(workers.client()), id).await.unwrap(),
        1,
        "of another client of the registry"
    );

    let marked = StockClient::new(client).with(CallOptions::new().first_sent_at(first_sent_at));
    let results = run_calls(&workers.client(), 20, |_, number| reserve(marked.clone(), 5_000 + number)).await;
    assert!(count(&results, None) > 0, "marked retries of other processes go to the owner of their id");
}

#[tokio::test(start_paused = true)]
async fn new_keyed_calls_avoid_a_worker_that_is_not_ready() {
    let (workers, _) = start(LoadBalancing::default()).await;
    let mut not_ready = node(1, 1);
    Arc::make_mut(&mut not_ready.tags).insert(NOT_READY_TAG.to_owned(), "no database".to_owned());
    workers.membership.send(TagsChanged(not_ready));
    let_tasks_run().await;

    let results = run_calls(&workers.client(), 40, reserve).await;
    assert_eq!((count(&results, Some(1)), count(&results, None)), (0, 0));
    assert!(
        health_dashboard(&workers.registry).to_string().contains("reports itself as not ready: no database")
    );
}

#[tokio::test(start_paused = true)]
async fn keyed_calls_stay_with_an_ejected_worker_if_the_settings_require_it() {
    let (workers, broken) =
        start(Balancer::default().ejection(Ejection::default().moves_keyed_calls(false))).await;
    broken.lock().push(1);
    assert!(count(&run_calls(&workers.client(), 200, reserve).await, None) > 35);
}

#[tokio::test(start_paused = true)]
async fn a_key_stays_with_its_worker_while_its_streams_are_open() {
    let (workers, _) = start(LoadBalancing::Consistent).await;
    let stock = StockClient::new(workers.client().affinity("user-17"));
    let owner = stock.get(1).await.unwrap();

    let _subscriptions = (stock.watch().await.unwrap(), stock.watch().await.unwrap());
    assert_eq!(workers.worker(owner).in_flight(), 2);

    for _ in 0..10 {
        assert_eq!(stock.get(1).await.unwrap(), owner);
    }
}

#[tokio::test(start_paused = true)]
async fn idle_streams_do_not_keep_other_calls_from_their_worker() {
    for strategy in [LoadBalancing::PeakEwma, LoadBalancing::LeastConnections] {
        let (workers, _) = start(strategy).await;
        let stock = StockClient::new(workers.worker(1));

        let mut subscriptions = Vec::new();
        for _ in 0..20 {
            subscriptions.push(stock.watch().await.unwrap());
        }
        let idle_upload = Streaming::new(futures_util::stream::pending());
        tokio::spawn(async move { stock.import(idle_upload).await });
        sleep(Duration::from_secs(60)).await;

        let calls = count(&run_calls(&workers.client(), 200, get).await, Some(1));
        assert!((35..=70).contains(&calls), "{strategy:?}: {calls} of 200 calls");
    }
}

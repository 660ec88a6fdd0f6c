//! The example code of the chapter on retries and failover.

use std::{io, time::Duration};

use rpcnet::transport::memory::MemoryNetwork;
use rpcnet_app::prelude::*;
use rpcnet_cluster::{CircuitBreaker, CircuitError, FailedAttempts};

use crate::apps;

// ANCHOR: trait
#[rpc_trait]
trait Catalog {
    /// Changes nothing, so it can run any number of times.
    #[rpc(read)]
    async fn price(&self, article: String) -> rpcnet::Result<u64>;

    /// A second run has the same effect as the first.
    #[rpc(idempotent)]
    async fn set_price(&self, article: String, cents: u64) -> rpcnet::Result<()>;

    /// Must not run twice, so it has no attribute.
    async fn restock(&self, article: String, count: u32) -> rpcnet::Result<()>;
}
// ANCHOR_END: trait

/// Needs ten seconds to restock.
struct CatalogService;

impl Catalog for CatalogService {
    async fn price(&self, article: String) -> rpcnet::Result<u64> {
        Ok(article.len() as u64)
    }

    async fn set_price(&self, _article: String, _cents: u64) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn restock(&self, _article: String, _count: u32) -> rpcnet::Result<()> {
        tokio::time::sleep(Duration::from_secs(10)).await;
        Ok(())
    }
}

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
async fn connect() -> rpcnet::Result<CatalogClient<ResilientClient>> {
    // ANCHOR: client
    let client = App::from_env()?.connect().await?; // in a worker: `app.client()`
    let client = client.attempts_max(4).with(CallOptions::new().timeout(Duration::from_secs(2)));
    let catalog = CatalogClient::new(client);
    // ANCHOR_END: client
    Ok(catalog)
}

async fn restock_lamps(catalog: &CatalogClient<ResilientClient>) -> &'static str {
    // ANCHOR: outcome
    match catalog.restock("lamp".into(), 10).await {
        Ok(()) => "restocked",
        Err(CallError::OutcomeUnknown(_)) => "check the stock before you try again",
        Err(error) if error.executed() == Executed::No => "nothing has changed; try again later",
        Err(_) => "the method has run, and failed",
    }
    // ANCHOR_END: outcome
}

// ANCHOR: error
fn print_attempts(error: &CallError) {
    let attempts = error.status().and_then(FailedAttempts::from_status);
    for attempt in attempts.into_iter().flat_map(FailedAttempts::iter) {
        println!("{} at {} after {:?}: {}", attempt.label, attempt.addr, attempt.elapsed, attempt.status);
    }
}
// ANCHOR_END: error

// ANCHOR: report
fn with_slow_call_log(client: &ResilientClient) -> ResilientClient {
    client.on_call_report(|report| {
        if report.elapsed >= Duration::from_secs(1) {
            println!("{} attempts, {:?} waiting: {report}", report.attempts.len(), report.wait_time);
        }
    })
}
// ANCHOR_END: report

#[tokio::test(start_paused = true)]
async fn an_error_shows_whether_the_method_may_have_run() -> rpcnet::Result<()> {
    let network = MemoryNetwork::new(1);
    let app = apps::settings(&network, 1).bind().await?;
    let client = with_slow_call_log(&app.client()).with(CallOptions::new().timeout(Duration::from_secs(3)));
    let catalog = CatalogClient::new(client);
    assert_eq!(restock_lamps(&catalog).await, "nothing has changed; try again later");

    apps::spawn(app.service(CatalogServer::new(CatalogService)));
    apps::settle().await;
    assert_eq!(catalog.price("lamp".into()).await?, 4);
    assert_eq!(restock_lamps(&catalog).await, "check the stock before you try again");

    print_attempts(&catalog.restock("lamp".into(), 1).await.expect_err("the method is too slow"));
    Ok(())
}

// ANCHOR: test
async fn catalog_app(settings: AppBuilder) -> rpcnet::Result<App> {
    Ok(settings.bind().await?.service(CatalogServer::new(CatalogService)))
}

#[tokio::test(start_paused = true)]
async fn reads_survive_the_crash_of_a_worker() -> rpcnet::Result<()> {
    let cluster = TestCluster::new(1);
    let a = cluster.app("a").start(catalog_app).await?;
    cluster.app("b").start(catalog_app).await?;
    cluster.converged().await;
    let catalog = CatalogClient::new(cluster.app("web").connect().await?.client());

    a.kill();
    for _ in 0..10 {
        assert_eq!(catalog.price("lamp".into()).await?, 4);
    }
    Ok(())
}
// ANCHOR_END: test

// ANCHOR: hedge
#[rpc_trait]
trait Search {
    /// A user waits for this, so a slow call also goes to a second worker.
    #[rpc(read, hedge, timeout = "500ms")]
    async fn suggest(&self, prefix: String) -> rpcnet::Result<Vec<String>>;

    /// Too expensive to start twice at the same time.
    #[rpc(idempotent, no_backup, timeout = "10m")]
    async fn rebuild_index(&self) -> rpcnet::Result<()>;
}
// ANCHOR_END: hedge

// ANCHOR: breaker
async fn query_stock(breaker: &CircuitBreaker, query: impl Future<Output = io::Result<u64>>) -> Option<u64> {
    // "Not found" is a valid result. It does not count as a failure of the database.
    let is_failure = |error: &io::Error| error.kind() != io::ErrorKind::NotFound;
    match breaker.call(query, is_failure).await {
        Ok(stock) => Some(stock),
        Err(CircuitError::Failed(error)) if !is_failure(&error) => Some(0),
        Err(CircuitError::Failed(_) | CircuitError::Open { .. }) => None,
    }
}
// ANCHOR_END: breaker

#[tokio::test]
async fn errors_that_are_no_failures_keep_the_breaker_closed() {
    let breaker = CircuitBreaker::new();
    for _ in 0..10 {
        let missing = async { Err(io::ErrorKind::NotFound.into()) };
        assert_eq!(query_stock(&breaker, missing).await, Some(0));
    }
    for _ in 0..5 {
        let broken = async { Err(io::ErrorKind::BrokenPipe.into()) };
        assert_eq!(query_stock(&breaker, broken).await, None);
    }
    let never = async { unreachable!("the breaker is open") };
    assert_eq!(query_stock(&breaker, never).await, None);
}

//! The example code of the chapter on failure handling.

use std::{io, time::Duration};

use rpcnet::prelude::*;
use rpcnet_cluster::{
    AttemptEnd, Balancer, CircuitBreaker, CircuitError, Ejection, FailedAttempts, SelectorError, prelude::*,
};

// ANCHOR: trait
#[rpc_trait]
trait Catalog {
    /// Returns the price in cents. A slow call is also sent to a second worker.
    #[rpc(read, hedge)]
    async fn price(&self, article: String) -> rpcnet::Result<u64>;
}
// ANCHOR_END: trait

struct CatalogService;

impl Catalog for CatalogService {
    async fn price(&self, article: String) -> rpcnet::Result<u64> {
        Ok(article.len() as u64)
    }
}

fn catalog_client(registry: WorkerRegistry) -> Result<CatalogClient<ResilientClient>, SelectorError> {
    // ANCHOR: client
    let client = ResilientClient::new(registry)
        .select("role=shop")?
        .attempts_max(4)
        .load_max(0.9)
        .with(CallOptions::new().timeout(Duration::from_secs(2)));
    // ANCHOR_END: client
    Ok(CatalogClient::new(client))
}

fn print_attempts(error: &CallError) {
    // ANCHOR: error
    let attempts = error.status().and_then(FailedAttempts::from_status);
    for attempt in attempts.into_iter().flat_map(FailedAttempts::iter) {
        println!("{} at {} after {:?}: {}", attempt.label, attempt.addr, attempt.elapsed, attempt.status);
    }
    // ANCHOR_END: error
}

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
async fn a_client_returns_responses_and_reports() {
    let server = Server::builder()
        .service(CatalogServer::new(CatalogService))
        .bind("127.0.0.1:0")
        .await
        .expect("the port is free");
    let shop = ClusterMembership::builder().tag("role", "shop").advertise(server.local_addr());
    let shop = shop.join().await.expect("a node can start alone");
    tokio::spawn(server.serve());
    let cluster =
        ClusterMembership::builder().seeds([shop.local_addr()]).join().await.expect("the address is valid");
    let registry = WorkerRegistry::new(&cluster, LoadBalancing::LeastConnections);
    assert_eq!(
        catalog_client(registry.clone()).unwrap().price("rope".into()).await.expect("the shop responds"),
        4
    );

    let client = ResilientClient::new(registry).select("role=shop").unwrap();
    let (result, report) = client.call_with_report("no/such method", vec![]).await;
    println!("{report}");
    let failed =
        report.attempts.iter().filter(|attempt| matches!(attempt.end, AttemptEnd::Failed(_))).count();
    print_attempts(&result.expect_err("no worker has this method"));
    assert_eq!(failed, 1);
}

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

async fn serve_until_shutdown(
    stop: impl Future<Output = ()>,
    cluster: ClusterMembership,
    server: Server,
) -> usize {
    // ANCHOR: drain
    let handle = server.handle();
    tokio::spawn(server.serve());
    stop.await;
    cluster.drain(&handle, Duration::from_secs(20)).await.calls_aborted
    // ANCHOR_END: drain
}

#[tokio::test(start_paused = true)]
async fn a_worker_drains_before_it_stops() {
    let host = rpcnet::transport::memory::MemoryNetwork::new(1).host([10, 0, 0, 1]);
    let shop = Server::builder().service(CatalogServer::new(CatalogService)).transport(host.clone());
    let shop = shop.bind("10.0.0.1:80").await.expect("the port is free");
    let node = ClusterMembership::builder()
        .memory_host(host)
        .bind_addr("10.0.0.1:7946")
        .advertise(shop.local_addr());
    let node = node.join().await.expect("a node can start alone");
    let start = tokio::time::Instant::now();
    assert_eq!(serve_until_shutdown(std::future::ready(()), node, shop).await, 0);
    assert!(start.elapsed() >= ClusterMembership::DRAIN_NOTICE);
}

fn registry_with_long_ejections(cluster: &ClusterMembership) -> WorkerRegistry {
    // ANCHOR: ejection
    let ejection = Ejection::default().duration(Duration::from_secs(5), Duration::from_secs(120));
    WorkerRegistry::new(cluster, Balancer::default().ejection(ejection))
    // ANCHOR_END: ejection
}

#[tokio::test]
async fn a_registry_accepts_ejection_settings() {
    let node = ClusterMembership::builder()
        .advertise("127.0.0.1:7001")
        .join()
        .await
        .expect("a node can start alone");
    assert_eq!(registry_with_long_ejections(&node).worker_count(), 1);
}

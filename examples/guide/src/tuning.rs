//! The example code of the chapter on tuning.

use std::time::Duration;

use rpcnet::prelude::*;
use rpcnet_cluster::{Resilience, SelectorError, prelude::*, testkit::TestCluster};

#[rpc_trait]
trait Quotes {
    /// Users wait for this: hedged if it is slow, and cancelled after 300 ms.
    #[rpc(read, hedge, timeout = "300ms")]
    async fn quote(&self, symbol: String) -> rpcnet::Result<u64>;

    /// Takes about one second. After 3 s, a call that is stuck gets a backup attempt.
    #[rpc(idempotent, timeout = "6s")]
    async fn recalculate(&self, symbol: String) -> rpcnet::Result<u64>;
}

struct QuotesService;

impl Quotes for QuotesService {
    async fn quote(&self, symbol: String) -> rpcnet::Result<u64> {
        tokio::time::sleep(Duration::from_millis(20)).await;
        Ok(symbol.len() as u64)
    }

    async fn recalculate(&self, symbol: String) -> rpcnet::Result<u64> {
        self.quote(symbol).await
    }
}

// ANCHOR: client
fn low_latency_client(registry: WorkerRegistry) -> Result<ResilientClient, SelectorError> {
    let quick = Resilience::default().backoff(Duration::from_millis(10), Duration::from_millis(100));
    let client = ResilientClient::new(registry).select("role=market")?;
    Ok(client.resilience(quick).ready_timeout(Duration::from_millis(200)).load_max(0.9))
}
// ANCHOR_END: client

/// Prints a report of each slow call: its attempts, and the time that it waited.
fn with_slow_call_log(client: ResilientClient, threshold: Duration) -> ResilientClient {
    // ANCHOR: look
    client.on_call_report(move |report| {
        if report.elapsed >= threshold {
            let hedged = if report.is_hedged() { ", hedged" } else { "" };
            println!("{} attempts, {:?} waiting{hedged}: {report}", report.attempts.len(), report.wait_time);
        }
    })
    // ANCHOR_END: look
}

#[tokio::test(start_paused = true)]
async fn the_client_of_the_chapter_works() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = TestCluster::new(7);
    let gateway = cluster.node("gateway").start().await;
    let market = cluster.node("market").tag("role", "market").capacity(8);
    market.serve(|server| server.service(QuotesServer::new(QuotesService))).start().await;
    cluster.converged().await;
    let client =
        with_slow_call_log(low_latency_client(gateway.registry()).unwrap(), Duration::from_millis(10));
    let quotes = QuotesClient::new(client);
    assert_eq!(quotes.quote("XAU".into()).await?, 3);
    assert_eq!(quotes.recalculate("XAU".into()).await?, 3);
    Ok(())
}

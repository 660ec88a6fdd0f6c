//! The example code of the chapter on tuning.

use std::time::Duration;

use rpcnet_app::prelude::*;
use rpcnet_cluster::Resilience;

// ANCHOR: service
#[rpc_trait]
trait Quotes {
    /// Users wait for this: hedged if it is slow, and cancelled after 300 ms.
    #[rpc(read, hedge, timeout = "300ms")]
    async fn quote(&self, symbol: String) -> rpcnet::Result<u64>;

    /// Takes about one second.
    #[rpc(idempotent, timeout = "6s")]
    async fn recalculate(&self, symbol: String) -> rpcnet::Result<u64>;
}
// ANCHOR_END: service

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
/// `client` comes from `connect`, or from `app.client()`.
fn low_latency(client: &ResilientClient) -> ResilientClient {
    let quick = Resilience::default().backoff(Duration::from_millis(10), Duration::from_millis(100));

    client
        .resilience(quick) // shorter pauses between attempts
        .ready_timeout(Duration::from_millis(200)) // a shorter wait if there is no worker
        .load_max(0.9) // no wait if all workers are near their `capacity`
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
async fn the_client_of_the_chapter_works() -> rpcnet::Result<()> {
    let cluster = TestCluster::new(7);
    let market = async |settings: AppBuilder| {
        Ok::<_, AppError>(settings.bind().await?.service(QuotesServer::new(QuotesService)))
    };
    cluster.app("market").start(market).await?;

    let shop = cluster.app("shop").connect().await?;
    let client = with_slow_call_log(low_latency(&shop.client()), Duration::from_millis(10));
    let quotes = QuotesClient::new(client);
    assert_eq!(quotes.quote("XAU".into()).await?, 3);
    assert_eq!(quotes.recalculate("XAU".into()).await?, 3);
    Ok(())
}

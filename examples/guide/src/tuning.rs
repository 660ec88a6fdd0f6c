//! The example code of the chapter on tuning.

use std::{sync::Arc, time::Duration};

use rpcnet::{Reason, ServerBuilder, prelude::*};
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

/// The number of calls that the machine can run at once without slowing down. Measure it.
const CONCURRENT_CALLS_MAX: usize = 8;
/// The duration of one call.
const HANDLER_DURATION: Duration = Duration::from_millis(20);
/// The maximum time in the queue.
const QUEUE_WAIT_MAX: Duration = Duration::from_millis(60);

fn with_queue_limits(server: ServerBuilder) -> ServerBuilder {
    let rounds = QUEUE_WAIT_MAX.as_millis() / HANDLER_DURATION.as_millis();
    server.concurrent_calls_max(CONCURRENT_CALLS_MAX).queued_calls_max(CONCURRENT_CALLS_MAX * rounds as usize)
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

/// Sends more calls than can run or wait. The server rejects the rest immediately, and the others wait no longer than configured.
#[tokio::test(start_paused = true)]
async fn the_queue_length_limits_the_waiting_time() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = TestCluster::new(7);
    let gateway = cluster.node("gateway").start().await;
    let market = cluster.node("market").tag("role", "market");
    market.serve(|server| with_queue_limits(server.service(QuotesServer::new(QuotesService)))).start().await;
    cluster.converged().await;
    let worker = gateway.registry().select_worker(Some("role=market"))?;
    let quotes = Arc::new(QuotesClient::new(worker));
    let calls: Vec<_> = (0..50)
        .map(|_| {
            let quotes = Arc::clone(&quotes);
            tokio::spawn(async move {
                let start = tokio::time::Instant::now();
                (quotes.quote("XAU".into()).await, start.elapsed())
            })
        })
        .collect();
    let mut rejected = 0;
    for call in calls {
        let (result, took) = call.await?;
        match result {
            Ok(_) => {
                assert!(took <= QUEUE_WAIT_MAX + HANDLER_DURATION + Duration::from_millis(20), "{took:?}");
            }
            Err(error) => {
                assert_eq!(error.reason(), Some(Reason::Overloaded));
                rejected += 1;
            }
        }
    }
    assert_eq!(rejected, 50 - CONCURRENT_CALLS_MAX - 24, "8 run and 24 wait");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_client_of_the_chapter_works() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = TestCluster::new(7);
    let gateway = cluster.node("gateway").start().await;
    let market = cluster.node("market").tag("role", "market").capacity(CONCURRENT_CALLS_MAX as u32);
    market.serve(|server| with_queue_limits(server.service(QuotesServer::new(QuotesService)))).start().await;
    cluster.converged().await;
    let client =
        with_slow_call_log(low_latency_client(gateway.registry()).unwrap(), Duration::from_millis(10));
    let quotes = QuotesClient::new(client);
    assert_eq!(quotes.quote("XAU".into()).await?, 3);
    assert_eq!(quotes.recalculate("XAU".into()).await?, 3);
    Ok(())
}

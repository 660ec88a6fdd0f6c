//! Calls that cross three tiers of workers.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use rpcnet::prelude::*;
use rpcnet_cluster::{ResilientClient, testkit::TestCluster};

#[rpc_trait]
trait Report {
    #[rpc(read)]
    async fn build(&self, work: Duration) -> rpcnet::Result<()>;

    #[rpc(read, timeout = "10s")]
    async fn rows(&self, work: Duration) -> rpcnet::Result<Streaming<u32>>;

    #[rpc(idempotent, timeout = "10s")]
    async fn store(&self, work: Duration, rows: Streaming<u32>) -> rpcnet::Result<()>;
}

/// Calls the next tier, or does the work if there is none.
#[derive(Clone, Default)]
struct Tier {
    next: Arc<OnceLock<ReportClient<ResilientClient>>>,
    starts: Arc<AtomicU32>,
}

impl Report for Tier {
    async fn build(&self, work: Duration) -> rpcnet::Result<()> {
        if let Some(next) = self.next.get() {
            return Ok(next.build(work).await?);
        }

        self.starts.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(work).await;
        Ok(())
    }

    async fn rows(&self, work: Duration) -> rpcnet::Result<Streaming<u32>> {
        self.build(work).await.map(|()| Streaming::iter([1]))
    }

    async fn store(&self, work: Duration, _: Streaming<u32>) -> rpcnet::Result<()> {
        self.build(work).await
    }
}

/// Starts three tiers of two workers. Returns a client of the first tier, and how often the work has started.
async fn start_tiers() -> (TestCluster, ReportClient<ResilientClient>, Arc<AtomicU32>) {
    let cluster = TestCluster::new(1);
    let registry = cluster.node("client").start().await.registry();
    let client_of = |tier| {
        ReportClient::new(ResilientClient::new(registry.clone()).select(&format!("tier={tier}")).unwrap())
    };

    let tiers: [Tier; 3] = Default::default();
    for (number, tier) in tiers.iter().enumerate() {
        if number < 2 {
            tier.next.set(client_of(number + 1)).unwrap();
        }
        for copy in 0..2 {
            let node = cluster.node(&format!("{number}-{copy}")).tag("tier", &number.to_string());
            node.serve(|server| server.service(ReportServer::new(tier.clone()))).start().await;
        }
    }

    cluster.converged().await;
    (cluster, client_of(0), Arc::clone(&tiers[2].starts))
}

#[tokio::test(start_paused = true)]
async fn work_below_half_of_the_deadline_starts_once() {
    let (_cluster, reports, starts) = start_tiers().await;
    reports.build(Duration::from_millis(1_300)).await.unwrap();
    assert_eq!(starts.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn work_that_fits_the_deadline_succeeds_in_each_kind_of_call() {
    let (_cluster, reports, _) = start_tiers().await;
    let work = Duration::from_millis(9_500);

    reports.build(work).await.unwrap();
    assert_eq!(reports.rows(work).await.unwrap().next().await.unwrap().unwrap(), 1);
    reports.store(work, Streaming::iter([1])).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_method_that_usually_needs_more_than_half_of_its_time_gets_no_backup() {
    let (_cluster, reports, starts) = start_tiers().await;
    reports.build(Duration::from_secs(6)).await.unwrap();

    starts.store(0, Ordering::Relaxed);
    reports.build(Duration::from_secs(6)).await.unwrap();
    assert_eq!(starts.load(Ordering::Relaxed), 1);
}

//! The worker of the chapter on network partitions that rejects writes in a minority.

#![expect(dead_code, reason = "it reads the environment, which a test cannot set")]

// ANCHOR: gate
use std::sync::atomic::{AtomicU64, Ordering};

use rpcnet_app::prelude::*;

#[rpc_trait]
trait Ledger {
    /// A write: it runs only on the side with the quorum.
    async fn deposit(&self, cents: u64) -> rpcnet::Result<()>;

    /// Runs on both sides, and can return an outdated value.
    #[rpc(read)]
    async fn balance(&self) -> rpcnet::Result<u64>;
}

#[derive(Default)]
struct LedgerService(AtomicU64);

impl Ledger for LedgerService {
    async fn deposit(&self, cents: u64) -> rpcnet::Result<()> {
        self.0.fetch_add(cents, Ordering::Relaxed);
        Ok(())
    }

    async fn balance(&self) -> rpcnet::Result<u64> {
        Ok(self.0.load(Ordering::Relaxed))
    }
}

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let app = App::from_env()?.quorum_gate().bind().await?;
    app.service(LedgerServer::new(LedgerService::default())).run().await?;
    Ok(())
}
// ANCHOR_END: gate

use std::time::Duration;

use rpcnet_cluster::{ClusterEvent, ClusterMembership};
use tokio::time::sleep;

// ANCHOR: method
struct CheckedLedger {
    /// A clone of `app.node()`.
    node: ClusterMembership,
    ledger: LedgerService,
}

impl Ledger for CheckedLedger {
    async fn deposit(&self, cents: u64) -> rpcnet::Result<()> {
        self.node.require_quorum()?;
        self.ledger.deposit(cents).await
    }

    async fn balance(&self) -> rpcnet::Result<u64> {
        self.ledger.balance().await
    }
}
// ANCHOR_END: method

// ANCHOR: test
async fn ledger_app(settings: AppBuilder) -> rpcnet::Result<App> {
    let app = settings.bind().await?;
    let ledger = CheckedLedger { node: app.node().clone(), ledger: LedgerService::default() };
    Ok(app.service(LedgerServer::new(ledger)))
}

#[tokio::test(start_paused = true)]
async fn a_worker_in_the_minority_accepts_no_deposit() -> rpcnet::Result<()> {
    let cluster = TestCluster::new(1);
    let start = |label| cluster.app(label).var("RPCNET_CLUSTER_SIZE", 3).start(ledger_app);
    start("a").await?;
    start("b").await?;
    let c = start("c").await?;
    let ledger = LedgerClient::new(c.client());
    sleep(Duration::from_secs(30)).await; // virtual time: the test does not wait

    c.cut_off();
    sleep(Duration::from_secs(30)).await;
    assert!(ledger.deposit(100).await.is_err());
    assert_eq!(ledger.balance().await?, 0);

    cluster.heal();
    sleep(Duration::from_secs(30)).await;
    ledger.deposit(100).await?;
    Ok(())
}
// ANCHOR_END: test

// ANCHOR: events
fn with_partition_log(app: App) -> App {
    let (me, mut events) = (app.node().local_node_id(), app.node().subscribe());
    app.task(async move {
        while let Some(event) = events.recv().await {
            match event {
                ClusterEvent::PartitionDetected { minority, .. } if minority.contains(&me) => {
                    tracing::warn!("this node is in a minority of {}", minority.len());
                }
                ClusterEvent::PartitionHealed { duration, .. } => tracing::info!("healed after {duration:?}"),
                _ => {}
            }
        }
    })
}
// ANCHOR_END: events

// ANCHOR: leader
/// Returns whether this node should do work that does no harm if two nodes do it.
async fn is_leader(node: &ClusterMembership) -> bool {
    let leader = node.leader("role=ledger").await;
    leader.is_some_and(|leader| leader.id == node.local_node_id())
}
// ANCHOR_END: leader

//! A client: makes each kind of call all the time, and checks each worker after a step of the upgrade.

use std::{
    fmt::Debug,
    path::Path,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use rpcnet::{Result, prelude::*};
use rpcnet_cluster::{ClusterMembershipBuilder, LoadBalancing, ResilientClient, Security, WorkerRegistry};
use tokio::{task::JoinSet, time};

use super::{
    CALLS, FAILED, NODES, WRONG,
    catalog::CatalogClient,
    read_ledger, respond_until_stopped,
    shop::{Order, OrderError, ShopClient, collect},
};

const CONCURRENT_CALLS: usize = 4;

/// The number of earlier payments that a check repeats at each worker.
const REPLAYS: usize = 30;

/// The pause between two rounds of a caller, which leaves processor time for the other processes.
const PAUSE: Duration = Duration::from_millis(30);

/// The time in which a registry must list all workers.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(30);

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

pub(super) async fn run(node: ClusterMembershipBuilder, security: &Security, folder: &Path) -> Result<()> {
    let node = node.join().await?;
    let registry = WorkerRegistry::new(&node, LoadBalancing::default());
    let client = ResilientClient::new(registry.clone());
    let callers: JoinSet<()> = (0..CONCURRENT_CALLS).map(|_| call_until_stopped(client.clone())).collect();

    respond_until_stopped(&node, async || check_workers(&registry, security, folder).await).await?;

    IS_STOPPING.store(true, Relaxed);
    callers.join_all().await;
    node.leave().await;
    Ok(())
}

async fn call_until_stopped(client: ResilientClient) {
    while !IS_STOPPING.load(Relaxed) {
        call_each_method(&client).await;
        time::sleep(PAUSE).await;
    }
}

/// Reads the registry feed of each worker, calls its methods, and repeats payments from all steps there.
async fn check_workers(registry: &WorkerRegistry, security: &Security, folder: &Path) -> Result<()> {
    wait_for_workers(registry).await?;

    for worker in registry.workers() {
        let remote = WorkerRegistry::remote([worker.addr]).transport(security.tls()).build();
        wait_for_workers(&remote).await?;

        let client = ResilientClient::new(remote).select(&format!("name={}", worker.label))?;
        call_each_method(&client).await;

        let shop = ShopClient::new(client);
        let ledger = read_ledger(folder)?;
        for payment in ledger.iter().rev().step_by(ledger.len() / REPLAYS + 1) {
            record(shop.pay(payment.request_id, order()).await, &(payment.receipt, order()));
        }
    }
    Ok(())
}

async fn wait_for_workers(registry: &WorkerRegistry) -> Result<()> {
    let deadline = time::Instant::now() + REGISTRY_TIMEOUT;
    for label in NODES.iter().filter(|label| label.starts_with("worker")) {
        while let Err(error) = registry.select_worker(Some(&format!("name={label}"))) {
            if time::Instant::now() > deadline {
                return Err(error.into());
            }
            time::sleep(PAUSE).await;
        }
    }
    Ok(())
}

async fn call_each_method(client: &ResilientClient) {
    let catalog = CatalogClient::<Order, _>::new(client.clone());
    record(catalog.put(order()).await, &order());
    record(catalog.delete(Uuid::new_v4(), 7).await, &7);

    let shop = ShopClient::new(client.clone());
    record(shop.total(order()).await, &70_305);
    record(shop.pay(Uuid::new_v4(), order()).await.map(|(_, order)| order), &order());

    let refusal = match shop.cancel(order()).await {
        Err(CallError::App(refusal)) => Ok(refusal),
        other => Err(other),
    };
    record(refusal, &OrderError::Shipped { customer: order().customer });

    let prices = || Streaming::iter(order().prices);
    record(shop.sum(prices()).await, &70_305);
    record(async { collect(shop.prices(order()).await?).await }.await, &order().prices);
    record(async { collect(shop.double(prices()).await?).await }.await, &vec![10, 600, 140_000]);
}

fn order() -> Order {
    Order { customer: "Zoë".to_owned(), prices: vec![5, 300, 70_000], coupon: None }
}

fn record<T: PartialEq + Debug, E: Debug>(result: std::result::Result<T, E>, expected: &T) {
    CALLS.fetch_add(1, Relaxed);
    if result.as_ref().ok() != Some(expected) {
        eprintln!("expected {expected:?}, got {result:?}");
        (if result.is_ok() { &WRONG } else { &FAILED }).fetch_add(1, Relaxed);
    }
}

//! The shop of `orders` with a certificate per process, while the workers of each tier are killed, paused and replaced.

pub(super) mod durable;
mod shop;
pub(super) mod worker;

use std::{cell::Cell, time::Duration};

use futures_util::{
    StreamExt,
    future::{join_all, try_join_all},
    stream,
};
use rpcnet_postgres::test_server::TestPostgres;
use rpcnet_simulators::{
    Metric, Report,
    orders::{customer, services::TIERS},
    sweep,
};
use rpcnet_tests::process::{ChildProcess, Signal};
use tokio::{sync::Semaphore, time::sleep};

use self::shop::{REPLICAS, Shop};
use super::ProcessScenario;

pub(super) const WITH_POSTGRES: ProcessScenario = ProcessScenario {
    name: "orders",
    description: "orders with steps and PostgreSQL, while the workers of each tier are killed, paused and replaced",
    run: |seed| Box::pin(async move { run(seed, false).await.map_err(|error| error.to_string()) }),
};

pub(super) const WITH_REDIS: ProcessScenario = ProcessScenario {
    name: "orders-redis",
    description: "as `orders`, with the records and the journals in Redis",
    run: |seed| Box::pin(async move { run(seed, true).await.map_err(|error| error.to_string()) }),
};

const OPEN_ORDERS_VARIABLE: &str = "RPCNET_OPEN_ORDERS";

/// The maximum number of open orders. Without it, a slow machine would test an overload instead of the faults.
/// `RPCNET_OPEN_ORDERS` replaces it during the faults.
const OPEN_ORDERS_MAX: usize = 32;

struct Size {
    orders: u32,
    interval: Duration,
    /// In each round, each tier has a kill, a pause of this many seconds, and a deployment. A lease lasts 3 s, and a call 10 s.
    pauses: &'static [u64],
}

const SHORT: Size = Size { orders: 150, interval: Duration::from_millis(20), pauses: &[4] };
const COMPLETE: Size =
    Size { orders: 2000, interval: Duration::from_millis(35), pauses: &[1, 4, 14, 2, 6, 1, 4, 14, 1, 5] };

/// Starts each round of faults when `newest_round`, that of the newest order, has reached it.
async fn inject_faults(
    shop: &Shop,
    newest_round: &Cell<usize>,
    tier: usize,
    workers: &mut [ChildProcess],
    pauses: &[u64],
    seed: u64,
) -> rpcnet::Result<()> {
    let mut random = fastrand::Rng::with_seed(seed + tier as u64);
    let mut draining = Vec::new();
    for round in 0..pauses.len() {
        while newest_round.get() < round {
            sleep(Duration::from_millis(100)).await;
        }

        sleep(Duration::from_millis(random.u64(400..1200))).await;
        let killed = random.usize(..REPLICAS);
        workers[killed].send_signal(Signal::KILL);
        workers[killed] = shop.start_worker(tier).await?;

        sleep(Duration::from_millis(random.u64(400..1200))).await;
        let paused = &workers[(killed + 1) % REPLICAS];
        paused.send_signal(Signal::STOP);
        sleep(Duration::from_secs(pauses[(round + tier) % pauses.len()])).await;
        paused.send_signal(Signal::CONT);

        workers[killed].send_signal(Signal::TERM);
        draining.push(std::mem::replace(&mut workers[killed], shop.start_worker(tier).await?));
    }

    // The last paused worker continues its calls.
    sleep(Duration::from_millis(500)).await;
    Ok(())
}

async fn run(seed: u64, has_redis: bool) -> rpcnet::Result<Report> {
    let Size { orders, interval, pauses } = if sweep::is_complete() { COMPLETE } else { SHORT };

    let postgres = TestPostgres::spawn_with(&["max_connections=200"]);
    let shop = Shop::open(&postgres, REPLICAS + 2 * pauses.len(), has_redis).await?;
    let clients = shop.clients();
    let mut workers =
        try_join_all((0..TIERS.len() * REPLICAS).map(|index| shop.start_worker(index / REPLICAS))).await?;

    let round = Cell::new(0);
    let open_orders =
        Semaphore::new(std::env::var(OPEN_ORDERS_VARIABLE).map_or(Ok(OPEN_ORDERS_MAX), |text| text.parse())?);
    let place = async |number| {
        sleep(interval * number).await;
        let _open = open_orders.acquire().await;
        round.set(round.get().max(number as usize * pauses.len() / orders as usize));
        customer::place(&clients, number, Duration::ZERO).await
    };
    let faults = workers
        .chunks_mut(REPLICAS)
        .enumerate()
        .map(|(tier, workers)| inject_faults(&shop, &round, tier, workers, pauses, seed));
    let (orders, faults) = tokio::join!(join_all((0..orders).map(place)), try_join_all(faults));
    faults?;

    let finished = stream::iter(orders).map(|order| order.finish(&clients));
    let orders: Vec<_> = finished.buffer_unordered(OPEN_ORDERS_MAX).collect().await;

    let rows = shop.read_rows().await?;
    let violations = Vec::from_iter(orders.iter().filter_map(|order| order.violation(&rows)));
    let reruns = postgres.sql(match has_redis {
        true => "SELECT count(*) FROM effects WHERE may_repeat",
        false => "SELECT count(*) FROM rpcnet.records WHERE is_rerun",
    });

    let mut metrics = customer::metrics(&orders, &violations);
    metrics.push(Metric::with_goal(
        "reruns",
        "requests that have run again",
        &reruns,
        "at least 1",
        reruns != "0",
    ));
    Ok(Report {
        setup: format!(
            "3 tiers of {REPLICAS} processes with their own certificates; per tier, a kill before and a deployment after each pause of {pauses:?} s"
        ),
        reference: "none published",
        metrics,
    })
}

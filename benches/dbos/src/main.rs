//! Compares an order of three steps in RpcNet and in DBOS, on one PostgreSQL with `fsync`.
//!
//! ```text
//! cargo run --release --manifest-path benches/dbos/Cargo.toml -- [rounds=7] [connections=10]
//! ```

mod ledger;
mod shop;
#[path = "../../src/bin/compare/spread.rs"]
mod spread;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use rpcnet_postgres::{
    sqlx::{self, PgPool},
    test_server::TestPostgres,
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use self::{ledger::LEDGER, shop::Shop, spread::Spread};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const CALLERS: [usize; 2] = [1, 32];

/// RpcNet sweeps ended requests once per second. After this time, a round has the full cost of those sweeps.
const WARM_UP: Duration = Duration::from_secs(1);
const MEASURED: Duration = Duration::from_secs(2);

struct Settings {
    rounds: u32,
    /// The connections that each system can open.
    connections: u32,
}

/// The result of one system in one round.
struct Round {
    orders_per_second: f64,
    commits_per_order: f64,
}

#[tokio::main]
async fn main() -> Result<()> {
    let Settings { rounds, connections } = parse_arguments()?;

    // The buffers have the default size of PostgreSQL.
    let postgres = TestPostgres::spawn_with(&["fsync=on", "shared_buffers=128MB"]);
    let url = postgres.url();
    let observer = PgPool::connect(&url).await?;
    let shops = [Shop::rpcnet(&url, connections).await?, Shop::dbos(&url, connections).await?];

    for callers in CALLERS {
        let mut results = [Vec::new(), Vec::new()];
        for round in 0..rounds {
            let order = if round % 2 == 0 { [0, 1] } else { [1, 0] };
            for system in order {
                results[system].push(measure(&shops[system], callers, &observer).await?);
            }
        }
        report(callers, &results);
    }

    println!("each of {} orders has run its three steps once", LEDGER.check()?);
    Ok(())
}

fn parse_arguments() -> Result<Settings> {
    let mut settings = Settings { rounds: 7, connections: 10 };

    for argument in std::env::args().skip(1) {
        match argument.split_once('=').map(|(name, value)| (name, value.parse())) {
            Some(("rounds", Ok(rounds @ 1..))) => settings.rounds = rounds,
            Some(("connections", Ok(connections @ 2..=40))) => settings.connections = connections,
            _ => {
                return Err(
                    format!("invalid `{argument}`: use rounds=1 or more, or connections=2 to 40").into()
                );
            }
        }
    }
    Ok(settings)
}

/// Lets each caller place one order after the other.
async fn measure(shop: &Shop, callers: usize, observer: &PgPool) -> Result<Round> {
    let has_ended = Arc::new(AtomicBool::new(false));
    let mut tasks = JoinSet::<Result<()>>::new();

    for _ in 0..callers {
        let (shop, has_ended) = (shop.clone(), Arc::clone(&has_ended));
        tasks.spawn(async move {
            while !has_ended.load(Relaxed) {
                let order = LEDGER.add_order();
                LEDGER.finish_order(order, shop.place(order).await?)?;
            }
            Ok(())
        });
    }

    sleep(WARM_UP).await;
    let (commits_before, orders_before) = (count_commits(observer).await?, LEDGER.finished());
    let started_at = Instant::now();

    sleep(MEASURED).await;
    let commits = count_commits(observer).await? - commits_before;
    let orders = (LEDGER.finished() - orders_before) as f64;
    let elapsed = started_at.elapsed();

    has_ended.store(true, Relaxed);
    tasks.join_all().await.into_iter().collect::<Result<()>>()?;
    wait_for_sweep(observer).await?;

    Ok(Round {
        orders_per_second: orders / elapsed.as_secs_f64(),
        commits_per_order: commits as f64 / orders,
    })
}

/// Returns a counter of the transactions that have written. Only they get an id, and wait for the disk.
async fn count_commits(observer: &PgPool) -> Result<i64> {
    let next_id = sqlx::query_scalar("SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint");
    Ok(next_id.fetch_one(observer).await?)
}

/// Waits until RpcNet has swept its ended requests, which would otherwise slow the next round of DBOS.
async fn wait_for_sweep(observer: &PgPool) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(30);

    while sqlx::query_scalar("SELECT EXISTS (SELECT FROM rpcnet.requests)").fetch_one(observer).await? {
        if Instant::now() > deadline {
            return Err("RpcNet still has requests 30 s after the last order".into());
        }
        sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Prints the medians and ranges. Each ratio compares the two systems in one round.
fn report(callers: usize, [rpcnet, dbos]: &[Vec<Round>; 2]) {
    for (name, rounds) in [("rpcnet", rpcnet), ("dbos", dbos)] {
        let rate = Spread::of(rounds.iter().map(|round| round.orders_per_second));
        let commits = Spread::of(rounds.iter().map(|round| round.commits_per_order));
        println!("callers={callers} {name}: {rate:.0} orders per second, {commits:.1} commits per order");
    }

    let ratios =
        rpcnet.iter().zip(dbos).map(|(rpcnet, dbos)| rpcnet.orders_per_second / dbos.orders_per_second);
    println!("callers={callers} ratio: {}", Spread::of(ratios));
}

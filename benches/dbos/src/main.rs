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

use self::{
    ledger::LEDGER,
    shop::{Shop, Steps},
    spread::Spread,
};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The steps and the number of callers of each comparison.
const ROWS: [(Steps, usize); 6] = [
    (Steps::Local, 1),
    (Steps::Local, 32),
    (Steps::Keyed, 1),
    (Steps::Keyed, 32),
    (Steps::Started, 1),
    (Steps::Started, 32),
];

/// After this time, the pools have opened their connections.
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
    wal_bytes_per_order: f64,
}

#[tokio::main]
async fn main() -> Result<()> {
    let Settings { rounds, connections } = parse_arguments()?;

    // The buffers have the default size of PostgreSQL. After a checkpoint, the WAL would have a copy of each changed page, so none starts.
    let postgres = TestPostgres::spawn_with(&[
        "fsync=on",
        "shared_buffers=128MB",
        "checkpoint_timeout=1h",
        "max_wal_size=16GB",
    ]);
    let url = postgres.url();
    let observer = PgPool::connect(&url).await?;
    let shops = [Shop::rpcnet(&url, connections).await?, Shop::dbos(&url, connections).await?];

    for (steps, callers) in ROWS {
        let mut results = [Vec::new(), Vec::new()];
        for round in 0..rounds {
            let order = if round % 2 == 0 { [0, 1] } else { [1, 0] };
            for system in order {
                results[system].push(measure(&shops[system], steps, callers, &observer).await?);
            }
        }
        report(steps, callers, &results);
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
async fn measure(shop: &Shop, steps: Steps, callers: usize, observer: &PgPool) -> Result<Round> {
    let has_ended = Arc::new(AtomicBool::new(false));
    let mut tasks = JoinSet::<Result<()>>::new();

    for _ in 0..callers {
        let (shop, has_ended) = (shop.clone(), Arc::clone(&has_ended));
        tasks.spawn(async move {
            while !has_ended.load(Relaxed) {
                let order = LEDGER.add_order();
                LEDGER.finish_order(order, shop.place(steps, order).await?)?;
            }
            Ok(())
        });
    }

    sleep(WARM_UP).await;
    let (commits_before, wal_bytes_before) = count_writes(observer).await?;
    let orders_before = LEDGER.finished();
    let started_at = Instant::now();

    sleep(MEASURED).await;
    let (commits, wal_bytes) = count_writes(observer).await?;
    let orders = (LEDGER.finished() - orders_before) as f64;
    let elapsed = started_at.elapsed();

    has_ended.store(true, Relaxed);
    tasks.join_all().await.into_iter().collect::<Result<()>>()?;

    Ok(Round {
        orders_per_second: orders / elapsed.as_secs_f64(),
        commits_per_order: (commits - commits_before) as f64 / orders,
        wal_bytes_per_order: (wal_bytes - wal_bytes_before) as f64 / orders,
    })
}

/// Returns counters of the transactions that have written, and of the bytes of WAL. Only these transactions get an id.
async fn count_writes(observer: &PgPool) -> Result<(i64, i64)> {
    let counters = sqlx::query_as(
        "SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint, (pg_current_wal_insert_lsn() - '0/0')::bigint",
    );
    Ok(counters.fetch_one(observer).await?)
}

/// Prints the medians and ranges. Each ratio compares the two systems in one round.
fn report(steps: Steps, callers: usize, [rpcnet, dbos]: &[Vec<Round>; 2]) {
    let row = format!("steps={steps:?} callers={callers}").to_lowercase();

    for (name, rounds) in [("rpcnet", rpcnet), ("dbos", dbos)] {
        let rate = Spread::of(rounds.iter().map(|round| round.orders_per_second));
        let commits = Spread::of(rounds.iter().map(|round| round.commits_per_order));
        let wal = Spread::of(rounds.iter().map(|round| round.wal_bytes_per_order / 1000.0));
        println!(
            "{row} {name}: {rate:.0} orders per second, {commits:.1} commits and {wal:.1} kB of WAL per order"
        );
    }

    let ratios =
        rpcnet.iter().zip(dbos).map(|(rpcnet, dbos)| rpcnet.orders_per_second / dbos.orders_per_second);
    println!("{row} ratio: {}", Spread::of(ratios));
}

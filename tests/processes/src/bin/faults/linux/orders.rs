//! The shop of `orders` with a certificate per process, while the workers of each tier are killed, paused and replaced.

use std::{
    cell::Cell,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use futures_util::{
    StreamExt,
    future::{join_all, try_join_all},
    stream,
};
use rpcnet::Context;
use rpcnet_app::App;
use rpcnet_postgres::{
    PostgresSettings, PostgresStore,
    sqlx::{self, PgPool, postgres::PgPoolOptions},
    test_server::TestPostgres,
};
use rpcnet_simulators::{
    Metric, Report,
    orders::{
        customer::{self, CUSTOMERS},
        services::{Database, Row, ShopError, TIERS, wire},
    },
    sweep,
};
use rpcnet_tests::{
    process::{ChildProcess, Signal, exit_with_parent},
    secrets::write_secrets_of,
};
use tokio::{process::Command, sync::Semaphore, time::sleep};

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

const STORE_VARIABLE: &str = "RPCNET_STORE";

const REPLICAS: usize = 2;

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

struct Shop {
    folder: PathBuf,
    database_url: String,
    redis_url: Option<String>,
    /// The node of a customer, which has no faults.
    seed: String,
    /// The number of started workers of each tier.
    started: [Cell<usize>; TIERS.len()],
    /// The round of faults that belongs to the newest order.
    round: Cell<usize>,
}

impl Shop {
    async fn start_worker(&self, index: usize) -> rpcnet::Result<ChildProcess> {
        let (tier, number) = (TIERS[index], self.started[index].replace(self.started[index].get() + 1));
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--shop").arg(&self.database_url);
        command.env("RPCNET_SECURITY", security_file(&self.folder, tier, number));
        command.envs(self.redis_url.iter().map(|url| (STORE_VARIABLE, url)));
        command.env("RPCNET_LABEL", format!("{tier}-{number}"));
        command.env("RPCNET_SEEDS", &self.seed).env("RUST_LOG", "off");
        Ok(ChildProcess::spawn(command, "serving").await?)
    }

    async fn inject_faults(
        &self,
        tier: usize,
        workers: &mut [ChildProcess],
        pauses: &[u64],
        seed: u64,
    ) -> rpcnet::Result<()> {
        let mut random = fastrand::Rng::with_seed(seed + tier as u64);
        let mut draining = Vec::new();
        for round in 0..pauses.len() {
            while self.round.get() < round {
                sleep(Duration::from_millis(100)).await;
            }

            sleep(Duration::from_millis(random.u64(400..1200))).await;
            let killed = random.usize(..REPLICAS);
            workers[killed].send_signal(Signal::KILL);
            workers[killed] = self.start_worker(tier).await?;

            sleep(Duration::from_millis(random.u64(400..1200))).await;
            let paused = &workers[(killed + 1) % REPLICAS];
            paused.send_signal(Signal::STOP);
            sleep(Duration::from_secs(pauses[(round + tier) % pauses.len()])).await;
            paused.send_signal(Signal::CONT);

            workers[killed].send_signal(Signal::TERM);
            draining.push(std::mem::replace(&mut workers[killed], self.start_worker(tier).await?));
        }

        // The last paused worker continues its calls.
        sleep(Duration::from_millis(500)).await;
        Ok(())
    }
}

fn security_file(folder: &Path, group: &str, number: usize) -> String {
    format!("{}/{group}/{number}/security.toml", folder.display())
}

async fn run(seed: u64, has_redis: bool) -> rpcnet::Result<Report> {
    // The customers would otherwise install a subscriber, which would also print the logs of the later scenarios.
    let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new());
    let Size { orders, interval, pauses } = if sweep::is_complete() { COMPLETE } else { SHORT };

    let postgres = TestPostgres::spawn_with(&["max_connections=200"]);
    postgres.sql("CREATE TABLE effects (tier text, number integer, charge integer, cents integer, step integer, id text, may_repeat boolean)");

    let folder = tempfile::tempdir()?;
    let roles = |group| (0..REPLICAS + 2 * pauses.len()).map(move |number| format!("{group}/{number}"));
    write_secrets_of(folder.path(), TIERS.into_iter().chain(["customer"]).flat_map(roles), "*")?;

    let redis = if has_redis { Some(ChildProcess::spawn_redis(folder.path()).await?) } else { None };
    let mut shop = Shop {
        folder: folder.path().into(),
        database_url: postgres.url(),
        redis_url: redis.as_ref().map(|_| format!("redis+unix://{}/redis", folder.path().display())),
        seed: String::new(),
        started: Default::default(),
        round: Cell::new(0),
    };
    let mut customers = Vec::new();
    for number in 0..CUSTOMERS as usize {
        let security = security_file(&shop.folder, "customer", number);
        let app =
            App::from_vars([("RPCNET_SECURITY", &*security), ("RPCNET_SEEDS", &*shop.seed)])?.join().await?;
        shop.seed = app.node().local_addr().to_string();
        customers.push(app);
    }
    let clients = Vec::from_iter(customers.iter().map(App::client));
    let mut workers =
        try_join_all((0..TIERS.len() * REPLICAS).map(|index| shop.start_worker(index / REPLICAS))).await?;

    let open_orders =
        Semaphore::new(std::env::var("RPCNET_OPEN_ORDERS").map_or(Ok(OPEN_ORDERS_MAX), |text| text.parse())?);
    let place = async |number| {
        sleep(interval * number).await;
        let _open = open_orders.acquire().await;
        shop.round.set(shop.round.get().max(number as usize * pauses.len() / orders as usize));
        customer::place(&clients, number, Duration::ZERO).await
    };
    let faults = workers
        .chunks_mut(REPLICAS)
        .enumerate()
        .map(|(tier, workers)| shop.inject_faults(tier, workers, pauses, seed));
    let (orders, faults) = tokio::join!(join_all((0..orders).map(place)), try_join_all(faults));
    faults?;

    let finished = stream::iter(orders).map(|order| order.finish(&clients));
    let orders: Vec<_> = finished.buffer_unordered(OPEN_ORDERS_MAX).collect().await;

    let rows = read_rows(&shop.database_url).await?;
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

/// Redis shares no transaction with the rows, so a real handler looks for its request id in a rerun. Only such rows are merged.
async fn read_rows(url: &str) -> rpcnet::Result<Vec<Row>> {
    let query = "SELECT tier, number, charge, cents, step FROM (SELECT *, \
        row_number() OVER (PARTITION BY tier, number, charge, cents, step, id ORDER BY may_repeat) AS run FROM effects) runs \
        WHERE run = 1 OR NOT may_repeat";
    let rows = sqlx::query_as(query).fetch_all(&PgPool::connect(url).await?).await?;
    let row = |(tier, order, charge, cents, step): (_, i32, i32, i32, i32)| Row {
        tier,
        order: order.cast_unsigned(),
        charge: charge.cast_unsigned(),
        cents: cents.cast_unsigned(),
        step: step.cast_unsigned(),
    };
    Ok(rows.into_iter().map(row).collect())
}

struct Postgres {
    pool: PgPool,
    /// `None` if the records are in Redis.
    store: Option<PostgresStore>,
}

impl Database for Postgres {
    async fn commit(&self, ctx: &Context, row: Row) -> Result<Row, ShopError> {
        let failed = |error: sqlx::Error| ctx.not_executed(ShopError::Failed(error.to_string()));
        let mut transaction = self.pool.begin().await.map_err(failed)?;

        let mut insert =
            sqlx::query("INSERT INTO effects VALUES ($1, $2, $3, $4, $5, $6, $7)").bind(&row.tier);
        for number in [row.order, row.charge, row.cents, row.step] {
            insert = insert.bind(number.cast_signed());
        }
        let insert =
            insert.bind(ctx.request_id().map(String::from)).bind(ctx.is_rerun() && self.store.is_none());
        insert.execute(&mut *transaction).await.map_err(failed)?;

        match &self.store {
            Some(store) => store.commit(ctx, transaction, Ok(row)).await.map_err(ShopError::failed)?,
            None => transaction.commit().await.map(|()| row).map_err(ShopError::failed),
        }
    }
}

/// Runs a worker with the settings in the environment.
pub(crate) fn main(database_url: &str) -> ExitCode {
    exit_with_parent();
    serve(database_url)
        .inspect_err(|error| eprintln!("{error}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

#[tokio::main(flavor = "current_thread")]
async fn serve(url: &str) -> rpcnet::Result<()> {
    let (mut settings, mut store) = (App::from_env()?, None);
    if std::env::var_os(STORE_VARIABLE).is_none() {
        let records = store.insert(PostgresStore::connect(url, PostgresSettings::default()).await?).clone();
        settings = settings.with_server(|server| server.store(records));
    }
    let pool = PgPoolOptions::new().max_connections(4).connect(url).await?;

    let app = wire(settings, Postgres { pool, store }, Arc::default()).await?;
    app.task(async { println!("serving") }).run().await?;
    Ok(())
}

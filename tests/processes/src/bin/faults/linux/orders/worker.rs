//! The process of a worker of the shop.

use std::{
    fs::File,
    io::Write,
    path::PathBuf,
    process::ExitCode,
    sync::Arc,
    time::{Duration, SystemTime},
};

use rpcnet::{Context, StepError};
use rpcnet_app::App;
use rpcnet_postgres::{
    PostgresSettings, PostgresStore,
    sqlx::{self, PgPool, Transaction, postgres::PgPoolOptions},
};
use rpcnet_simulators::orders::{
    durable::{
        checkout::{self, CheckoutDatabase, Release},
        events::{Entry, Event},
    },
    services::{self, Database, Row, ShopError},
};
use rpcnet_tests::process::exit_with_parent;

pub(super) const STORE_VARIABLE: &str = "RPCNET_STORE";

#[derive(clap::Args)]
pub(crate) struct Args {
    database_url: String,
    /// Declare that restarts and failovers of PostgreSQL lose no write
    #[arg(long)]
    lossless: bool,
    /// Serve the durable checkout, and append its events to this file
    #[arg(long)]
    log: Option<PathBuf>,
    /// The number of the process in that log, and the version of its release
    #[arg(long, default_value_t = 0)]
    number: u32,
    #[arg(long)]
    has_bug: bool,
}

/// Runs a worker with the settings in the environment.
pub(crate) fn main(args: &Args) -> ExitCode {
    exit_with_parent();
    serve(args).inspect_err(|error| eprintln!("{error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

#[tokio::main(flavor = "current_thread")]
async fn serve(args: &Args) -> rpcnet::Result<()> {
    let (mut settings, mut store) = (App::from_env()?, None);
    if std::env::var_os(STORE_VARIABLE).is_none() {
        let mut store_settings = PostgresSettings::default();
        store_settings.lossless = args.lossless;
        store_settings.may_lose_writes = !args.lossless;

        let records = store.insert(PostgresStore::connect(&args.database_url, store_settings).await?).clone();
        settings = settings.with_server(|server| server.store(records));
    }
    let pool = PgPoolOptions::new().max_connections(4).connect(&args.database_url).await?;

    let app = match (&args.log, store) {
        (Some(log), Some(store)) => {
            let log = File::options().create(true).append(true).open(log)?;
            let release = Release { version: args.number, has_bug: args.has_bug };
            checkout::wire(settings, release, DurablePostgres { pool, store, log, process: args.number })
                .await?
        }
        (_, store) => services::wire(settings, Postgres { pool, store }, Arc::default()).await?,
    };
    app.task(async { println!("serving") }).run().await?;
    Ok(())
}

/// Returns the time of the log.
pub(super) fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().expect("the clock is after 1970")
}

/// Starts a transaction that inserts the row.
async fn insert(
    pool: &PgPool,
    ctx: &Context,
    row: &Row,
    may_repeat: bool,
) -> sqlx::Result<Transaction<'static, sqlx::Postgres>> {
    let mut transaction = pool.begin().await?;

    let mut insert = sqlx::query("INSERT INTO effects VALUES ($1, $2, $3, $4, $5, $6, $7)").bind(&row.tier);
    for number in [row.order, row.charge, row.cents, row.step] {
        insert = insert.bind(number.cast_signed());
    }
    insert.bind(ctx.request_id().map(String::from)).bind(may_repeat).execute(&mut *transaction).await?;
    Ok(transaction)
}

struct Postgres {
    pool: PgPool,
    /// `None` if the records are in Redis.
    store: Option<PostgresStore>,
}

impl Database for Postgres {
    async fn commit(&self, ctx: &Context, row: Row) -> Result<Row, ShopError> {
        let inserted = insert(&self.pool, ctx, &row, ctx.is_rerun() && self.store.is_none()).await;
        let transaction = inserted.map_err(|error| ctx.not_executed(ShopError::failed(error)))?;

        match &self.store {
            Some(store) => store.commit(ctx, transaction, Ok(row)).await.map_err(ShopError::failed)?,
            None => transaction.commit().await.map(|()| row).map_err(ShopError::failed),
        }
    }
}

/// The database of the durable checkout, which marks none of its errors.
struct DurablePostgres {
    pool: PgPool,
    store: PostgresStore,
    log: File,
    process: u32,
}

impl CheckoutDatabase for DurablePostgres {
    async fn check_address(&self, order: u32) -> Result<(), ShopError> {
        let query = sqlx::query("SELECT $1").bind(order.cast_signed());
        query.execute(&self.pool).await.map_err(StepError::Failed)?;
        Ok(())
    }

    async fn complete(&self, ctx: &Context, row: Row) -> Result<Row, ShopError> {
        let transaction = insert(&self.pool, ctx, &row, false).await.map_err(StepError::Failed)?;
        self.store.complete(ctx, transaction, Ok(row)).await
    }

    fn log(&self, order: u32, event: Event) {
        let entry = Entry { at: now(), process: self.process, order, event };
        let line = serde_json::to_string(&entry).expect("an entry has a form in JSON") + "\n";

        // A single write keeps the lines of several processes apart.
        (&self.log).write_all(line.as_bytes()).expect("the log is writable");
    }
}

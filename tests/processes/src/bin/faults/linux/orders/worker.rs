//! The process of a worker of the shop.

use std::{
    fs::File,
    io::Write,
    path::PathBuf,
    process::ExitCode,
    time::{Duration, SystemTime},
};

use rpcnet::Context;
use rpcnet_app::App;
use rpcnet_postgres::{
    PostgresSettings, PostgresStore,
    sqlx::{self, PgPool, Transaction, postgres::PgPoolOptions},
};
use rpcnet_simulators::orders::{Database, Entry, Event, Release, Row, ShopError, Version, wire};
use rpcnet_tests::process::exit_with_parent;

#[derive(clap::Args)]
pub(crate) struct Args {
    database_url: String,
    /// The file to which it appends its events
    log: PathBuf,
    tier: usize,
    /// The number of the process in that log
    number: u32,
    version: Version,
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
    let mut store_settings = PostgresSettings::default();
    store_settings.lossless = true;
    let store = PostgresStore::connect(&args.database_url, store_settings).await?;
    let records = store.clone();
    let settings = App::from_env()?.with_server(|server| server.store(records));

    let pool = PgPoolOptions::new().max_connections(4).connect(&args.database_url).await?;
    let log = File::options().create(true).append(true).open(&args.log)?;
    let database = Postgres { pool, store, log, process: args.number };

    let app =
        wire(settings, args.tier, Release { version: args.version, has_bug: args.has_bug }, database).await?;
    app.task(async { println!("serving") }).run().await?;
    Ok(())
}

/// Returns the time of the log.
pub(super) fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().expect("the clock is after 1970")
}

struct Postgres {
    pool: PgPool,
    store: PostgresStore,
    log: File,
    process: u32,
}

impl Postgres {
    /// Starts a transaction that inserts the row.
    async fn insert(&self, row: Row) -> sqlx::Result<Transaction<'static, sqlx::Postgres>> {
        let json = serde_json::to_string(&row).expect("a row has a form in JSON");

        let mut transaction = self.pool.begin().await?;
        sqlx::query("INSERT INTO effects VALUES ($1)").bind(json).execute(&mut *transaction).await?;
        Ok(transaction)
    }
}

impl Database for Postgres {
    async fn commit(&self, ctx: &Context, row: Row) -> Result<Row, ShopError> {
        let transaction =
            self.insert(row).await.map_err(|error| ctx.not_executed(ShopError::failed(error)))?;
        self.store.commit(ctx, transaction, Ok(row)).await.map_err(ShopError::failed)?
    }

    async fn complete(&self, ctx: &Context, row: Row) -> Result<Row, ShopError> {
        let transaction = self.insert(row).await.map_err(ShopError::failed)?;
        self.store.complete(ctx, transaction, Ok(row)).await
    }

    fn now(&self) -> Duration {
        now()
    }

    fn log(&self, order: u32, event: Event) {
        let entry = Entry { at: now(), process: self.process, order, event };
        let line = serde_json::to_string(&entry).expect("an entry has a form in JSON") + "\n";

        // A single write keeps the lines of several processes apart.
        (&self.log).write_all(line.as_bytes()).expect("the log is writable");
    }
}

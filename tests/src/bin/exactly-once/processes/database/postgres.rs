//! PostgreSQL, with a method that commits a row of the ledger together with its record. Only these rows count as executions.

use std::{error::Error, io, time::Duration};

use fastrand::Rng;
use rpcnet::{ServerBuilder, prelude::*};
use rpcnet_postgres::{
    PostgresSettings, PostgresStore,
    sqlx::{self, PgPool, Postgres, Transaction, postgres::PgPoolOptions},
    test_server::TestPostgres,
};

use super::{
    super::{log::LogWriter, worker},
    Database,
};

/// The ledger has no unique key, so that a second execution leaves a second row. The few accounts cause serialization failures.
const TABLES: &str = "
    CREATE TABLE ledger (request_id uuid, process bigint, client bigint, response bigint, isolation text);
    CREATE TABLE accounts AS SELECT id, 0::bigint AS payments FROM generate_series(0, 31) id";

const BEGIN: [&str; 3] = [
    "BEGIN ISOLATION LEVEL READ COMMITTED",
    "BEGIN ISOLATION LEVEL REPEATABLE READ",
    "BEGIN ISOLATION LEVEL SERIALIZABLE",
];

#[rpc_trait]
pub(crate) trait Ledger {
    /// Adds one row per request id, and returns a random number.
    #[rpc(on_unknown = "rerun")]
    async fn pay(&self, ctx: Context, request_id: Uuid, cents: u64) -> rpcnet::Result<u64>;
}

struct LedgerService {
    pool: PgPool,
    store: PostgresStore,
    process: usize,
}

impl LedgerService {
    async fn book(
        &self,
        id: Uuid,
        client: usize,
        response: u64,
    ) -> sqlx::Result<Transaction<'static, Postgres>> {
        let mut transaction = self.pool.begin_with(BEGIN[(id.as_u128() % 3) as usize]).await?;

        sqlx::query(
            "INSERT INTO ledger VALUES ($1::uuid, $2, $3, $4, current_setting('transaction_isolation'))",
        )
        .bind(id.to_string())
        .bind(self.process as i64)
        .bind(client as i64)
        .bind(response.cast_signed())
        .execute(&mut *transaction)
        .await?;
        tokio::time::sleep(Duration::from_millis(fastrand::u64(0..6))).await;

        let update = sqlx::query("UPDATE accounts SET payments = payments + 1 WHERE id = $1");
        update.bind(fastrand::i32(0..32)).execute(&mut *transaction).await?;
        Ok(transaction)
    }
}

impl Ledger for LedgerService {
    async fn pay(&self, ctx: Context, request_id: Uuid, _cents: u64) -> rpcnet::Result<u64> {
        let response = fastrand::u64(..1 << 63);
        let booked = self.book(request_id, worker::client_of(&ctx)?, response).await;
        let transaction = booked.map_err(|error| ctx.not_executed(error))?;

        self.store.commit(&ctx, transaction, Ok(response)).await?
    }
}

pub(super) fn start() -> Result<Box<dyn Database>, String> {
    let postgres = TestPostgres::start().ok_or("install the package `postgresql`")?;
    postgres.sql(TABLES);
    Ok(Box::new(postgres))
}

/// Adds the store and the ledger to the server of a worker.
pub(super) async fn configure(
    server: ServerBuilder,
    url: &str,
    process: usize,
) -> Result<ServerBuilder, Box<dyn Error>> {
    let mut settings = PostgresSettings::default();
    settings.lease = Duration::from_secs(1);
    settings.flush_claims = process.is_multiple_of(2);

    let pool = PgPoolOptions::new().acquire_timeout(settings.timeout).connect_lazy(url)?;
    let store = PostgresStore::with_pool(&pool, settings).await?;
    Ok(server.service(LedgerServer::new(LedgerService { pool, store: store.clone(), process })).store(store))
}

impl Database for TestPostgres {
    fn url(&self) -> String {
        self.url()
    }

    fn disturb(&mut self, rng: &mut Rng) -> Result<(), String> {
        if rng.bool() {
            self.fail_over();
        } else {
            self.crash();
            std::thread::sleep(Duration::from_millis(rng.u64(0..1_000)));
            self.start_again();
        }
        Ok(())
    }

    fn log_executions(&self, log: &LogWriter) -> io::Result<()> {
        println!(
            "{}",
            self.sql("SELECT isolation || ': rows=' || count(*) FROM ledger GROUP BY isolation ORDER BY 1")
        );

        for row in self.sql("SELECT request_id, process, client, response FROM ledger").lines() {
            let (id, process, client, response) =
                parse_row(row).ok_or_else(|| io::Error::other(format!("invalid row {row}")))?;
            log.record_begin(id, process, client)?;
            log.record_end(id, response)?;
        }
        Ok(())
    }
}

fn parse_row(row: &str) -> Option<(Uuid, usize, usize, u64)> {
    let [id, process, client, response] = row.split('|').collect::<Vec<_>>()[..] else { return None };
    Some((id.parse().ok()?, process.parse().ok()?, client.parse().ok()?, response.parse().ok()?))
}

//! PostgreSQL, with a method that commits a row of the ledger together with its record. Only these rows count as executions.

use std::{error::Error, io, time::Duration};

use fastrand::Rng;
use rpcnet::{ServerBuilder, prelude::*};
use rpcnet_postgres::{
    PostgresSettings, PostgresStore,
    sqlx::{self, PgPool, Postgres, Transaction, postgres::PgPoolOptions},
    test_proxy::TestProxy,
    test_server::TestPostgres,
};

use super::{
    super::{log::LogWriter, worker},
    Database, lease_parameter, stall_duration,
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
    let server = TestPostgres::spawn();
    server.sql(TABLES);
    Ok(Box::new(HostedPostgres {
        network: TestProxy::start(server.socket(), Duration::from_millis(1)),
        server,
    }))
}

/// Adds the store and the ledger to the server of a worker.
pub(super) async fn configure(
    server: ServerBuilder,
    urls: &str,
    process: usize,
) -> Result<ServerBuilder, Box<dyn Error>> {
    let (store_url, handler_url) = urls.split_once('\n').ok_or("the URL for the handlers is missing")?;
    let store_url = format!("{store_url}&flush_claims={}", process.is_multiple_of(2));

    let store = PostgresStore::connect(&store_url, PostgresSettings::default()).await?;
    let pool = PgPoolOptions::new().acquire_timeout(Duration::from_secs(2)).connect_lazy(handler_url)?;
    Ok(server.service(LedgerServer::new(LedgerService { pool, store: store.clone(), process })).store(store))
}

struct HostedPostgres {
    server: TestPostgres,
    /// Carries the connections of the stores. The pools of the handlers would wait forever on a silent one.
    network: TestProxy,
}

impl Database for HostedPostgres {
    fn url(&self) -> String {
        format!(
            "postgres://postgres@{}/postgres?{}\n{}",
            self.network.address(),
            lease_parameter(),
            self.server.url()
        )
    }

    fn disturb(&mut self, rng: &mut Rng) -> Result<(), String> {
        if rng.bool() {
            self.server.fail_over();
        } else {
            self.server.crash();
            std::thread::sleep(Duration::from_millis(rng.u64(0..1_000)));
            self.server.start_again();
        }
        Ok(())
    }

    fn maintain(&mut self, round: u64, rng: &mut Rng) -> &'static str {
        match round % 3 {
            0 => {
                let _former_primary = self.server.switch_over();
                std::thread::sleep(Duration::from_secs(1));
                "switchover"
            }
            1 => {
                self.network.stall(stall_duration(rng));
                "stall"
            }
            _ => {
                self.network.silence_open_connections();
                "silent connections"
            }
        }
    }

    fn log_executions(&self, log: &LogWriter) -> io::Result<()> {
        println!(
            "{}",
            self.server
                .sql("SELECT isolation || ': rows=' || count(*) FROM ledger GROUP BY isolation ORDER BY 1")
        );

        for row in self.server.sql("SELECT request_id, process, client, response FROM ledger").lines() {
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

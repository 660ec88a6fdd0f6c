//! A database per test, on the server of `DATABASE_URL`.

use std::{env, time::Duration};

use rpcnet_app::prelude::Uuid;
use sqlx::{AssertSqlSafe, PgPool, PgTransaction};
use tokio::time::{Instant, sleep};

const WAIT_MAX: Duration = Duration::from_secs(60);

/// The statements that wait because of [`TestDatabase::pause`].
pub(super) const PAUSED: &str = "pg_locks JOIN pg_database ON database = pg_database.oid
    WHERE datname = current_database() AND locktype = 'advisory' AND objid = 2 AND NOT granted";

pub(super) struct TestDatabase {
    pub(super) store_url: String,
    pub(super) pool: PgPool,
    name: String,
    server: PgPool,
}

impl TestDatabase {
    /// Creates an empty database with a new name, so that several runs can share a server.
    pub(super) async fn create() -> rpcnet::Result<Self> {
        let url = env::var("DATABASE_URL").map_err(|_| "set DATABASE_URL, as the README shows")?;
        let server = PgPool::connect(&url).await?;

        let name = format!("test_{}", Uuid::new_v4().simple());
        sqlx::raw_sql(AssertSqlSafe(format!("CREATE DATABASE {name}"))).execute(&server).await?;
        println!("the database of this test: {name}");

        let separator = if url.contains('?') { '&' } else { '?' };
        let url = format!("{url}{separator}dbname={name}");
        let pool = PgPool::connect(&url).await?;

        // A busy machine can exceed the default timeout of the store.
        Ok(Self { store_url: format!("{url}&timeout=60s"), pool, name, server })
    }

    /// Drops the database. A test that fails earlier leaves it for inspection.
    pub(super) async fn remove(self) -> rpcnet::Result<()> {
        let drop = format!("DROP DATABASE {} WITH (FORCE)", self.name);
        sqlx::raw_sql(AssertSqlSafe(drop)).execute(&self.server).await?;
        Ok(())
    }

    /// Pauses writes such as `INSERT ON orders` until the returned transaction ends. They then
    /// continue, even if their worker has crashed. The sequence `pauses` counts them.
    pub(super) async fn pause(&self, writes: &str) -> rpcnet::Result<PgTransaction<'static>> {
        let trigger = format!(
            "CREATE SEQUENCE pauses;
             CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                 PERFORM nextval('pauses'); PERFORM pg_advisory_xact_lock_shared(2); RETURN NULL;
             END $$;
             CREATE TRIGGER pause BEFORE {writes} EXECUTE FUNCTION pause()"
        );
        sqlx::raw_sql(AssertSqlSafe(trigger)).execute(&self.pool).await?;
        Ok(self.pool.begin_with("BEGIN; SELECT pg_advisory_xact_lock(2)").await?)
    }

    /// Returns the number of rows in a table or a view, which can have a `WHERE`.
    pub(super) async fn count(&self, table: &str) -> rpcnet::Result<i64> {
        let select = sqlx::query_scalar(AssertSqlSafe(format!("SELECT count(*) FROM {table}")));
        Ok(select.fetch_one(&self.pool).await?)
    }

    /// Waits until a table or a view has `expected` rows.
    pub(super) async fn wait_for(&self, table: &str, expected: i64) -> rpcnet::Result<()> {
        let deadline = Instant::now() + WAIT_MAX;

        loop {
            let count = self.count(table).await?;
            if count == expected {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(format!("{table} has {count} rows instead of {expected}").into());
            }
            sleep(Duration::from_millis(10)).await;
        }
    }
}

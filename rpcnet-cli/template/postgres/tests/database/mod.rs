//! A database per test, on the server of `DATABASE_URL`.

use std::{env, time::Duration};

use sqlx::{AssertSqlSafe, PgPool};
use tokio::time::{Instant, sleep};

const WAIT_MAX: Duration = Duration::from_secs(60);

pub(super) struct TestDatabase {
    pub(super) url: String,
    pub(super) pool: PgPool,
}

impl TestDatabase {
    /// Creates the empty database `DATABASE_test_NAME`. It stays until the next run replaces it.
    pub(super) async fn create(name: &str) -> rpcnet::Result<Self> {
        let url = env::var("DATABASE_URL").map_err(|_| "set DATABASE_URL, as README.md shows")?;
        let server = PgPool::connect(&url).await?;

        // PostgreSQL cuts a name after 63 bytes, which could give two tests the same database.
        let select = sqlx::query_as(
            "SELECT name, quote_ident(name)
             FROM concat(left(current_database(), 30), '_test_', $1) name",
        );
        let (database, quoted): (String, String) = select.bind(name).fetch_one(&server).await?;

        for statement in [
            format!("DROP DATABASE IF EXISTS {quoted} WITH (FORCE)"),
            format!("CREATE DATABASE {quoted}"),
        ] {
            sqlx::raw_sql(AssertSqlSafe(statement)).execute(&server).await?;
        }

        let separator = if url.contains('?') { '&' } else { '?' };
        let url = format!("{url}{separator}dbname={database}");
        Ok(Self { pool: PgPool::connect(&url).await?, url })
    }

    /// Returns the number of rows in a table or a view.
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

//! Detects a pooler that passes the prepared statements of one client to another.

use std::time::Duration;

use sqlx::{AssertSqlSafe, Connection, PgConnection, PgPool, Row};
use tokio::time::{Instant, sleep};

use super::database::Database;
use crate::{
    error::{DatabaseError, within},
    sql::random_bigint,
};

/// The SQLSTATE for the name of a prepared statement that its session already has.
const DUPLICATE_STATEMENT: &str = "42P05";

/// The number of sessions that are searched. PgBouncer usually assigns the one that was used last.
const SEARCHES: usize = 20;

/// The pause between two attempts to connect to a server that is starting, or at its limit.
const CONNECT_INTERVAL: Duration = Duration::from_millis(100);

/// Prepares a statement on a new connection, and returns an error if the connections of the store see it.
pub(super) async fn check(pool: &PgPool, database: &Database) -> Result<(), DatabaseError> {
    let mut connection = connect(pool).await?;
    let probe = format!("SELECT {}", random_bigint());

    // Outside of a transaction, the pooler could run it in another session than the one that has prepared it.
    let prepare = async {
        let mut transaction = connection.begin().await?;
        sqlx::query(AssertSqlSafe(probe.clone())).execute(&mut *transaction).await?;
        transaction.commit().await
    };
    match within(database.timeout, prepare).await {
        Err(error) if error.code() == Some(DUPLICATE_STATEMENT) => return Err(shares_statements()),
        result => result?,
    }

    // A pooler that keeps statements apart also renames them. Otherwise the probe must not stay in the way of other clients.
    let probes = format!("FROM pg_prepared_statements WHERE name LIKE 'sqlx%' AND statement = '{probe}'");
    let search = format!(
        "SELECT EXISTS (SELECT {probes}); \
         DO $$ DECLARE n text; BEGIN FOR n IN SELECT name {probes} LOOP EXECUTE format('DEALLOCATE %I', n); END LOOP; END $$"
    );
    for _ in 0..SEARCHES {
        if database.run(&search).await?.try_get(0)? {
            return Err(shares_statements());
        }
    }
    within(database.timeout, connection.close()).await
}

/// Waits as long as the pool would. The connection prepares its statements, even if those of the pool do not.
async fn connect(pool: &PgPool) -> Result<PgConnection, DatabaseError> {
    let options = (*pool.connect_options()).clone().statement_cache_capacity(1);
    let timeout = pool.options().get_acquire_timeout();
    let started_at = Instant::now();

    loop {
        match within(timeout, PgConnection::connect_with(&options)).await {
            Err(error) if error.is_starting() && started_at.elapsed() < timeout => {
                sleep(CONNECT_INTERVAL).await;
            }
            result => return result,
        }
    }
}

fn shares_statements() -> DatabaseError {
    DatabaseError::Unsuitable(
        "a pooler mixes up the prepared statements of its clients, so a query can get the values of another one: use PgBouncer 1.21 or \
         later with `max_prepared_statements`, its session mode, or a direct connection"
            .to_owned(),
    )
}

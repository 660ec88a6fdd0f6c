//! Detects a pooler that passes the prepared statements of one client to another.

use sqlx::{Connection, PgConnection, PgPool, Row};

use super::database::Database;
use crate::error::{DatabaseError, within};

/// The SQLSTATE for the name of a prepared statement that its session already has.
const DUPLICATE_STATEMENT: &str = "42P05";

/// The number of sessions that are searched. PgBouncer usually assigns the one that was used last.
const SEARCHES: usize = 20;

/// The store prepares no statement, and a pooler that keeps them apart also renames them.
const HAS_FOREIGN_STATEMENT: &str =
    "SELECT EXISTS (SELECT FROM pg_prepared_statements WHERE name LIKE 'sqlx%')";

/// Prepares a statement on a new connection, and returns an error if the connections of the store see it.
pub(super) async fn check(pool: &PgPool, database: &Database) -> Result<(), DatabaseError> {
    let options = (*pool.connect_options()).clone().statement_cache_capacity(1);
    let mut connection = within(database.timeout, PgConnection::connect_with(&options)).await?;

    // Outside of a transaction, the pooler could run it in another session than the one that has prepared it.
    let prepare = async {
        let mut transaction = connection.begin().await?;
        sqlx::query("SELECT 1").execute(&mut *transaction).await?;
        transaction.commit().await
    };
    match within(database.timeout, prepare).await {
        Err(error) if error.code() == Some(DUPLICATE_STATEMENT) => return Err(shares_statements()),
        result => result?,
    }

    for _ in 0..SEARCHES {
        if database.run(HAS_FOREIGN_STATEMENT).await?.try_get(0)? {
            return Err(shares_statements());
        }
    }
    within(database.timeout, connection.close()).await
}

fn shares_statements() -> DatabaseError {
    DatabaseError::Unsuitable(
        "a pooler mixes up the prepared statements of its clients, so a query can get the values of another one: use PgBouncer 1.21 or \
         later with `max_prepared_statements`, its session mode, or a direct connection"
            .to_owned(),
    )
}

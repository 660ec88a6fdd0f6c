//! Rejects the transactions of an earlier holder of a lease.

use rpcnet_cluster::lease::Lease;
use sqlx::{AssertSqlSafe, Executor, Postgres, Transaction};

use crate::{schema::schema_name, sql};

/// The SQLSTATE with which `rpcnet.fence` rejects a token.
const STALE_TOKEN: &str = "RN001";

/// Lets `transaction` commit only if no later holder has acquired `lease`.
///
/// The lease must come from a [`PostgresLeases`](super::PostgresLeases) in the same database. The fence works at each isolation level,
/// and at any place in the transaction. Other drivers and services run `SELECT rpcnet.fence(name, token)`, or the function in the
/// schema of the namespace.
///
/// After the fence, the next holder waits for the end of the transaction. So that a paused process cannot block it, PostgreSQL ends
/// the connection if the transaction is then idle for the duration of the lease.
///
/// # Errors
///
/// Returns [`FenceError::Stale`] if the token is old. PostgreSQL has then aborted the transaction, so it writes nothing even if the
/// error is ignored. Above `READ COMMITTED`, a new holder since the start of the transaction causes a serialization failure instead.
pub async fn fence(transaction: &mut Transaction<'_, Postgres>, lease: &Lease) -> Result<(), FenceError> {
    let name = lease.name();
    let token = lease.token();
    let schema =
        schema_name(lease.namespace()).map_err(|problem| sqlx::Error::Configuration(problem.into()))?;

    // Without a prepared statement, which PgBouncer does not always support.
    let statement = format!("SELECT {schema}.fence({}, {})", sql::text(name), sql::bigint(token));
    match transaction.execute(AssertSqlSafe(statement)).await {
        Ok(_) => Ok(()),
        Err(sqlx::Error::Database(error)) if error.code().as_deref() == Some(STALE_TOKEN) => {
            Err(FenceError::Stale { name: name.to_owned(), token })
        }
        Err(error) => Err(FenceError::Database(error)),
    }
}

/// The error of [`fence`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FenceError {
    /// The lease has had another holder since this token was granted.
    #[error("write refused: the lease {name:?} has a newer token than {token}; stop the job")]
    #[non_exhaustive]
    Stale {
        /// The name of the lease.
        name: String,
        /// The old token.
        token: u64,
    },
    /// The statement failed for another reason.
    #[error(transparent)]
    Database(#[from] sqlx::Error),
}

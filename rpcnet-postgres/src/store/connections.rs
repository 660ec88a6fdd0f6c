//! Runs the statements of the store on connections of its own, which handlers cannot use up.

use std::time::Duration;

use data_encoding::HEXLOWER;
use sqlx::{
    AssertSqlSafe, ConnectOptions, Executor, PgPool, Postgres,
    pool::PoolConnection,
    postgres::{PgConnectOptions, PgPoolOptions, PgRow},
};

use crate::error::DatabaseError;

/// A pool whose statements need no state in the session, and so work through PgBouncer in transaction mode.
#[derive(Debug)]
pub(super) struct Connections {
    pool: PgPool,
    timeout: Duration,
}

impl Connections {
    pub(super) fn new(options: &PgConnectOptions, connections_max: u32, timeout: Duration) -> Self {
        // `select` replaces a broken connection, which saves a ping per statement.
        let pool = PgPoolOptions::new().max_connections(connections_max).test_before_acquire(false);

        Self { pool: pool.acquire_timeout(timeout).connect_lazy_with(own_options(options)), timeout }
    }

    /// Sets the options of future connections.
    pub(super) fn set_options(&self, options: &PgConnectOptions) {
        self.pool.set_connect_options(own_options(options));
    }

    /// Runs `SELECT {query}` in a transaction of its own, and returns its row. It runs again if its connection breaks.
    ///
    /// The query is sent as text in one round trip. Its values must be numbers, or come from the functions of this module.
    pub(super) async fn select(&self, query: &str) -> Result<PgRow, DatabaseError> {
        // The functions rely on a new snapshot per statement, whatever the default of the database is.
        let sql = format!("SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT {query}");

        let attempts = async {
            // After a restart of the database, all connections of the pool are broken.
            for _ in 0..self.pool.size() {
                match self.attempt(&sql).await {
                    Err(error) if error.needs_new_connection() => {}
                    result => return result,
                }
            }
            self.attempt(&sql).await
        };
        within(self.timeout, attempts).await
    }

    async fn attempt(&self, sql: &str) -> Result<PgRow, DatabaseError> {
        let mut in_use = InUse(None);
        let connection = in_use.0.insert(self.pool.acquire().await?);

        // Reads to the end, because the row arrives before the commit.
        let rows = connection.fetch_all(AssertSqlSafe(sql)).await.map_err(DatabaseError::from);
        if !rows.as_ref().is_err_and(DatabaseError::needs_new_connection) {
            in_use.return_to_pool();
        }

        rows?.pop().ok_or(DatabaseError::Protocol)
    }
}

/// Closes a connection unless it is returned. After a timeout, the pool would wait for its response without a limit.
struct InUse(Option<PoolConnection<Postgres>>);

impl InUse {
    fn return_to_pool(mut self) {
        self.0 = None;
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        drop(self.0.take().map(PoolConnection::detach));
    }
}

/// PgBouncer rejects `extra_float_digits`, and the log of slow statements would contain responses.
pub(super) fn own_options(options: &PgConnectOptions) -> PgConnectOptions {
    options.clone().extra_float_digits(None).disable_statement_logging()
}

/// Runs an operation with a timeout.
pub(super) async fn within<T, E: Into<DatabaseError>>(
    timeout: Duration,
    operation: impl Future<Output = Result<T, E>>,
) -> Result<T, DatabaseError> {
    match tokio::time::timeout(timeout, operation).await {
        Ok(result) => result.map_err(Into::into),
        Err(_) => Err(DatabaseError::Timeout(timeout)),
    }
}

/// Returns a literal of the type `uuid`.
pub(super) fn uuid(bits: u128) -> String {
    format!("'{bits:032x}'")
}

/// Returns a literal of the type `interval`.
pub(super) fn interval(duration: Duration) -> String {
    format!("'{} microseconds'", duration.as_micros())
}

/// Returns an expression of the type `bytea`.
pub(super) fn bytea(bytes: Option<&[u8]>) -> String {
    bytes.map_or_else(|| "NULL".to_owned(), |bytes| format!("decode('{}', 'hex')", HEXLOWER.encode(bytes)))
}

//! Leases in the table `rpcnet.leases`.

mod fence;

use std::{io, time::Duration};

use rpcnet::transport::BoxFuture;
use rpcnet_cluster::lease::{Grant, LeaseRequest, LeaseStore};
use sqlx::{
    AssertSqlSafe, Connection, PgConnection, PgPool, Postgres, Row,
    pool::PoolConnection,
    postgres::{PgConnectOptions, PgPoolOptions, PgRow},
};

pub use self::fence::{FenceError, fence};
use crate::{error::DatabaseError, schema::Schema};

const SCHEMA: Schema = Schema { part: "leases", steps: &[include_str!("v1.sql")] };

/// The statements are short, so few connections serve many leases.
const CONNECTIONS_MAX: u32 = 4;
/// Covers the login and the creation of the table.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Replaces the defaults of the database for one transaction. A grant must survive a crash, and a statement that its client has given
/// up must not wait for a lock.
const TRANSACTION_SETTINGS: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; \
    SET LOCAL synchronous_commit = on; SET LOCAL lock_timeout = '1s'";

/// A [`LeaseStore`] in PostgreSQL. Protect the writes of a job with [`fence`].
///
/// ```no_run
/// use rpcnet_cluster::lease::Leases;
/// use rpcnet_postgres::PostgresLeases;
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let leases = Leases::new(PostgresLeases::connect("postgres://shop@localhost/shop").await?);
/// leases.run_while_held("nightly-report", async |lease| println!("token {}", lease.token())).await?;
/// # Ok(()) }
/// ```
///
/// The store opens up to four connections of its own, so that a busy pool of the application cannot delay a renewal. The clock of the
/// database decides when a lease expires.
#[derive(Debug, Clone)]
pub struct PostgresLeases {
    pool: PgPool,
}

impl PostgresLeases {
    /// Connects to the database at `url`, and creates the table `rpcnet.leases` and its functions if they are missing.
    ///
    /// # Errors
    ///
    /// Returns an error if the URL is invalid, the login fails or takes more than 30 s, or the table cannot be created or belongs to a
    /// newer release.
    pub async fn connect(url: &str) -> io::Result<Self> {
        Self::connect_with(crate::url::parse(url).map_err(io_error)?).await
    }

    /// Connects with the settings of `pool`, without using its connections.
    ///
    /// # Errors
    ///
    /// The same as for [`connect`](Self::connect).
    pub async fn from_pool(pool: &PgPool) -> io::Result<Self> {
        Self::connect_with(PgConnectOptions::clone(&pool.connect_options())).await
    }

    /// Returns the SQL that creates the table and its functions, for an administrator or a migration tool. It can run repeatedly.
    pub fn schema_sql() -> String {
        SCHEMA.script()
    }

    async fn connect_with(options: PgConnectOptions) -> io::Result<Self> {
        let install = async {
            let mut connection = PgConnection::connect_with(&options).await?;
            SCHEMA.install(&mut connection).await?;
            connection.close().await.map_err(DatabaseError::from)
        };
        let installed = tokio::time::timeout(CONNECT_TIMEOUT, install).await;
        installed.unwrap_or(Err(DatabaseError::NoConnection)).map_err(io_error)?;

        Ok(Self { pool: PgPoolOptions::new().max_connections(CONNECTIONS_MAX).connect_lazy_with(options) })
    }

    /// Runs a statement in a transaction of its own, and returns its rows after the commit.
    ///
    /// The whole transaction is one message, so a paused process holds no lock. Such a message cannot have parameters.
    async fn execute(&self, statement: String) -> io::Result<Vec<PgRow>> {
        let mut guard = CloseIfCancelled(None);
        let connection = guard.0.insert(self.pool.acquire().await.map_err(io_error)?);

        let sql = AssertSqlSafe(format!("{TRANSACTION_SETTINGS}; {statement}"));
        let rows = sqlx::raw_sql(sql).fetch_all(&mut **connection).await;

        guard.0 = None;
        rows.map_err(io_error)
    }
}

impl LeaseStore for PostgresLeases {
    fn acquire<'a>(&'a self, request: &'a LeaseRequest) -> BoxFuture<'a, io::Result<Option<Box<dyn Grant>>>> {
        Box::pin(async move {
            let name_sql = text_to_sql(&request.name);
            let holder_sql = text_to_sql(&request.holder);
            let micros = request.duration.as_nanos().div_ceil(1_000);

            let statement =
                format!("SELECT rpcnet.acquire_lease({name_sql}, {holder_sql}, '{micros} microseconds')");
            let Some(row) = self.execute(statement).await?.pop() else { return Ok(None) };
            let token: Option<i64> = row.try_get(0).map_err(io_error)?;

            let grant =
                |token| PostgresGrant { store: self.clone(), name_sql, token, duration: request.duration };
            Ok(token.map(grant).map(|grant| Box::new(grant) as Box<dyn Grant>))
        })
    }
}

struct PostgresGrant {
    store: PostgresLeases,
    name_sql: String,
    token: i64,
    duration: Duration,
}

impl PostgresGrant {
    /// Sets the expiry to an SQL expression, and returns whether this grant held the lease.
    async fn set_expiry(&self, expiry_sql: &str) -> io::Result<bool> {
        let Self { store, name_sql, token, .. } = self;

        let statement = format!(
            "UPDATE rpcnet.leases SET expires_at = {expiry_sql} \
             WHERE name = {name_sql} AND token = {token} AND expires_at > clock_timestamp() RETURNING token"
        );
        Ok(!store.execute(statement).await?.is_empty())
    }
}

impl Grant for PostgresGrant {
    fn token(&self) -> u64 {
        self.token.cast_unsigned()
    }

    fn duration(&self) -> Duration {
        self.duration
    }

    fn renew(&mut self) -> BoxFuture<'_, io::Result<bool>> {
        Box::pin(self.set_expiry("clock_timestamp() + duration"))
    }

    fn release(self: Box<Self>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move { self.set_expiry("clock_timestamp()").await.map(drop) })
    }
}

/// Closes a connection whose statement was cancelled. The pool would wait for the response, which a dead connection never sends.
struct CloseIfCancelled(Option<PoolConnection<Postgres>>);

impl Drop for CloseIfCancelled {
    fn drop(&mut self) {
        drop(self.0.take().map(PoolConnection::detach));
    }
}

/// Returns an SQL expression for a text. Hexadecimal digits need no escaping, whatever the settings of the server are.
fn text_to_sql(text: &str) -> String {
    let digits: String = text.bytes().map(|byte| format!("{byte:02x}")).collect();
    format!("convert_from(decode('{digits}', 'hex'), 'UTF8')")
}

fn io_error(error: impl Into<DatabaseError>) -> io::Error {
    io::Error::other(format!("cannot use the lease store: {}", error.into()))
}

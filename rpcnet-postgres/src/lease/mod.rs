//! Leases in the table `leases` of the schema `rpcnet`, or of that of a namespace.

mod fence;

use std::{fmt, io, sync::Arc, time::Duration};

use rpcnet::{transport::BoxFuture, workspace::StoreUrl};
use rpcnet_cluster::lease::{Grant, LeaseRequest, LeaseStore};
use sqlx::{Connection, PgPool, Row, postgres::PgRow};

pub use self::fence::{FenceError, fence};
use crate::{
    connections::{Connections, Target, TlsDefault},
    error::DatabaseError,
    schema::{DEFAULT_SCHEMA, Schema, schema_name},
    sql,
};

const SCHEMA: Schema = Schema {
    part: "leases",
    steps: &[include_str!("v1.sql")],
    rights: &[("leases", "SELECT, INSERT, UPDATE")],
};

/// The statements are short, so few connections serve many leases.
const CONNECTIONS_MAX: usize = 3;
/// Covers the first login and the creation of the table.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for the first login at one host. It leaves time for two further hosts.
const FIRST_LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for a later login at one host, unless the statement has more.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Limits the wait on a silent connection if the lease is long.
const STATEMENT_TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// Replaces the defaults of the database for one transaction. A grant must survive a crash, and a statement that its client has given
/// up must not wait for a lock.
const TRANSACTION_SETTINGS: &str = "SET LOCAL synchronous_commit = on; SET LOCAL lock_timeout = '1s'";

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
#[derive(Clone)]
pub struct PostgresLeases {
    connections: Connections,
    namespace: Option<Arc<str>>,
    schema: Arc<str>,
}

impl PostgresLeases {
    /// Connects to the database at `url`, and creates the table `rpcnet.leases` and its functions if they are missing. The URL
    /// can have several hosts, of which the primary is used. TLS works as for [`PostgresStore::connect`](crate::PostgresStore::connect).
    ///
    /// With `?namespace=shop`, the table is in the schema `rpcnet_shop`, so that other applications in the database can use the same
    /// names for their leases. **Nodes in different namespaces do not exclude each other**.
    ///
    /// # Errors
    ///
    /// Returns an error if the URL is invalid, the login fails or takes more than 10 s, or the table cannot be created or belongs to a
    /// newer release.
    pub async fn connect(url: &str) -> io::Result<Self> {
        let mut url = StoreUrl::new(url);
        let namespace = url.take("namespace");
        // The URL can be that of the store, whose settings have no effect here.
        url.take("owner");
        crate::PostgresSettings::default()
            .apply_url(&mut url)
            .map_err(DatabaseError::Url)
            .map_err(io_error)?;

        let target = Target::from_url(url, TlsDefault::of_process()).map_err(io_error)?;
        Self::connect_with(target, namespace.as_deref()).await
    }

    /// Connects with the current settings of `pool`, without using its connections.
    ///
    /// # Errors
    ///
    /// The same as for [`connect`](Self::connect).
    pub async fn from_pool(pool: &PgPool) -> io::Result<Self> {
        Self::connect_with(Target::Pool(pool.clone()), None).await
    }

    /// Like [`from_pool`](Self::from_pool), with a namespace as in the URL of [`connect`](Self::connect).
    ///
    /// # Errors
    ///
    /// The same as for [`connect`](Self::connect). A namespace has 1 to 48 of the characters a-z, 0-9 and _.
    pub async fn from_pool_in_namespace(pool: &PgPool, namespace: &str) -> io::Result<Self> {
        Self::connect_with(Target::Pool(pool.clone()), Some(namespace)).await
    }

    /// Returns the SQL that creates the table and its functions, for an administrator or a migration tool. It can run repeatedly.
    pub fn schema_sql() -> String {
        SCHEMA.script(DEFAULT_SCHEMA)
    }

    /// Returns the SQL of [`schema_sql`](Self::schema_sql) for a namespace.
    ///
    /// # Errors
    ///
    /// Returns an error if the namespace is invalid.
    pub fn namespace_schema_sql(namespace: &str) -> io::Result<String> {
        Ok(SCHEMA.script(&schema_name(Some(namespace)).map_err(invalid_input)?))
    }

    async fn connect_with(target: Target, namespace: Option<&str>) -> io::Result<Self> {
        let schema = schema_name(namespace).map_err(invalid_input)?;

        let install = async {
            let mut connection = target.connect(FIRST_LOGIN_TIMEOUT).await?;
            SCHEMA.install(&mut connection, &schema).await?;
            connection.close().await.map_err(DatabaseError::from)
        };
        // Boxed, so that the future of the caller stays small.
        let installed = tokio::time::timeout(INSTALL_TIMEOUT, Box::pin(install)).await;
        installed.unwrap_or(Err(DatabaseError::NoConnection)).map_err(io_error)?;

        let connections = Connections::new(target, CONNECTIONS_MAX, LOGIN_TIMEOUT);
        Ok(Self { connections, namespace: namespace.map(Arc::from), schema: schema.into() })
    }

    /// Runs a statement for a lease of this duration, and returns its row after the commit.
    async fn execute(&self, statement: &str, duration: Duration) -> io::Result<PgRow> {
        // `Leases` gives up after the same share of the duration.
        let timeout = (duration / 4).min(STATEMENT_TIMEOUT_MAX);

        let row = self.connections.run(&format!("{TRANSACTION_SETTINGS}; {statement}"), timeout).await;
        row.map_err(|error| match error {
            // The message would name a setting that leases do not have.
            DatabaseError::Timeout(_) => io_error(DatabaseError::Connection(io::ErrorKind::TimedOut)),
            error => io_error(error),
        })
    }
}

impl fmt::Debug for PostgresLeases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresLeases").field("namespace", &self.namespace).finish_non_exhaustive()
    }
}

impl LeaseStore for PostgresLeases {
    fn acquire<'a>(&'a self, request: &'a LeaseRequest) -> BoxFuture<'a, io::Result<Option<Box<dyn Grant>>>> {
        Box::pin(async move {
            let name_sql = sql::text(&request.name);
            let holder_sql = sql::text(&request.holder);
            let duration_sql = sql::interval(request.duration);

            let schema = &self.schema;
            let statement =
                format!("SELECT {schema}.acquire_lease({name_sql}, {holder_sql}, {duration_sql})");
            let row = self.execute(&statement, request.duration).await?;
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
        let Self { store, name_sql, token, duration } = self;
        let schema = &store.schema;

        let statement = format!(
            "WITH held AS (UPDATE {schema}.leases SET expires_at = {expiry_sql} \
             WHERE name = {name_sql} AND token = {token} AND expires_at > clock_timestamp() RETURNING token) \
             SELECT count(*) > 0 FROM held"
        );
        store.execute(&statement, *duration).await?.try_get(0).map_err(io_error)
    }
}

impl Grant for PostgresGrant {
    fn token(&self) -> u64 {
        self.token.cast_unsigned()
    }

    fn namespace(&self) -> Option<&str> {
        self.store.namespace.as_deref()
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

fn io_error(error: impl Into<DatabaseError>) -> io::Error {
    io::Error::other(format!("cannot use the lease store: {}", error.into()))
}

fn invalid_input(problem: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("cannot use the lease store: {problem}"))
}

//! Finds the server that accepts writes, and connects to it.

use std::{
    io,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use rpcnet::workspace::StoreUrl;
use sqlx::{
    ConnectOptions, Executor, PgConnection, PgPool, Row,
    postgres::{PgConnectOptions, PgPoolOptions},
};

use super::tls::{self, TlsDefault};
use crate::error::{DatabaseError, READ_ONLY, within};

/// The time after its check at a release in which the pool hands out a connection without another one. It suffices for a handler that has
/// waited for the connection. With more, idle connections to a primary that has just gone silent would pass too, and their queries hang.
const CHECK_LIFETIME: Duration = Duration::from_millis(1);

/// The source of the options of new connections.
pub(crate) enum Target {
    Hosts(Hosts),
    /// The pool of the application, whose password can rotate.
    Pool(PgPool),
}

/// The hosts of a URL.
pub(crate) struct Hosts {
    /// At least one.
    options: Vec<PgConnectOptions>,
    /// The index of the one that was the primary last.
    last_primary: AtomicUsize,
    /// The pool of the handlers, which follows the primary.
    pool: Option<PgPool>,
}

impl Target {
    /// Reads the parameters that remain in a URL.
    pub(crate) fn from_url(url: StoreUrl<'_>, tls: TlsDefault) -> Result<Self, DatabaseError> {
        let options = super::url::parse(url, tls)?;
        Ok(Self::Hosts(Hosts { options, last_primary: AtomicUsize::new(0), pool: None }))
    }

    /// Returns the pool of the application, or else creates one that connects at its first use.
    pub(crate) fn handler_pool(&mut self, connections_max: u32, timeout: Duration) -> PgPool {
        let hosts = match self {
            Self::Pool(pool) => return pool.clone(),
            Self::Hosts(hosts) => hosts,
        };

        // If the primary goes silent, sqlx waits forever for its own pings, and the pool loses those connections. These hooks have a
        // timeout. sqlx still pings each released connection, but `after_release` runs first and closes a silent one.
        let pool = PgPoolOptions::new()
            .max_connections(connections_max)
            .test_before_acquire(false)
            .after_connect(move |connection, _| Box::pin(check_for_pool(timeout, connection)))
            .before_acquire(move |connection, usage| {
                Box::pin(async move {
                    if usage.idle_for >= CHECK_LIFETIME {
                        check_for_pool(timeout, connection).await?;
                    }
                    Ok(true)
                })
            })
            .after_release(move |connection, _| {
                Box::pin(async move { check_for_pool(timeout, connection).await.map(|()| true) })
            });
        hosts.pool.insert(pool.connect_lazy_with(renewed(&hosts.options[0]))).clone()
    }

    /// Makes the next connection of the handlers' pool read the certificate files again. sqlx has no hook for that.
    pub(crate) fn renew_pool(&self) {
        if let Self::Hosts(hosts) = self {
            hosts.renew_pool();
        }
    }

    /// Opens a connection. Each host has the whole `timeout`.
    pub(crate) async fn connect(&self, timeout: Duration) -> Result<PgConnection, DatabaseError> {
        match self {
            Self::Pool(pool) => within(timeout, open(&tls::with_root_file(&pool.connect_options()))).await,
            Self::Hosts(hosts) => hosts.connect(timeout).await,
        }
    }
}

impl Hosts {
    async fn connect(&self, timeout: Duration) -> Result<PgConnection, DatabaseError> {
        if let [host] = &self.options[..] {
            return within(timeout, open(host)).await.inspect(|_| self.set_primary(0));
        }

        // One after the other, as in libpq, so that all processes agree if two servers accept writes.
        let first = self.last_primary.load(Ordering::Relaxed);
        let mut errors = Vec::new();
        for index in (first..self.options.len()).chain(0..first) {
            match within(timeout, open_primary(&self.options[index])).await {
                Ok(connection) => {
                    self.set_primary(index);
                    return Ok(connection);
                }
                Err(error) => errors.push(error),
            }
        }

        errors.rotate_right(first);
        Err(DatabaseError::NoPrimary(errors))
    }

    fn set_primary(&self, index: usize) {
        self.last_primary.store(index, Ordering::Relaxed);
        self.renew_pool();
    }

    fn renew_pool(&self) {
        if let Some(pool) = &self.pool {
            pool.set_connect_options(renewed(&self.options[self.last_primary.load(Ordering::Relaxed)]));
        }
    }
}

/// Checks a connection of the pool. After an error, sqlx closes the connection without waiting for the server.
async fn check_for_pool(timeout: Duration, connection: &mut PgConnection) -> Result<(), sqlx::Error> {
    within(timeout, check_writable(connection)).await.map_err(|error| io::Error::other(error).into())
}

async fn open(options: &PgConnectOptions) -> Result<PgConnection, DatabaseError> {
    use io::ErrorKind::{IsADirectory, NotFound, PermissionDenied};

    // The log of slow statements would contain responses.
    match renewed(options).disable_statement_logging().connect().await.map_err(DatabaseError::from) {
        Err(error @ DatabaseError::Connection(NotFound | PermissionDenied | IsADirectory)) => {
            tls::check_files(options).and(Err(error))
        }
        result => result,
    }
}

/// Returns the options for new connections.
fn renewed(options: &PgConnectOptions) -> PgConnectOptions {
    // Setting the mode clears the certificates that sqlx has cached, so that it reads renewed files.
    let options = options.clone().ssl_mode(options.get_ssl_mode());

    // PgBouncer rejects `extra_float_digits`.
    options.extra_float_digits(None)
}

async fn open_primary(options: &PgConnectOptions) -> Result<PgConnection, DatabaseError> {
    let mut connection = open(options).await?;
    check_writable(&mut connection).await?;
    Ok(connection)
}

/// Returns an error if the connection leads to a standby, or to a server that is set to read-only.
pub(crate) async fn check_writable(connection: &mut PgConnection) -> Result<(), DatabaseError> {
    // A standby rejects each query if the default level is `SERIALIZABLE`.
    let query = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SELECT current_setting('transaction_read_only')::boolean";

    match connection.fetch_one(query).await?.try_get(0)? {
        true => Err(DatabaseError::Rejected { code: READ_ONLY.to_owned() }),
        false => Ok(()),
    }
}

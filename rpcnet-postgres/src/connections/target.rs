//! Finds the server that accepts writes, and connects to it.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use rpcnet::workspace::StoreUrl;
use sqlx::{ConnectOptions, Executor, PgConnection, PgPool, Row, postgres::PgConnectOptions};

use crate::error::{DatabaseError, READ_ONLY, within};

/// The source of the options of new connections.
pub(crate) enum Target {
    /// The hosts of a URL, at least one, and the index of the one that was the primary last.
    Hosts(Vec<PgConnectOptions>, AtomicUsize),
    /// The pool of the application, whose password can rotate.
    Pool(PgPool),
}

impl Target {
    /// Reads the parameters that remain in a URL.
    pub(crate) fn from_url(url: StoreUrl<'_>) -> Result<Self, DatabaseError> {
        Ok(Self::Hosts(super::url::parse(url)?, AtomicUsize::new(0)))
    }

    /// Opens a connection. Each host has the whole `timeout`.
    pub(crate) async fn connect(&self, timeout: Duration) -> Result<PgConnection, DatabaseError> {
        let (hosts, last_primary) = match self {
            Self::Pool(pool) => return within(timeout, open(&pool.connect_options())).await,
            Self::Hosts(hosts, _) if hosts.len() == 1 => return within(timeout, open(&hosts[0])).await,
            Self::Hosts(hosts, last_primary) => (hosts, last_primary),
        };

        // One after the other, as in libpq, so that all processes agree if two servers accept writes.
        let first = last_primary.load(Ordering::Relaxed);
        let mut errors = Vec::new();
        for index in (first..hosts.len()).chain(0..first) {
            match within(timeout, open_primary(&hosts[index])).await {
                Ok(connection) => {
                    last_primary.store(index, Ordering::Relaxed);
                    return Ok(connection);
                }
                Err(error) => errors.push(error),
            }
        }

        errors.rotate_right(first);
        Err(DatabaseError::NoPrimary(errors))
    }
}

async fn open(options: &PgConnectOptions) -> Result<PgConnection, sqlx::Error> {
    // Setting the mode clears the certificates that sqlx has cached, so that it reads renewed files.
    let options = options.clone().ssl_mode(options.get_ssl_mode());

    // PgBouncer rejects `extra_float_digits`, and the log of slow statements would contain responses.
    options.extra_float_digits(None).disable_statement_logging().connect().await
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

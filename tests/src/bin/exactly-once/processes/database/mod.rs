//! The database that the workers of a cluster share, with one file per kind.

mod postgres;
mod redis;

use std::{error::Error, fs, io, path::Path};

use fastrand::Rng;
use rpcnet::{CacheLimits, ServerBuilder, store::RedbStore};

pub(super) use self::postgres::LedgerClient;
use super::log::LogWriter;
use crate::store::StoreKind;

/// The file from which the workers read the URL of the database.
const URL_FILE_NAME: &str = "url";

/// A running database. Dropping it stops its processes. The methods block.
pub(super) trait Database {
    fn url(&self) -> String;

    /// Causes a random restart or failover, and waits until the database works again.
    fn disturb(&mut self, rng: &mut Rng) -> Result<(), String>;

    /// Adds the executions to the log, if the workers have stored them in the database instead.
    fn log_executions(&self, _log: &LogWriter) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the database for this kind of store, if it needs one.
pub(super) fn start(kind: StoreKind, folder: &Path) -> Result<Option<Box<dyn Database>>, String> {
    let database = match kind {
        StoreKind::Memory | StoreKind::Redb => return Ok(None),
        StoreKind::Redis | StoreKind::RedisSentinel | StoreKind::RedisCluster => redis::start(kind)?,
        StoreKind::Postgres => postgres::start()?,
    };

    fs::write(folder.join(URL_FILE_NAME), database.url()).map_err(|error| error.to_string())?;
    Ok(Some(database))
}

/// Opens the store of a worker, and adds it to its server.
pub(super) async fn add_store(
    server: ServerBuilder,
    kind: StoreKind,
    folder: &Path,
    process: usize,
) -> Result<ServerBuilder, Box<dyn Error>> {
    let url = || fs::read_to_string(folder.join(URL_FILE_NAME));
    Ok(match kind {
        StoreKind::Memory => server,
        StoreKind::Redb => {
            server.store(RedbStore::open(folder.join("records.redb"), CacheLimits::default())?)
        }
        StoreKind::Redis | StoreKind::RedisSentinel | StoreKind::RedisCluster => {
            server.store(redis::open_store(kind, &url()?).await?)
        }
        StoreKind::Postgres => postgres::configure(server, &url()?, process).await?,
    })
}

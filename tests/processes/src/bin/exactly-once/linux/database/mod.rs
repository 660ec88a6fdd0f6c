//! The database that the workers of a cluster share, with one file per kind.

mod postgres;
mod redis;

use std::{error::Error, fs, io, path::Path, time::Duration};

use fastrand::Rng;
use rpcnet::{CacheLimits, ServerBuilder, store::RedbStore};

pub(super) use self::postgres::LedgerClient;
use super::{log::LogWriter, worker::LEASE_DURATION};
use crate::linux::store::StoreKind;

/// The file from which the workers read the URL of the database.
const URL_FILE_NAME: &str = "url";

/// A running database. Dropping it stops its processes. The methods block.
pub(super) trait Database {
    /// Returns the URL of the store, with its settings. A second line has the URL for the handlers, if they need one.
    fn url(&self) -> String;

    /// Causes a random restart or failover, and waits until the database works again.
    fn disturb(&mut self, rng: &mut Rng) -> Result<(), String>;

    /// Causes an event in which no data is lost, waits until the database works again, and returns the name of the event. `round`
    /// selects each kind in turn.
    fn maintain(&mut self, round: u64, rng: &mut Rng) -> &'static str;

    /// Adds the executions to the log, if the workers have stored them in the database instead.
    fn log_executions(&self, _log: &LogWriter) -> io::Result<()> {
        Ok(())
    }
}

/// Returns a time after which some leases have expired, or all.
fn stall_duration(rng: &mut Rng) -> Duration {
    LEASE_DURATION.mul_f64(0.6 + 0.8 * rng.f64())
}

fn lease_parameter() -> String {
    format!("lease={}ms", LEASE_DURATION.as_millis())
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
            let limits = CacheLimits::with_window(std::time::Duration::from_secs(300));
            server.store(RedbStore::open(folder.join("records.redb"), limits)?)
        }
        StoreKind::Redis | StoreKind::RedisSentinel | StoreKind::RedisCluster => {
            server.store(redis::open_store(&url()?).await?)
        }
        StoreKind::Postgres => postgres::configure(server, &url()?, process).await?,
    })
}

//! The database that the workers of a cluster share, with one file per kind.

mod redis;

use std::{error::Error, fs, path::Path, sync::Arc};

use fastrand::Rng;
use rpcnet::{
    CacheLimits,
    store::{RecordStore, RedbStore},
};

use crate::store::StoreKind;

/// The file from which the workers read the URL of the database.
const URL_FILE_NAME: &str = "url";

/// A running database. Dropping it stops its processes. The methods block.
pub(super) trait Database {
    fn url(&self) -> String;

    /// Causes a random restart or failover, and waits until the database works again.
    fn disturb(&mut self, rng: &mut Rng) -> Result<(), String>;
}

/// Starts the database for this kind of store, if it needs one.
pub(super) fn start(kind: StoreKind, folder: &Path) -> Result<Option<Box<dyn Database>>, String> {
    let database = match kind {
        StoreKind::Memory | StoreKind::Redb => return Ok(None),
        StoreKind::Redis | StoreKind::RedisSentinel | StoreKind::RedisCluster => redis::start(kind)?,
    };

    fs::write(folder.join(URL_FILE_NAME), database.url()).map_err(|error| error.to_string())?;
    Ok(Some(database))
}

/// Opens the store of a worker.
pub(super) async fn open_store(
    kind: StoreKind,
    folder: &Path,
) -> Result<Option<Arc<dyn RecordStore>>, Box<dyn Error>> {
    let url = || fs::read_to_string(folder.join(URL_FILE_NAME));
    Ok(match kind {
        StoreKind::Memory => None,
        StoreKind::Redb => {
            Some(Arc::new(RedbStore::open(folder.join("records.redb"), CacheLimits::default())?))
        }
        StoreKind::Redis | StoreKind::RedisSentinel | StoreKind::RedisCluster => {
            Some(Arc::new(redis::open_store(kind, &url()?).await?))
        }
    })
}

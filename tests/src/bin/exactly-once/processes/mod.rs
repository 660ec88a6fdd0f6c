//! The same check with real worker processes.
//!
//! | store | workers | events |
//! |---|---|---|
//! | `redb` | one, because only one process can open the file | it is killed and restarted, many times per second |
//! | `redis` | two to four in a cluster | they join, drain, restart, are killed, and pause for about the lease time. Redis is killed and restarted |
//! | `redis-sentinel`, `redis-cluster` | the same | the same, and the primary fails over after a crash or a pause |
//! | `postgres` | the same | the same as for `redis`, and a failover to a synchronous standby. Requests use all three isolation levels |
//! | `memory` | two to four in a cluster | they join, drain, restart and are killed |
//!
//! A database also gets maintenance: planned switchovers, stalls of about the lease time, and connections that go silent. During
//! some of them, one worker has 300 long calls that would run again if they lost their leases. The stores have only settings that their
//! URL carries.
//!
//! In a cluster, two clients repeat each other's request ids. With records in memory, such a request can run again after one of
//! these events. The program checks that each duplicate execution has such a cause.
//!
//! The program starts itself as the workers. Each worker writes a line to a log before and after each execution. The log is
//! independent of the store. In the end the reported outcomes are compared with it. With PostgreSQL, requests can run again, so the
//! committed rows of a ledger count instead, and no outcome may stay unknown.

mod cluster;
mod crashes;
mod database;
mod log;
mod results;
mod worker;

use tempfile::TempDir;

pub(crate) use self::worker::{WorkerArgs, main as worker};
use self::{log::ExecutionLog, results::CallerResults};
use crate::{store::StoreKind, tally::CallTally};

/// Runs callers and workers until `events` have happened to the workers, and returns the outcomes.
///
/// # Errors
///
/// Returns an error if a process cannot be started, or if the clients do not see the running workers.
pub(crate) fn run(kind: StoreKind, events: u64, seed: u64) -> Result<CallTally, String> {
    let temp_dir = TempDir::new().map_err(|error| format!("cannot create a temporary directory: {error}"))?;
    let (folder, results) = (temp_dir.path(), CallerResults::new(kind));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    runtime.block_on(async {
        match kind {
            StoreKind::Redb => crashes::run(kind, folder, events, seed, &results).await,
            _ => cluster::run(kind, folder, events, seed, &results).await,
        }
    })?;
    Ok(results.final_tally(&ExecutionLog::read(folder)?))
}

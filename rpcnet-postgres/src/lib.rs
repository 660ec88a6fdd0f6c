//! PostgreSQL for RpcNet.
//!
//! [`PostgresStore`] holds the records of keyed calls (idempotency keys) for all servers of a cluster. Its method
//! [`commit`](PostgresStore::commit) writes the record in the transaction of your handler.
//!
//! [`PostgresLeases`] grants the leases that run a job on one node at a time, and [`fence`] refuses the writes of a former holder.
//!
//! All tables are in the schema `rpcnet`, unless the store or the leases have a [namespace](PostgresSettings::namespace). The
//! crate needs PostgreSQL 13 or later, and is tested with version 15.

mod connections;
mod error;
mod lease;
mod schema;
mod sql;
mod store;
#[cfg(all(unix, feature = "__test_server"))]
#[doc(hidden)]
pub mod test_proxy;
#[cfg(all(unix, feature = "__test_server"))]
#[doc(hidden)]
pub mod test_server;

pub use lease::{FenceError, PostgresLeases, fence};
/// The driver, in the version that this crate uses.
pub use sqlx;

pub use self::store::{CommitError, PostgresSettings, PostgresStore};

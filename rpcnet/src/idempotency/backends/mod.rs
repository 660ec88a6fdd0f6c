//! The places of records: the table in memory, and the stores on disk and in Redis.
//!
//! `table` has the records of a server without a store, and `memory` the open requests of tests and development. `batches` lets concurrent
//! operations share a round trip, `url` reads the settings of a store, and `window` requires one of them.

#[cfg(feature = "__store_url")]
pub(super) mod batches;
pub(super) mod memory;
#[cfg(feature = "redb")]
pub(super) mod redb;
#[cfg(feature = "redis")]
pub(super) mod redis;
pub(super) mod table;
#[cfg(feature = "__store_url")]
pub(super) mod url;
#[cfg(any(feature = "redb", feature = "redis"))]
mod window;

//! The places of records: the table in memory, and the stores on disk and in Redis.
//!
//! `table` has the records of a server without a store. `batches` lets concurrent operations share a round trip,
//! `url` reads the settings of a store, and `window` requires one of them.
//! `export` reads a whole store for the move to PostgreSQL, in the types of `exported`.

#[cfg(feature = "__store_url")]
pub(super) mod batches;
#[cfg(all(feature = "redb", feature = "redis"))]
pub(super) mod export;
#[cfg(all(feature = "redb", feature = "redis"))]
pub(super) mod exported;
#[cfg(feature = "redb")]
pub(super) mod redb;
#[cfg(feature = "redis")]
pub(super) mod redis;
pub(super) mod table;
#[cfg(feature = "__store_url")]
pub(super) mod url;
#[cfg(any(feature = "redb", feature = "redis"))]
mod window;

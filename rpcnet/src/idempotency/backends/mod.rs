//! The places of records: the table in memory, and the stores on disk and in Redis.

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

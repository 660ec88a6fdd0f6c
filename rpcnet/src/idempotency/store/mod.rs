//! Storage for the records of keyed calls: in memory, on disk, or shared by several servers.
//!
//! | store | records survive | shared by several servers | cost of a new request |
//! |---|---|---|---|
//! | memory, the default | nothing: they end with the process | no | a look-up in a table |
#![cfg_attr(
    feature = "redb",
    doc = "| [`RedbStore`] (feature `redb`) | a crash of the process at any time | no | two commits to disk, shared by concurrent requests |"
)]
#![cfg_attr(
    feature = "redis",
    doc = "| [`RedisStore`] (feature `redis`) | a crash of the servers, and of Redis as far as its persistence is configured | yes | two round trips |"
)]
//! | `PostgresStore` (crate `rpcnet-postgres`) | a crash of the servers and of PostgreSQL | yes | one more commit |
//!
//! With records in memory, a request id runs once while the process that ran it is alive and reachable. After that, a repeat from
//! another client can run again. A shared store prevents this.
//!
//! Pass a store to [`ServerBuilder::store`](crate::ServerBuilder::store). Callers get the same responses and errors with every
//! store. Repeats of a request that is running in the same server wait there, without a query to the store.

#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
#[cfg(test)]
#[cfg(all(feature = "redb", feature = "redis", feature = "tls", feature = "tower"))]
mod tests;

#[cfg(feature = "redb")]
pub use super::backends::redb::RedbStore;
#[cfg(feature = "redis")]
pub use super::backends::redis::{RedisSettings, RedisStore, WhenUnavailable};
pub use super::{
    interface::{Claim, ClaimResult, ClaimedRecord, RecordState, RecordStore, StoreFuture},
    request::StoreHealth,
    values::{CallerId, Fingerprint, RecordId, RequestOutcome, StoreError, StoredResponse},
};

//! Tests of `PostgresStore` with a real PostgreSQL.

#![cfg(unix)]
#![expect(clippy::unwrap_used, reason = "a panic reports its location")]

mod bank;
mod commit;
mod connect;
mod format;
#[path = "../../../rpcnet-cluster/src/test_support/log.rs"]
mod log;
mod maintenance;
mod other_driver;
mod outages;
mod proxy;
mod records;

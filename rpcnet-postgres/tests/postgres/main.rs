//! Tests of the store and the leases with a real PostgreSQL.

#![cfg(unix)]
#![expect(clippy::unwrap_used, reason = "a panic reports its location")]

mod bank;
mod batches;
mod bouncer;
mod commit;
mod connect;
mod durable;
mod format;
mod leases;
#[path = "../../../rpcnet-cluster/src/test_support/log.rs"]
mod log;
mod losses;
mod maintenance;
mod other_driver;
mod outages;
mod ownership;
mod proxy;
mod queues;
mod records;
mod releases;
mod runner;
mod runner_cost;

// The modules of the fixtures are also compiled inside of `rpcnet`, so they refer to it as `crate`.
use rpcnet::*;

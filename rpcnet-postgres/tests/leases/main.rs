//! Tests of leases and their fence against a real PostgreSQL.

#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "test utilities")]

mod book;
mod faults;
mod store;

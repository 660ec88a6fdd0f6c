//! Tests of leases and their fence against a real PostgreSQL.

#![cfg(target_os = "linux")]

mod book;
mod faults;
mod store;

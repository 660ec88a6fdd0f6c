//! Checks that keyed calls run exactly once while real worker processes and their database fail:
//! `cargo run -p rpcnet-process-tests --bin exactly-once -- --store redis --events 100`.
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
//! Each worker has one slot for payments, so calls wait in its queue, and a quota that rejects one call in 50. No call may get
//! `RequestIdReused`, and no error may report a request as not executed if its client or the quota's worker can know better.
//!
//! The program starts itself as the workers. Each worker writes a line to a log before and after each execution. The log is
//! independent of the store. In the end the reported outcomes are compared with it. With PostgreSQL, requests can run again, so the
//! committed rows of a ledger count instead, and no outcome may stay unknown.

#[cfg(target_os = "linux")]
mod linux;

#[cfg(target_os = "linux")]
fn main() -> Result<std::process::ExitCode, String> {
    linux::main()
}

#[cfg(not(target_os = "linux"))]
fn main() -> Result<(), &'static str> {
    Err("this program runs only on Linux")
}

//! Measures the bytes that a keyed call takes in Redis, in PostgreSQL and in its WAL:
//! `cargo run --profile ci -p rpcnet-process-tests --bin record-sizes -- redis`, or `postgres` or `wal`.
//!
//! It starts its own databases, and fills them through a server with the real store. It measures no time, so the machine can be busy.

#[cfg(target_os = "linux")]
mod linux;

#[cfg(target_os = "linux")]
#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    linux::run().await
}

#[cfg(not(target_os = "linux"))]
fn main() -> Result<(), &'static str> {
    Err("this program runs only on Linux")
}

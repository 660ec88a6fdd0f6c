//! Graceful shutdown of servers and workers.

mod keyed_retries;
mod server;
mod workers;

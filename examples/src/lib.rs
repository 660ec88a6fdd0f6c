//! Code that several examples share. The programs are in `src/bin`.

#![cfg(feature = "app")]

pub mod signal;

use tracing_subscriber::EnvFilter;

/// Logs only errors, unless `RUST_LOG` is set. Otherwise `App` would print its logs between the lines of an example.
pub fn log_only_errors() {
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .init();
}

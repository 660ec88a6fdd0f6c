//! The program that the files in `deploy/` run. `compute` starts a worker, and `compute client` sends calls to the workers.

mod client;
mod config;
mod service;
mod worker;

use std::{env, io, process::ExitCode};

use rpcnet::AppError;
use rpcnet_examples::signal::stop_signal;
use tracing_subscriber::EnvFilter;

use crate::config::Config;

#[tokio::main]
async fn main() -> ExitCode {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(io::stderr).init();
    if let Err(error) = run().await {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn run() -> rpcnet::Result<()> {
    // The handlers are installed first: the first process of a container ignores signals that have no handler.
    let signal = stop_signal()?;
    let stop = async {
        signal.await;
    };

    let config = Config::from_env()?;
    match env::args().nth(1).as_deref() {
        None => worker::run(&config, stop).await,
        Some("client") => client::run(&config, stop).await,
        Some(other) => Err(AppError::msg(format!("unknown argument `{other}`; usage: compute [client]"))),
    }
}

//! The program that the files in `deploy/` run. `compute` starts a worker, and `compute client` sends calls to the workers.

mod client;
mod config;
mod service;
mod worker;

use std::{io, process::ExitCode};

use clap::{Parser, Subcommand};
use rpcnet_examples::signal::stop_signal;
use tracing_subscriber::EnvFilter;

use crate::config::Config;

/// Runs a worker. All settings come from environment variables.
#[derive(Parser)]
struct Args {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Send calls to the workers instead
    Client,
}

#[tokio::main]
async fn main() -> ExitCode {
    let args = Args::parse();

    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(io::stderr).init();
    if let Err(error) = run(args).await {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn run(args: Args) -> rpcnet::Result<()> {
    // The handlers are installed first: the first process of a container ignores signals that have no handler.
    let signal = stop_signal()?;
    let stop = async {
        signal.await;
    };

    let config = Config::from_env()?;
    match args.command {
        None => worker::run(&config, stop).await,
        Some(Command::Client) => client::run(&config, stop).await,
    }
}

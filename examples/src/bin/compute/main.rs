//! The program that the files in `deploy/` run. `compute` starts a worker, and `compute client` sends calls to the workers.

mod client;
mod environment;
mod memory;
mod service;

use clap::{Parser, Subcommand};
use rpcnet_app::prelude::*;

use crate::service::{ComputeServer, ComputeService};

/// The identities that may call methods, if there are certificates.
const CALLERS: [&str; 1] = ["spiffe://prod/clients/*"];

/// The command `rpcnet` has this identity when it runs in the container of a worker.
const WORKERS: &str = "spiffe://prod/workers/*";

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
async fn main() -> rpcnet::Result<()> {
    let args = Args::parse();
    let settings = App::from_vars(environment::variables())?;

    match args.command {
        None => run_worker(settings).await,
        Some(Command::Client) => client::run(settings).await,
    }
}

async fn run_worker(settings: AppBuilder) -> rpcnet::Result<()> {
    let is_secured = settings.security().is_some();
    let settings = memory::limit(settings);

    let mut app = settings.tag("role", "compute").bind().await?.service(ComputeServer::new(ComputeService));
    if is_secured {
        // A rule for `rpcnet/*` would also give each caller the errors of other callers.
        app = app.allow("*", CALLERS.into_iter().chain([WORKERS])).allow("Compute/*", CALLERS);
    }

    let rpc = app.server().expect("`bind` starts a server").local_addr();
    println!("http={} rpc={rpc} gossip={}", app.http().local_addr(), app.node().local_addr());

    let report = app.run().await?;
    println!("stopped: calls_aborted={}", report.calls_aborted);
    Ok(())
}

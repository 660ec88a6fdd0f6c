//! The command line, and one run.

mod cluster;
mod crashes;
mod database;
mod log;
mod results;
mod store;
mod worker;

use std::process::ExitCode;

use clap::Parser;
use rpcnet_simulators::tally::CallTally;
use tempfile::TempDir;

use self::{log::ExecutionLog, results::CallerResults, store::StoreKind, worker::WorkerArgs};

/// Checks that keyed calls run exactly once while real processes fail.
#[derive(Parser)]
struct Args {
    /// The store of the workers
    #[arg(long, value_enum, default_value_t = StoreKind::Memory)]
    store: StoreKind,
    /// The number of crashes, restarts and other events
    #[arg(long, default_value_t = 100)]
    events: u64,
    /// The seed of the calls and the events
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(subcommand)]
    child: Option<Child>,
}

/// The processes that the program starts.
#[derive(clap::Subcommand)]
enum Child {
    #[command(long_flag = "worker", hide = true)]
    Worker(WorkerArgs),
}

pub(crate) fn main() -> Result<ExitCode, String> {
    let args = Args::parse();
    if let Some(Child::Worker(settings)) = args.child {
        return Ok(worker::main(settings));
    }

    let tally = run(args.store, args.events, args.seed)?;
    tally.unknown_causes().for_each(|line| println!("{line}"));
    println!("{}", tally.summary());

    // A process that is killed many times per second interrupts most calls. Only with PostgreSQL can they run again.
    let has_all_outcomes = args.store != StoreKind::Postgres || tally.unknown.is_empty();
    Ok(if tally.is_exactly_once() && has_all_outcomes { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs callers and workers until `events` have happened to the workers, and returns the outcomes.
///
/// # Errors
///
/// Returns an error if a process cannot be started, or if the clients do not see the running workers.
fn run(kind: StoreKind, events: u64, seed: u64) -> Result<CallTally, String> {
    let temp_dir = TempDir::new().map_err(|error| format!("cannot create a temporary directory: {error}"))?;
    let (folder, results) = (temp_dir.path(), CallerResults::new(kind));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    runtime.block_on(async {
        match kind {
            StoreKind::Redb => crashes::run(kind, folder, events, seed, &results).await,
            _ => cluster::run(kind, folder, events, seed, &results).await,
        }
    })?;
    Ok(results.final_tally(&ExecutionLog::read(folder)?))
}

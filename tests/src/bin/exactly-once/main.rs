//! Checks that keyed calls run exactly once under failure:
//! `cargo run --release -p rpcnet-tests --bin exactly-once -- --seconds 60 --seed 7 [--seeds 100]`.
//!
//! The program simulates a cluster of workers with a keyed method, in virtual time and with an in-memory network. The callers
//! retry failed calls, repeat completed ones, reuse request ids with other arguments, and send duplicates concurrently. Meanwhile
//! workers crash and restart, links are cut, processes pause and packets are delayed. The idempotency caches are too small: with
//! even seeds they reject new requests, with odd seeds they drop old records.
//!
//! Afterwards, the program compares the outcome of each call with the real executions:
//!
//! - `double`: executions of a request beyond the first. `double_unexplained`: those without a documented cause.
//! - `lost`: calls whose reported outcome is wrong: reported as executed, but not run, or the reverse.
//! - `unknown`: calls whose outcome is reported as unknown, listed by reason and real outcome.
//!
//! It exits with status 1 if `double_unexplained` or `lost` is not 0, or if more than 1 % of the calls are `unknown`.
//!
//! The seed determines the calls and the faults.
//!
//! With `--store redb` the workers store their records on disk, where they survive crashes.
//! `--processes --store KIND --events 100` runs real processes; see the module `processes`.

mod callers;
mod execution_recorder;
mod faults;
#[cfg(target_os = "linux")]
mod processes;
mod service;
mod store;
mod tally;

use std::{process::ExitCode, time::Duration};

use clap::Parser;
use store::StoreKind;
use tally::CallTally;

/// Checks that keyed calls run exactly once under failure.
#[derive(Parser)]
#[command(args_override_self = true)]
struct Args {
    /// The virtual time of each simulated run
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of simulated runs
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// The store of the workers. A database needs --processes
    #[arg(long, value_enum, default_value_t = StoreKind::Memory)]
    store: StoreKind,
    /// Run real processes
    #[arg(long)]
    processes: bool,
    /// The number of crashes, restarts and other events, with --processes
    #[arg(long, default_value_t = 100)]
    events: u64,
    #[cfg(target_os = "linux")]
    #[command(subcommand)]
    child: Option<Child>,
}

/// The processes that the program starts.
#[cfg(target_os = "linux")]
#[derive(clap::Subcommand)]
enum Child {
    #[command(long_flag = "worker", hide = true)]
    Worker(processes::WorkerArgs),
}

fn main() -> ExitCode {
    let args = Args::parse();
    #[cfg(target_os = "linux")]
    if let Some(Child::Worker(worker)) = args.child {
        return processes::worker(worker);
    }

    match if args.processes { run_with_processes(&args) } else { run_simulated(&args) } {
        Ok(tally) => {
            tally.unknown_causes().for_each(|line| println!("{line}"));
            println!("{}", tally.summary());
            // A process that is killed many times per second interrupts most calls, so the share of unknown outcomes is not
            // limited.
            let is_successful = match args.store {
                StoreKind::Postgres => tally.is_exactly_once() && tally.unknown.is_empty(),
                _ if args.processes => tally.is_exactly_once(),
                _ => tally.meets_goals(),
            };
            if is_successful { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

#[cfg(target_os = "linux")]
fn run_with_processes(args: &Args) -> Result<CallTally, String> {
    processes::run(args.store, args.events, args.seed)
}

#[cfg(not(target_os = "linux"))]
fn run_with_processes(_: &Args) -> Result<CallTally, String> {
    Err("--processes is only supported on Linux".to_owned())
}

fn run_simulated(args: &Args) -> Result<CallTally, String> {
    if args.store.is_shared() {
        return Err(format!(
            "`--store {}` needs `--processes`, because a database does not use virtual time",
            args.store.name()
        ));
    }
    // Some handlers panic on purpose. Suppress the messages.
    std::panic::set_hook(Box::new(|_| {}));
    let mut total = CallTally::default();
    for seed in args.seed..args.seed + args.seeds {
        let tally = run_seed(Duration::from_secs(args.seconds), seed, args.store);
        if args.seeds > 1 && !tally.is_exactly_once() {
            println!("seed {seed}: {}", tally.summary());
        }
        total.merge(&tally);
    }
    Ok(total)
}

/// Runs one seed in virtual time on this thread.
fn run_seed(duration: Duration, seed: u64, store: StoreKind) -> CallTally {
    // Code that does not take a seed uses the generator of this thread.
    fastrand::seed(seed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.expect("cannot create a tokio runtime").block_on(callers::run_seed(duration, seed, store))
}

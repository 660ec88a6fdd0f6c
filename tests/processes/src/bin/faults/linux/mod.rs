//! The scenarios, and the command line.

mod black_hole;
mod deployments;
mod kill;
mod orders;
mod overload;
mod process_cluster;
mod restart;
mod rolling;
mod worker;

use std::{path::PathBuf, pin::Pin, process::ExitCode};

use clap::Parser;
use rpcnet_simulators::{Report, format_millis, sweep};

use self::process_cluster::ProcessCluster;

/// Measures calls while real worker processes fail.
#[derive(Parser)]
struct Args {
    /// Run only this scenario
    #[arg(long, value_name = "NAME")]
    scenario: Option<String>,
    /// The seed of the times and durations of the calls
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(subcommand)]
    child: Option<Child>,
}

/// The processes that the program starts.
#[derive(clap::Subcommand)]
enum Child {
    #[command(long_flag = "worker", hide = true)]
    Worker { label: String, seed: u64, seed_addr: String },
    #[command(long_flag = "app", hide = true)]
    App { log: PathBuf },
    #[command(long_flag = "shop", hide = true)]
    Shop(orders::worker::Args),
}

/// A scenario with real processes, by name.
#[derive(Debug)]
struct ProcessScenario {
    /// The name on the command line.
    name: &'static str,
    /// A one-line description.
    description: &'static str,
    run: fn(seed: u64) -> ProcessScenarioFuture,
}

/// A running scenario. Returns an error if a process cannot be started or does not end.
type ProcessScenarioFuture = Pin<Box<dyn Future<Output = Result<Report, String>>>>;

/// All scenarios, sorted by name.
const PROCESS_SCENARIOS: &[ProcessScenario] = &[
    black_hole::SCENARIO,
    deployments::SCENARIO,
    orders::SCENARIO,
    kill::SCENARIO,
    overload::SCENARIO,
    restart::SCENARIO,
    rolling::SCENARIO,
];

pub(crate) fn main() -> Result<ExitCode, String> {
    let args = Args::parse();

    match &args.child {
        Some(Child::Worker { label, seed, seed_addr }) => Ok(worker::main(label, *seed, seed_addr)),
        Some(Child::App { log }) => Ok(deployments::app(log)),
        Some(Child::Shop(args)) => Ok(orders::worker::main(args)),
        None => run_scenarios(&args),
    }
}

fn run_scenarios(args: &Args) -> Result<ExitCode, String> {
    let mut is_met = true;

    for scenario in sweep::select(PROCESS_SCENARIOS, args.scenario.as_deref(), |scenario| scenario.name)? {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let report = runtime.map_err(|error| error.to_string())?.block_on((scenario.run)(args.seed))?;

        report.print(scenario.name, scenario.description, args.seed);
        is_met &= report.is_met();
    }
    Ok(if is_met { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

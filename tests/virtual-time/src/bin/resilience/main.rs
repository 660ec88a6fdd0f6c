//! Measures calls under failure in virtual time:
//! `cargo run --release -p rpcnet-simulators --bin resilience -- --scenario kill [--seed 7]`. Runs all scenarios if none is selected.
//!
//! `--scenario no-harm --seeds 0..2000` runs that scenario with a range of seeds.
//!
//! The nodes run the real agents, servers and clients. Only the network, the clock and the duration of the handlers are
//! simulated. Most scenarios start a [`LoadTestCluster`], and send calls with a [`LoadGenerator`] while a fault occurs.
//!
//! For each scenario, the program prints the setup, published results for comparison, the measurements with their goals, and a
//! summary line for programs. It exits with status 1 if a goal is missed.

mod args;
mod carts;
mod cluster;
mod durable;
mod exactly_once;
mod load;
mod no_harm;
mod scenario;
mod scenarios;
mod shop;

use std::{ops::Range, process::ExitCode};

use clap::Parser;
use rpcnet_simulators::{
    CallSamples, HandlerBehavior, LoadGenerator, Metric, Report, SimulatedHandler, format_millis, sweep,
};

use self::{
    args::Args,
    cluster::{LoadTestCluster, ServerLimits},
    scenario::{Scenario, ScenarioFuture, discard_logs, in_virtual_time, run_scenario},
    scenarios::SCENARIOS,
};

/// The name and the description of a scenario that takes `--seeds`, and its function.
type Sweep = (&'static str, &'static str, fn(Range<u64>) -> Report);

const SWEEPS: [Sweep; 3] = [
    (no_harm::SCENARIO.name, no_harm::SCENARIO.description, no_harm::run_seeds),
    (carts::NAME, "the routed methods of `no-harm`", carts::run_seeds),
    (durable::ORDERS.name, durable::ORDERS.description, durable::run_seeds),
];

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Runs the selected scenarios in virtual time. Returns whether all goals are met.
fn run(args: &Args) -> Result<bool, String> {
    if let Some(seeds) = &args.seeds {
        let name = args.scenario.as_deref().unwrap_or_default();
        let Some((_, description, run_seeds)) = SWEEPS.iter().find(|sweep| sweep.0 == name) else {
            let names = SWEEPS.map(|(name, ..)| name).join(", ");
            return Err(format!("--seeds needs --scenario with one of {names}"));
        };
        return Ok(print_report(name, description, seeds.start, &run_seeds(seeds.clone())));
    }

    let mut met = true;
    for scenario in sweep::select(SCENARIOS, args.scenario.as_deref(), |scenario| scenario.name)? {
        met &=
            print_report(scenario.name, scenario.description, args.seed, &run_scenario(scenario, args.seed));
    }
    Ok(met)
}

fn print_report(name: &str, description: &str, seed: u64, report: &Report) -> bool {
    report.print(name, description, seed);
    report.is_met()
}

#[cfg(test)]
mod tests {
    use rpcnet_simulators::gossip;
    use rpcnet_tests::repository::{assert_no_violations, unknown_values_in_docs};

    use super::*;

    #[test]
    fn scenarios_in_the_documents_exist() {
        let mut names = vec![carts::NAME];
        names.extend(SCENARIOS.iter().map(|scenario| scenario.name));
        names.extend(gossip::SCENARIOS.iter().map(|(name, _)| *name));

        let missing = unknown_values_in_docs("--scenario ", |name| names.contains(&name));
        assert_no_violations("scenarios that do not exist", missing);
    }
}

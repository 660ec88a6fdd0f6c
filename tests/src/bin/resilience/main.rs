//! Measures calls under failure in virtual time:
//! `cargo run --release -p rpcnet-tests --bin resilience -- --scenario kill [--seed 7]`. Runs all scenarios if none is selected.
//!
//! `--scenario no-harm --seeds 0..2000` runs that scenario with a range of seeds. `--scenario orders` then runs only its shops.
//!
//! With `--processes` (Linux only), the scenarios `kill`, `black-hole`, `rolling` and `restart` run with real processes. Each
//! takes a few seconds. `deployments` and `orders` take minutes with `RPCNET_LONG_TESTS=1`.
//!
//! For each scenario, the program prints the setup, published results for comparison, the measurements with their goals, and a
//! summary line for programs. It exits with status 1 if a goal is missed.

mod args;

use std::process::ExitCode;

use args::Args;
use clap::Parser;
use rpcnet_tests::resilience::{Report, SCENARIOS, carts, no_harm, orders, run_scenario};

fn main() -> ExitCode {
    let args = Args::parse();
    #[cfg(target_os = "linux")]
    if let Some(child) = &args.child {
        use rpcnet_tests::resilience::processes::{app, shop, worker};
        return match child {
            args::Child::Worker { label, seed, seed_addr } => worker(label, *seed, seed_addr),
            args::Child::App { log } => app(log),
            args::Child::Shop { database_url } => shop(database_url),
        };
    }

    match if args.processes { run_with_processes(&args) } else { run_simulated(&args) } {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Runs the selected scenarios in virtual time. Returns whether all goals are met.
fn run_simulated(args: &Args) -> Result<bool, String> {
    if let Some(seeds) = &args.seeds {
        if args.scenario.as_deref() == Some(orders::NAME) {
            let report = orders::run_seeds(seeds.clone());
            return Ok(print_report(orders::NAME, "the shops of `no-harm`", seeds.start, &report));
        }
        if args.scenario.as_deref() == Some(carts::NAME) {
            let report = carts::run_seeds(seeds.clone());
            return Ok(print_report(carts::NAME, "the routed methods of `no-harm`", seeds.start, &report));
        }

        let scenario = no_harm::SCENARIO;
        if args.scenario.as_deref() != Some(scenario.name) {
            return Err(format!(
                "--seeds needs --scenario {}, {} or {}",
                scenario.name,
                orders::NAME,
                carts::NAME
            ));
        }
        let report = no_harm::run_seeds(seeds.clone());
        return Ok(print_report(scenario.name, scenario.description, seeds.start, &report));
    }

    let mut met = true;
    for scenario in args.select(SCENARIOS, |scenario| scenario.name)? {
        met &=
            print_report(scenario.name, scenario.description, args.seed, &run_scenario(scenario, args.seed));
    }
    Ok(met)
}

/// Runs the selected scenarios with real processes. Returns whether all goals are met.
#[cfg(target_os = "linux")]
fn run_with_processes(args: &Args) -> Result<bool, String> {
    use rpcnet_tests::resilience::processes::PROCESS_SCENARIOS;
    let mut met = true;
    for scenario in args.select(PROCESS_SCENARIOS, |scenario| scenario.name)? {
        met &= print_report(scenario.name, scenario.description, args.seed, &scenario.run(args.seed)?);
    }
    Ok(met)
}

#[cfg(not(target_os = "linux"))]
fn run_with_processes(_: &Args) -> Result<bool, String> {
    Err("--processes is only supported on Linux".to_owned())
}

fn print_report(name: &str, description: &str, seed: u64, report: &Report) -> bool {
    println!("{name}: {description}\n{report}{}\n", report.summary(name, seed));
    report.is_met()
}

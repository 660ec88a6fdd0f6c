//! Runs the membership protocol in a simulated network: `simulate --nodes 1000 --scenario crash --seed 7`.
//!
//! The last line of the output is for programs. If an invariant is violated, the program prints the command that repeats the run
//! and exits with status 1.

mod args;
mod sweep;
#[cfg(test)]
mod tests;

use std::process::ExitCode;
use std::time::Instant;

use args::{Args, ProtocolKind};
use clap::Parser;
use rpcnet_simulators::gossip::{ProtocolCore, Rpcnet, SimulationResult, summarize_seeds};
use sweep::sweep;

fn main() -> ExitCode {
    let args = Args::parse();
    let result = match args.protocol {
        ProtocolKind::Rpcnet => simulate::<Rpcnet>(&args),
        #[cfg(feature = "foca")]
        ProtocolKind::Foca => simulate::<rpcnet_simulators::gossip::Foca>(&args),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Runs all seeds. Returns `false` if an invariant was violated.
fn simulate<C: ProtocolCore>(args: &Args) -> Result<bool, String> {
    let started_at = Instant::now();
    let has_many_seeds = args.seeds().nth(1).is_some();

    let mut results = Vec::new();
    let mut failed_runs = 0;
    sweep::<C>(args, |result| {
        if !has_many_seeds {
            println!("protocol: {}; {}", C::NAME, C::describe_settings(result.node_count));
        }
        if !has_many_seeds || result.violates_invariants() {
            result.report_lines().iter().for_each(|line| println!("{line}"));
        }
        if result.violates_invariants() {
            failed_runs += 1;
            println!("to repeat this run: {}", args.repeat_command(&result));
        }
        if let Some(file) = &args.csv {
            std::fs::write(file, &result.csv).map_err(|error| format!("cannot write {file}: {error}"))?;
        }
        if let Some(file) = &args.event_log {
            std::fs::write(file, result.event_log.join("\n") + "\n")
                .map_err(|error| format!("cannot write {file}: {error}"))?;
        }
        results.push(SimulationResult { csv: String::new(), event_log: Vec::new(), ..result });
        Ok(())
    })?;
    println!("real time: {:.1} s", started_at.elapsed().as_secs_f64());
    match results.as_slice() {
        [result] => println!("{}", result.summary()),
        results => println!("{}", summarize_seeds(results)),
    }
    Ok(failed_runs == 0)
}

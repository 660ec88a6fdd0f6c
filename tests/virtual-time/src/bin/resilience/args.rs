//! The command-line arguments.

use std::ops::Range;

use crate::scenarios::SCENARIOS;

/// Measures calls under failure.
#[derive(Debug, clap::Parser)]
#[command(args_override_self = true, after_help = list_scenarios())]
pub(crate) struct Args {
    /// Run only this scenario
    #[arg(long, value_name = "NAME")]
    pub(crate) scenario: Option<String>,
    /// The seed of the load and the faults. `load` runs five seeds from this one on
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Run `durable-orders`, `no-harm` or its part `carts` with the seeds from A to below B, instead of 100 seeds from --seed on
    #[arg(long, value_name = "A..B", value_parser = parse_seeds, conflicts_with = "seed")]
    pub(crate) seeds: Option<Range<u64>>,
}

fn parse_seeds(value: &str) -> Result<Range<u64>, String> {
    let range = value.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    range.filter(|range| !range.is_empty()).ok_or_else(|| "expected a range such as 0..5000".to_owned())
}

fn list_scenarios() -> String {
    let lines = SCENARIOS.iter().map(|scenario| format!("  {:16} {}\n", scenario.name, scenario.description));
    format!("Scenarios:\n{}", lines.collect::<String>())
}

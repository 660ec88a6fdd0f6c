//! The command-line arguments.

use std::ops::Range;

use clap::builder::{PossibleValue, PossibleValuesParser};
use rpcnet_simulators::gossip::{SCENARIOS, SimulationConfig, SimulationResult};

/// Runs the membership protocol in a simulated network.
#[derive(Debug, clap::Parser)]
#[command(args_override_self = true)]
pub(crate) struct Args {
    /// The faults to simulate
    #[arg(long, value_parser = scenarios())]
    scenario: String,
    /// The number of nodes [default: depends on the scenario]
    #[arg(long)]
    nodes: Option<usize>,
    /// The share of lost datagrams, from 0 to below 1
    #[arg(long, value_parser = parse_share)]
    loss: Option<f64>,
    /// Use the number of nodes as the fixed size of the quorum
    #[arg(long)]
    fixed_size: bool,
    /// Run one seed
    #[arg(long, overrides_with = "seeds")]
    seed: Option<u64>,
    /// Run the seeds from 0 to below N, or from A to below B
    #[arg(long, value_name = "N|A..B", default_value = "1", value_parser = parse_seeds)]
    seeds: Range<u64>,
    /// Write the time series to a file
    #[arg(long, value_name = "FILE")]
    pub(crate) csv: Option<String>,
    /// Write the events to a file
    #[arg(long = "events", value_name = "FILE")]
    pub(crate) event_log: Option<String>,
    /// The protocol. The feature `foca` adds foca
    #[arg(long = "core", value_enum, default_value_t = ProtocolKind::Rpcnet)]
    pub(crate) protocol: ProtocolKind,
}

/// The simulated protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ProtocolKind {
    Rpcnet,
    #[cfg(feature = "foca")]
    Foca,
}

impl Args {
    pub(crate) fn seeds(&self) -> Range<u64> {
        self.seed.map_or(self.seeds.clone(), |seed| seed..seed + 1)
    }

    pub(crate) fn simulation_config(&self, seed: u64) -> SimulationConfig {
        SimulationConfig {
            scenario: self.scenario.clone(),
            node_count: self.nodes,
            seed,
            loss: self.loss,
            records_events: self.event_log.is_some(),
            has_fixed_size: self.fixed_size,
        }
    }

    /// Returns the command that repeats one run.
    pub(crate) fn repeat_command(&self, result: &SimulationResult) -> String {
        let nodes = self.nodes.map_or(String::new(), |nodes| format!(" --nodes {nodes}"));
        let loss = self.loss.map_or(String::new(), |loss| format!(" --loss {loss}"));
        let size = if self.fixed_size { " --fixed-size" } else { "" };
        format!(
            "cargo run --release -p rpcnet-simulators --bin simulate --{nodes} --scenario {} --seed {}{loss}{size}",
            result.scenario, result.seed
        )
    }
}

fn scenarios() -> PossibleValuesParser {
    SCENARIOS.iter().map(|(name, description)| PossibleValue::new(*name).help(*description)).into()
}

fn parse_number<T: std::str::FromStr>(value: &str) -> Result<T, String> {
    value.parse().map_err(|_| format!("`{value}` is not a number"))
}

fn parse_seeds(value: &str) -> Result<Range<u64>, String> {
    let range = match value.split_once("..") {
        Some((from, to)) => parse_number(from)?..parse_number(to)?,
        None => 0..parse_number(value)?,
    };
    if range.is_empty() { Err(format!("the range of seeds `{value}` is empty")) } else { Ok(range) }
}

fn parse_share(value: &str) -> Result<f64, String> {
    let share: f64 = parse_number(value)?;
    if (0.0..1.0).contains(&share) {
        Ok(share)
    } else {
        Err(format!("invalid loss `{value}`: expected a share from 0 to below 1"))
    }
}

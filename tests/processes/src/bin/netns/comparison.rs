//! Compares measurements with the simulator.

use std::ops::RangeInclusive;
use std::time::Duration;

use rpcnet_simulators::gossip::{Rpcnet, SimulationConfig, SimulationResult, run};

use crate::namespace_cluster::NODE_COUNT;

/// The allowed distance from the range of the simulator.
const TOLERANCE: Duration = Duration::from_secs(1);

/// A measured value and the expected one.
pub(crate) struct Comparison {
    pub(crate) scenario: &'static str,
    pub(crate) metric: &'static str,
    pub(crate) measured: MeasuredValue,
    pub(crate) expected: ExpectedValue,
}

pub(crate) enum MeasuredValue {
    Elapsed(Option<Duration>),
    /// The number of forbidden events that occurred.
    Violations(usize),
}

pub(crate) enum ExpectedValue {
    SimulatedRange(RangeInclusive<Duration>),
    /// A limit that the documentation states.
    DurationMax(Duration),
    Unspecified,
}

impl Comparison {
    pub(crate) fn matches_expectation(&self) -> bool {
        match (&self.measured, &self.expected) {
            (MeasuredValue::Violations(count), _) => *count == 0,
            (MeasuredValue::Elapsed(None), _) => false,
            (MeasuredValue::Elapsed(Some(time)), ExpectedValue::SimulatedRange(range)) => {
                *time + TOLERANCE >= *range.start() && *time <= *range.end() + TOLERANCE
            }
            (MeasuredValue::Elapsed(Some(time)), ExpectedValue::DurationMax(max)) => time <= max,
            (MeasuredValue::Elapsed(Some(_)), ExpectedValue::Unspecified) => true,
        }
    }

    pub(crate) fn to_line(&self) -> String {
        let expected = match &self.expected {
            ExpectedValue::SimulatedRange(range) => {
                format!("simulator {:.2}–{:.2} s", range.start().as_secs_f64(), range.end().as_secs_f64())
            }
            ExpectedValue::DurationMax(max) => format!("limit {:.0} s", max.as_secs_f64()),
            ExpectedValue::Unspecified => String::new(),
        };
        let verdict = if self.matches_expectation() { "agrees" } else { "DIFFERS" };
        format!(
            "{:14} {:44} {:>9}  {expected:24} {verdict}",
            self.scenario,
            self.metric,
            self.format_value(" s")
        )
    }

    pub(crate) fn to_field(&self) -> String {
        let name = format!("{}_{}", self.scenario, self.metric).replace([' ', '-', ','], "_");
        format!("{name}={}", self.format_value(""))
    }

    fn format_value(&self, unit: &str) -> String {
        match self.measured {
            MeasuredValue::Elapsed(Some(time)) => format!("{:.2}{unit}", time.as_secs_f64()),
            MeasuredValue::Elapsed(None) => "-".into(),
            MeasuredValue::Violations(count) => count.to_string(),
        }
    }
}

/// Runs a scenario in the simulator with many seeds, and returns the range of a metric.
pub(crate) fn simulated_range(
    scenario: &str,
    seeds: u64,
    metric: impl Fn(&SimulationResult) -> Option<Duration>,
) -> crate::BoxResult<RangeInclusive<Duration>> {
    let mut range: Option<RangeInclusive<Duration>> = None;
    for seed in 0..seeds {
        let config = SimulationConfig {
            scenario: scenario.to_owned(),
            node_count: Some(NODE_COUNT),
            seed,
            ..Default::default()
        };
        let Some(time) = metric(&run::<Rpcnet>(&config)?) else { continue };
        range = Some(match range {
            Some(range) => time.min(*range.start())..=time.max(*range.end()),
            None => time..=time,
        });
    }
    range
        .ok_or_else(|| format!("the simulator did not measure this metric in any run of `{scenario}`").into())
}

/// Returns the time until all nodes detected the fault.
pub(crate) fn full_detection_time(result: &SimulationResult) -> Option<Duration> {
    result.detection_quantiles[2]
}

/// Returns the time until all views were complete again.
pub(crate) fn convergence_time(result: &SimulationResult) -> Option<Duration> {
    result.milestone("whole")
}

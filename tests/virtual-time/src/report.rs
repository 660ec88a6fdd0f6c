//! The measurements of a scenario, compared with its goals.

use std::{fmt, time::Duration};

/// One measurement.
#[derive(Debug, Clone)]
pub struct Metric {
    /// The description for people.
    pub description: String,
    /// The name in the summary line.
    pub key: &'static str,
    /// The measured value.
    pub value: String,
    /// The goal, or an empty string if there is none.
    pub goal: &'static str,
    /// Whether the goal is met. `true` if there is no goal.
    pub is_met: bool,
}

impl Metric {
    /// Creates a measurement with a goal.
    pub fn with_goal(
        key: &'static str,
        description: impl Into<String>,
        value: impl fmt::Display,
        goal: &'static str,
        is_met: bool,
    ) -> Self {
        Self { description: description.into(), key, value: value.to_string(), goal, is_met }
    }

    /// Creates a measurement without a goal, for comparison.
    pub fn informational(
        key: &'static str,
        description: impl Into<String>,
        value: impl fmt::Display,
    ) -> Self {
        Self { description: description.into(), key, value: value.to_string(), goal: "", is_met: true }
    }
}

/// The result of a scenario.
#[derive(Debug, Clone)]
pub struct Report {
    /// A description of the cluster, the load and the fault.
    pub setup: String,
    /// Published results for comparison, or the source of the scenario.
    pub reference: &'static str,
    /// The measurements.
    pub metrics: Vec<Metric>,
}

impl Report {
    /// Returns whether all goals are met.
    pub fn is_met(&self) -> bool {
        self.metrics.iter().all(|metric| metric.is_met)
    }

    /// Prints the report of a scenario, and its summary line.
    pub fn print(&self, scenario: &str, description: &str, seed: u64) {
        println!("{scenario}: {description}\n{self}{}\n", self.summary(scenario, seed));
    }

    /// Returns the summary line for programs.
    fn summary(&self, scenario: &str, seed: u64) -> String {
        let without_spaces = |text: &str| text.replace(' ', "");
        let metrics =
            self.metrics.iter().map(|metric| format!(" {}={}", metric.key, without_spaces(&metric.value)));
        format!(
            "summary: scenario={scenario} seed={seed}{} met={}",
            metrics.collect::<String>(),
            self.is_met()
        )
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "setup: {}", self.setup)?;
        writeln!(f, "reference: {}", self.reference)?;
        let width = self
            .metrics
            .iter()
            .map(|metric| metric.description.find('\n').unwrap_or(metric.description.len()))
            .max()
            .unwrap_or(0);
        for Metric { description, value, goal, is_met, .. } in &self.metrics {
            write!(f, "  {description:width$}  {value:>12}")?;
            match (goal.is_empty(), is_met) {
                (true, _) => writeln!(f)?,
                (false, true) => writeln!(f, "  goal {goal}: met")?,
                (false, false) => writeln!(f, "  goal {goal}: MISSED")?,
            }
        }
        Ok(())
    }
}

/// Formats a duration as whole milliseconds.
pub fn format_millis(duration: Duration) -> String {
    format!("{:.0} ms", duration.as_secs_f64() * 1e3)
}

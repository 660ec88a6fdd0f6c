//! The committed values of all cells, in `values.txt`.

use std::{collections::BTreeMap, fmt, fs};

use super::goal::Measurements;

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/bin/resilience/load/values.txt");

/// The seed of the values.
pub(super) const SEED: u64 = 1;

const HEADER: &str = "\
# The values of each cell of the scenario `load` with seed 1. `!` marks a missed goal; `goal.rs` has the goals and the tolerance.
# After an intended change, run `BLESS=1 RPCNET_LONG_TESTS=1 resilience --scenario load`, and review the difference.
";

/// The values as text, by the description of their cell.
#[derive(Default)]
pub(super) struct Values(BTreeMap<String, String>);

impl Values {
    pub(super) fn read() -> Self {
        Self::parse(&fs::read_to_string(PATH).unwrap_or_else(|error| panic!("cannot read {PATH}: {error}")))
    }

    pub(super) fn write(&self) {
        fs::write(PATH, self.to_string()).unwrap_or_else(|error| panic!("cannot write {PATH}: {error}"));
    }

    pub(super) fn get(&self, cell: &str) -> Option<&str> {
        self.0.get(cell).map(String::as_str)
    }

    pub(super) fn set(&mut self, cell: &str, measurements: &Measurements) {
        self.0.insert(cell.to_owned(), format_values(measurements));
    }

    /// Returns whether each measurement has a committed value, and equals it within the tolerance.
    pub(super) fn matches(&self, cell: &str, measurements: &Measurements) -> bool {
        let committed = |key: &str| {
            let mut pairs = self.get(cell)?.split(' ').filter_map(|pair| pair.split_once('='));
            pairs.find(|(other, _)| *other == key)?.1.trim_end_matches('!').parse().ok()
        };

        measurements.iter().all(|(goal, value)| {
            committed(goal.definition().key)
                .is_some_and(|committed| goal.is_unchanged(committed, round(*value)))
        })
    }

    fn parse(text: &str) -> Self {
        let lines = text.lines().filter_map(|line| line.split_once(" | "));
        Self(lines.map(|(cell, values)| (cell.to_owned(), values.to_owned())).collect())
    }
}

impl fmt::Display for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{HEADER}")?;
        self.0.iter().try_for_each(|(cell, values)| writeln!(f, "{cell} | {values}"))
    }
}

pub(super) fn format_values(measurements: &Measurements) -> String {
    let pairs = measurements.iter().map(|(goal, value)| {
        let mark = if goal.is_met_by(round(*value)) { "" } else { "!" };
        format!("{}={}{mark}", goal.definition().key, round(*value))
    });
    Vec::from_iter(pairs).join(" ")
}

/// Rounds to the two decimals that the file has.
fn round(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}

#[cfg(test)]
mod tests {
    use super::{super::goal::Goal, *};

    fn matches(goal: Goal, value: f64) -> bool {
        Values::parse("cell | useful=99 median=0.95 recovery=2! failed=0")
            .matches("cell", &vec![(goal, value)])
    }

    #[test]
    fn accepts_noise_in_met_and_missed_goals() {
        assert!(matches(Goal::UsefulWork, 98.0) && matches(Goal::Recovery, 2.4));
    }

    #[test]
    fn rejects_a_new_miss_and_a_miss_that_has_ended() {
        assert!(!matches(Goal::Median, 1.01) && !matches(Goal::Failures, 1.0));
        assert!(!matches(Goal::Recovery, 0.9));
    }

    #[test]
    fn rejects_a_large_change_on_the_same_side_of_the_goal() {
        assert!(!matches(Goal::UsefulWork, 96.0) && !matches(Goal::Recovery, 3.0));
    }

    #[test]
    fn rejects_a_measurement_without_a_committed_value() {
        assert!(!matches(Goal::DoubleRuns, 0.0));
    }

    #[test]
    fn reads_the_values_that_it_has_written() {
        let measurements = vec![(Goal::Median, 1.004), (Goal::Protected, 97.123)];
        let mut values = Values::default();
        values.set("cell", &measurements);

        let read = Values::parse(&values.to_string());
        assert_eq!(read.get("cell"), Some("median=1 protected=97.12!"));
        assert!(read.matches("cell", &measurements));
    }

    #[test]
    fn the_file_has_exactly_the_cells_of_the_scenario() {
        let mut cells = Vec::from_iter(super::super::cells().iter().map(ToString::to_string));
        cells.sort();
        assert_eq!(Vec::from_iter(Values::read().0.into_keys()), cells, "update {PATH}");
    }
}

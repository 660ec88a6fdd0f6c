//! The values of one cell with several seeds.

use std::fmt;

use super::goal::{Goal, Measurements};

/// The number of seeds per cell. It is odd, so that the median is a measured value.
pub(super) const SEED_COUNT: u64 = 5;

/// The values of each goal, from the best to the worst.
pub(super) struct Samples(Vec<(Goal, Vec<f64>)>);

impl Samples {
    /// Calls `measure` with consecutive seeds. It must return the same goals each time.
    pub(super) fn collect(first_seed: u64, measure: impl Fn(u64) -> Measurements) -> Self {
        let runs = Vec::from_iter((0..SEED_COUNT).map(|offset| measure(first_seed.wrapping_add(offset))));

        let mut samples = Vec::new();
        for (index, &(goal, _)) in runs[0].iter().enumerate() {
            // A value that a run could not measure counts as the worst one.
            let rank = |value: f64| if value.is_nan() { f64::INFINITY } else { goal.shortfall(value) };

            let mut values = Vec::from_iter(runs.iter().map(|run| run[index].1));
            values.sort_by(|one, other| rank(*one).total_cmp(&rank(*other)));
            samples.push((goal, values));
        }
        Self(samples)
    }

    /// Returns the values that are compared with the goals and bounds.
    pub(super) fn judged(&self) -> Measurements {
        self.0.iter().map(|(goal, values)| (*goal, judged_value(*goal, values))).collect()
    }
}

/// Returns the median, because one seed can be bad by chance. A rule must hold with each seed, so its worst value counts.
fn judged_value(goal: Goal, sorted: &[f64]) -> f64 {
    if goal.is_rule() { sorted[sorted.len() - 1] } else { sorted[sorted.len() / 2] }
}

/// Marks each missed goal with `!`. If the seeds differ, adds all their values.
impl fmt::Display for Samples {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (goal, values)) in self.0.iter().enumerate() {
            let value = judged_value(*goal, values);
            let separator = if index == 0 { "" } else { " " };
            let mark = if goal.is_met_by(value) { "" } else { "!" };
            write!(f, "{separator}{}={value:.2}{mark}", goal.definition().key)?;

            if values.first() != values.last() {
                write!(f, " {values:.2?}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples(goal: Goal, values: [f64; SEED_COUNT as usize]) -> Samples {
        Samples::collect(0, |seed| vec![(goal, values[seed as usize])])
    }

    #[test]
    fn two_bad_seeds_do_not_decide_but_three_do() {
        let judged = |values| samples(Goal::UsefulWork, values).judged()[0].1;

        assert_eq!(judged([10.0, 97.0, 96.0, 20.0, 98.0]), 96.0);
        assert_eq!(judged([10.0, 97.0, 30.0, 20.0, 98.0]), 30.0);
        assert_eq!(judged([-f64::NAN, 97.0, 96.0, f64::NAN, 98.0]), 96.0);
    }

    #[test]
    fn one_seed_that_breaks_a_rule_decides() {
        assert_eq!(samples(Goal::DoubleRuns, [0.0, 1.0, 0.0, 0.0, 0.0]).judged(), [(Goal::DoubleRuns, 1.0)]);
    }

    #[test]
    fn prints_the_values_of_seeds_that_differ() {
        assert_eq!(samples(Goal::Failures, [0.0; 5]).to_string(), "failed=0.00");
        assert_eq!(
            samples(Goal::Failures, [4.0, 0.0, 2.0, 0.0, 3.0]).to_string(),
            "failed=2.00! [0.00, 0.00, 2.00, 3.00, 4.00]"
        );
    }
}

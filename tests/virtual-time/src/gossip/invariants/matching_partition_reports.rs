//! If both sides of a split must report it, they report the same minority and majority.

use super::{FinalState, Invariant};

pub(crate) struct MatchingPartitionReports;

impl Invariant for MatchingPartitionReports {
    fn name(&self) -> &'static str {
        "both sides of a split report the same minority and majority"
    }

    fn check_final_state(&mut self, state: &FinalState) -> Result<(), String> {
        match state.partition_errors.mismatched_reports {
            0 => Ok(()),
            count => Err(format!("{count} reports differ from a report of the other side")),
        }
    }
}

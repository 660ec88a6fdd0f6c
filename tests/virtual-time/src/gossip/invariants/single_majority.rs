//! At most one side of a split holds the quorum, except in the first ten seconds.

use super::{FinalState, Invariant};

pub(crate) struct SingleMajority;

impl Invariant for SingleMajority {
    fn name(&self) -> &'static str {
        "at most one side of a split holds the quorum"
    }

    fn check_final_state(&mut self, state: &FinalState) -> Result<(), String> {
        match state.partition_errors.two_majorities {
            0 => Ok(()),
            seconds => Err(format!("two sides held the quorum for {seconds} s")),
        }
    }
}

//! No node reports a split when there is none.

use super::{FinalState, Invariant};

pub(crate) struct NoFalsePartition;

impl Invariant for NoFalsePartition {
    fn name(&self) -> &'static str {
        "no false partition reports"
    }

    fn check_final_state(&mut self, state: &FinalState) -> Result<(), String> {
        match state.partition_errors.false_partitions {
            0 => Ok(()),
            count => Err(format!("{count} reports of a split while there was none")),
        }
    }
}

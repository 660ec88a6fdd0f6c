//! A live node without which the majority has continued reconciles its data before it may write again.

use super::{FinalState, Invariant};

pub(crate) struct ReconcilesBeforeWriting;

impl Invariant for ReconcilesBeforeWriting {
    fn name(&self) -> &'static str {
        "an excluded node reconciles before it writes"
    }

    fn check_final_state(&mut self, state: &FinalState) -> Result<(), String> {
        match state.partition_errors.unreconciled_writes {
            0 => Ok(()),
            seconds => Err(format!("an excluded node could write for {seconds} s before it had reconciled")),
        }
    }
}

//! After all faults have ended, each running node sees exactly the running nodes.

use super::{FinalState, Invariant};

pub(crate) struct Convergence;

impl Invariant for Convergence {
    fn name(&self) -> &'static str {
        "views converge after the faults end"
    }

    fn check_final_state(&mut self, state: &FinalState) -> Result<(), String> {
        match &state.incomplete_view {
            Some((observer, nodes)) if state.must_converge => {
                Err(format!("{observer} has a wrong view of {nodes:?}"))
            }
            _ => Ok(()),
        }
    }
}

//! After all faults have ended and the views are complete, every running node holds the quorum.

use super::{FinalState, Invariant};

pub(crate) struct QuorumRecovers;

impl Invariant for QuorumRecovers {
    fn name(&self) -> &'static str {
        "all nodes hold the quorum after the faults end"
    }

    fn check_final_state(&mut self, state: &FinalState) -> Result<(), String> {
        match state.without_quorum {
            Some(node) if state.must_converge && state.incomplete_view.is_none() => {
                Err(format!("{node} lacks the quorum, although all views are complete"))
            }
            _ => Ok(()),
        }
    }
}

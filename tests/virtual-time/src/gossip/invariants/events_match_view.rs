//! The events of a process match its member list.

use super::{FinalState, Invariant};

pub(crate) struct EventsMatchView;

impl Invariant for EventsMatchView {
    fn name(&self) -> &'static str {
        "the events match the view"
    }

    fn check_final_state(&mut self, state: &FinalState) -> Result<(), String> {
        match state.event_mismatch {
            Some((observer, node)) => {
                Err(format!("the events of {observer} about {node} differ from its member list"))
            }
            None => Ok(()),
        }
    }
}

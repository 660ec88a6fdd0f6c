//! A healthy node never reports another healthy node as failed.

use super::super::protocol_core::ViewChangeKind;
use super::{Invariant, Observation};

pub(crate) struct NoFalseFailure;

impl Invariant for NoFalseFailure {
    fn name(&self) -> &'static str {
        "no false failure without a fault"
    }

    fn check_observation(&mut self, observation: &Observation) -> Result<(), String> {
        let Observation { observer, change, is_subject_running, known_fault, .. } = observation;
        if change.kind == ViewChangeKind::Failed && *is_subject_running && known_fault.is_none() {
            return Err(format!("{observer} reports {} as failed, which is running", change.node));
        }
        Ok(())
    }
}

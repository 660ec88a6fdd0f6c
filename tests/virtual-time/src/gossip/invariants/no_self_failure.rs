//! A running node never reports itself as failed.

use super::super::protocol_core::ViewChangeKind;
use super::{Invariant, Observation};

pub(crate) struct NoSelfFailure;

impl Invariant for NoSelfFailure {
    fn name(&self) -> &'static str {
        "no node reports itself as failed"
    }

    fn check_observation(&mut self, observation: &Observation) -> Result<(), String> {
        let Observation { observer, change, .. } = observation;
        if change.kind == ViewChangeKind::Failed && change.node == *observer {
            return Err(format!("{observer} reports itself as failed"));
        }
        Ok(())
    }
}

//! Only the node itself raises its generation and incarnation. No other node sees a version that it has not reached.

use super::{Invariant, Observation};

pub(crate) struct OnlyOwnerRaisesIncarnation;

impl Invariant for OnlyOwnerRaisesIncarnation {
    fn name(&self) -> &'static str {
        "only its owner raises an incarnation"
    }

    fn check_observation(&mut self, observation: &Observation) -> Result<(), String> {
        let Observation { observer, change, subject_version, .. } = observation;
        if change.version <= *subject_version {
            return Ok(());
        }
        Err(format!("{observer} sees {} as {:?}, but it is {subject_version:?}", change.node, change.version))
    }
}

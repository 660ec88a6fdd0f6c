//! A process reports each failure of another process once.

use std::collections::BTreeSet;

use super::super::protocol_core::{MemberVersion, ViewChangeKind};
use super::{Invariant, Observation};

#[derive(Default)]
pub(crate) struct SingleFailureEvent {
    /// Observer, start number of the observer, and the failed node with its version.
    reported_failures: BTreeSet<(u32, u32, u32, MemberVersion)>,
}

impl Invariant for SingleFailureEvent {
    fn name(&self) -> &'static str {
        "each failure is reported once"
    }

    fn check_observation(&mut self, observation: &Observation) -> Result<(), String> {
        let Observation { observer, observer_start_number, change, .. } = observation;
        let failure = (*observer, *observer_start_number, change.node, change.version);
        if change.kind == ViewChangeKind::Failed && !self.reported_failures.insert(failure) {
            return Err(format!(
                "{observer} reports twice that {} failed as {:?}",
                change.node, change.version
            ));
        }
        Ok(())
    }
}

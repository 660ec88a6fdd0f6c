//! A failed or departed member returns only with a higher incarnation or as a new process.

use std::collections::BTreeMap;

use super::super::protocol_core::{MemberVersion, ViewChangeKind};
use super::{Invariant, Observation};

#[derive(Default)]
pub(crate) struct NoStaleRejoin {
    /// The version with which a node failed or left, by observer, start number of the observer, and node.
    removed_versions: BTreeMap<(u32, u32, u32), MemberVersion>,
}

impl Invariant for NoStaleRejoin {
    fn name(&self) -> &'static str {
        "members return only with a newer version"
    }

    fn check_observation(&mut self, observation: &Observation) -> Result<(), String> {
        let Observation { observer, observer_start_number, change, .. } = observation;
        let key = (*observer, *observer_start_number, change.node);
        match change.kind {
            ViewChangeKind::Failed | ViewChangeKind::Left => {
                self.removed_versions.insert(key, change.version);
            }
            ViewChangeKind::Joined | ViewChangeKind::Recovered => {
                if self.removed_versions.get(&key).is_some_and(|removed| change.version <= *removed) {
                    return Err(format!("{observer} sees {} again as {:?}", change.node, change.version));
                }
            }
            ViewChangeKind::Suspected | ViewChangeKind::MetadataChanged => {}
        }
        Ok(())
    }
}

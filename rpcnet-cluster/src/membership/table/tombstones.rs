//! The versions of members that were removed from the table.
//!
//! After a long network partition, both sides have removed each other's members and reject their old records. Neither
//! side would ever learn why. So a node that receives a message of a removed member sends it the version of the
//! tombstone, and the member raises its own version above that.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use super::record::MemberRecord;
use crate::base::{Generation, Incarnation, NodeId};
use crate::membership::limits::TOMBSTONES_MAX;

/// The versions of removed members, which prevent old records from reviving them (hashicorp/memberlist#312).
#[derive(Debug, Default)]
pub(super) struct Tombstones {
    entries: BTreeMap<NodeId, Tombstone>,
    insertion_order: VecDeque<NodeId>,
}

#[derive(Clone, Copy, Debug)]
struct Tombstone {
    version: (Generation, Incarnation),
    /// When the member was last notified.
    last_notified_at: Option<Instant>,
}

impl Tombstones {
    /// Adds a tombstone and deletes the oldest one if there are too many.
    pub(super) fn add(&mut self, record: &MemberRecord) {
        self.remove(record.id);
        if self.insertion_order.len() >= TOMBSTONES_MAX
            && let Some(oldest) = self.insertion_order.pop_front()
        {
            self.entries.remove(&oldest);
        }
        self.entries.insert(record.id, Tombstone { version: record.version(), last_notified_at: None });
        self.insertion_order.push_back(record.id);
    }

    pub(super) fn is_stale(&self, record: &MemberRecord) -> bool {
        self.entries.get(&record.id).is_some_and(|tombstone| record.version() <= tombstone.version)
    }

    pub(super) fn version(&self, id: NodeId) -> Option<(Generation, Incarnation)> {
        self.entries.get(&id).map(|tombstone| tombstone.version)
    }

    pub(super) fn last_notified_at(&self, id: NodeId) -> Option<Instant> {
        self.entries.get(&id)?.last_notified_at
    }

    pub(super) fn record_notice(&mut self, now: Instant, id: NodeId) {
        if let Some(tombstone) = self.entries.get_mut(&id) {
            tombstone.last_notified_at = Some(now);
        }
    }

    pub(super) fn remove(&mut self, id: NodeId) {
        if self.entries.remove(&id).is_some() {
            self.insertion_order.retain(|&present| present != id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tests::test_table::test_record;

    #[test]
    fn deletes_the_oldest_tombstone_when_full() {
        let mut tombstones = Tombstones::default();
        (0..=TOMBSTONES_MAX as u128).for_each(|number| tombstones.add(&test_record(number, 1)));
        assert_eq!(tombstones.insertion_order.len(), TOMBSTONES_MAX);
        assert!(!tombstones.is_stale(&test_record(0, 1)));
        assert!(tombstones.is_stale(&test_record(1, 1)));
    }
}

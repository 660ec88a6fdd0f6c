//! The versions of members that were removed from the table.
//!
//! After a long network partition, both sides have removed each other's members and reject their old records. Neither
//! side would ever learn why. So a node that receives a message of a removed member sends it the version of the
//! tombstone, and the member raises its own version above that.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Instant;

use super::limits::{REFUTATION_INTERVAL, TOMBSTONES_MAX};
use super::message::{DatagramBody, Envelope, SuspectNotice};
use super::record::{MemberRecord, MemberUpdate};
use super::{Generation, Incarnation, Membership, NodeId, NodeState};

/// The versions of removed members, which prevent old records from reviving them (hashicorp/memberlist#312).
#[derive(Debug, Default)]
pub(crate) struct Tombstones {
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
    pub(crate) fn add(&mut self, record: &MemberRecord) {
        self.remove(record.id);
        if self.insertion_order.len() >= TOMBSTONES_MAX
            && let Some(oldest) = self.insertion_order.pop_front()
        {
            self.entries.remove(&oldest);
        }
        let version = (record.generation, record.status.incarnation);
        self.entries.insert(record.id, Tombstone { version, last_notified_at: None });
        self.insertion_order.push_back(record.id);
    }

    pub(crate) fn is_stale(&self, record: &MemberRecord) -> bool {
        let version = (record.generation, record.status.incarnation);
        self.entries.get(&record.id).is_some_and(|tombstone| version <= tombstone.version)
    }

    pub(crate) fn version(&self, id: NodeId) -> Option<(Generation, Incarnation)> {
        self.entries.get(&id).map(|tombstone| tombstone.version)
    }

    /// Returns the version to send to a member that still uses `version`, or `None` if that is newer than the
    /// tombstone. At most once per second.
    pub(crate) fn notice_for(
        &mut self,
        now: Instant,
        id: NodeId,
        version: (Generation, Incarnation),
    ) -> Option<(Generation, Incarnation)> {
        let tombstone = self.entries.get_mut(&id).filter(|tombstone| version <= tombstone.version)?;
        if tombstone
            .last_notified_at
            .is_some_and(|at| now.saturating_duration_since(at) < REFUTATION_INTERVAL)
        {
            return None;
        }
        tombstone.last_notified_at = Some(now);
        Some(tombstone.version)
    }

    pub(crate) fn remove(&mut self, id: NodeId) {
        if self.entries.remove(&id).is_some() {
            self.insertion_order.retain(|&present| present != id);
        }
    }
}

impl Membership {
    /// Notifies the sender of a message if it was removed from the table. `to` is its address.
    pub(super) fn notify_if_forgotten(&mut self, now: Instant, envelope: &Envelope, to: SocketAddr) {
        let id = envelope.from;
        if id == self.local_id || self.table.get(id).is_some() {
            return;
        }
        let version = (envelope.generation, envelope.incarnation);
        if let Some((generation, incarnation)) = self.table.tombstone_notice(now, id, version) {
            let state = NodeState::Failed;
            let notice = SuspectNotice { subject: id, state, generation, incarnation, addr: None };
            self.send_to_member(to, id, DatagramBody::SuspectNotice(notice));
        }
    }

    /// Does the same for the sender of a stream message, if its own record with its address is among `updates`.
    pub(super) fn notify_if_record_owner_forgotten(
        &mut self,
        now: Instant,
        envelope: &Envelope,
        updates: &[MemberUpdate],
    ) {
        let sender_addr = updates.iter().find_map(|update| match update {
            MemberUpdate::Full(record) if record.id == envelope.from => Some(record.profile.addr),
            _ => None,
        });
        if let Some(to) = sender_addr {
            self.notify_if_forgotten(now, envelope, to);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::table::tests::test_record;

    #[test]
    fn deletes_the_oldest_tombstone_when_full() {
        let mut tombstones = Tombstones::default();
        (0..=TOMBSTONES_MAX as u128).for_each(|number| tombstones.add(&test_record(number, 1)));
        assert_eq!(tombstones.insertion_order.len(), TOMBSTONES_MAX);
        assert!(!tombstones.is_stale(&test_record(0, 1)));
        assert!(tombstones.is_stale(&test_record(1, 1)));
    }
}

//! The queue of updates to gossip: one entry per member, the most urgent first, each sent a limited number of times.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::NodeId;
use crate::membership::limits::{GOSSIP_BACKLOG_MIN, TRANSMITS_MAX};

/// The kind of an update. Updates are sent in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BroadcastPriority {
    /// A member refuted a suspicion or failure.
    Refuted,
    /// A member failed or left.
    Departed,
    Suspected,
    Joined,
    TagsChanged,
}

/// The pending updates. There is at most one per member, so the member table bounds the queue.
#[derive(Debug, Default)]
pub(super) struct BroadcastQueue {
    entries: BTreeMap<NodeId, QueuedBroadcast>,
    /// The pending updates, sorted by priority, then by the number of transmissions.
    send_order: BTreeSet<(BroadcastPriority, u8, NodeId)>,
}

#[derive(Clone, Copy, Debug)]
struct QueuedBroadcast {
    priority: BroadcastPriority,
    /// The number of transmissions of the update, at most `TRANSMITS_MAX`.
    transmits: u8,
    /// Send the whole record instead of only the status.
    full_record: bool,
}

/// An update to write into a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Broadcast {
    pub(super) id: NodeId,
    pub(super) full_record: bool,
}

impl BroadcastQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns whether more updates are pending than one datagram per peer and round can deliver in a reasonable time.
    pub(super) fn has_backlog(&self) -> bool {
        self.entries.len() > GOSSIP_BACKLOG_MIN
    }

    /// Queues an update and resets its transmission count. If the whole record was still pending, it remains so.
    pub(super) fn push(&mut self, id: NodeId, priority: BroadcastPriority, full_record: bool) {
        let was_full_record = self.remove(id).is_some_and(|entry| entry.full_record);
        self.insert(
            id,
            QueuedBroadcast { priority, transmits: 0, full_record: full_record || was_full_record },
        );
    }

    /// Returns how often each update is sent in a cluster of `live` members: 3·⌈log2(N + 1)⌉ times, or a third of it
    /// while there is a backlog.
    ///
    /// With memberlist's formula, 4·⌈log10(N + 1)⌉, 1.5 % of the updates miss a node in small clusters at 25 % packet
    /// loss.
    pub(super) fn transmit_limit(&self, live: usize) -> u8 {
        let log2 = (usize::BITS - live.leading_zeros()) as u8;
        if self.has_backlog() { log2 } else { (3 * log2).min(TRANSMITS_MAX) }
    }

    /// Calls `write` with the pending updates in order until it returns `NoRoom`. Removes updates that have been sent
    /// often enough.
    pub(super) fn write_pending(
        &mut self,
        live: usize,
        mut write: impl FnMut(Broadcast) -> BroadcastOutcome,
    ) {
        let transmits = self.transmit_limit(live);
        let (mut sent, mut obsolete) = (Vec::new(), Vec::new());
        for &(_, _, id) in &self.send_order {
            let Some(entry) = self.entries.get(&id) else { continue };
            match write(Broadcast { id, full_record: entry.full_record }) {
                BroadcastOutcome::Written => sent.push(id),
                BroadcastOutcome::Skipped => {}
                BroadcastOutcome::Obsolete => obsolete.push(id),
                BroadcastOutcome::NoRoom => break,
            }
        }
        for id in obsolete {
            self.remove(id);
        }
        for id in sent {
            if let Some(entry) = self.remove(id)
                && entry.transmits + 1 < transmits
            {
                self.insert(id, QueuedBroadcast { transmits: entry.transmits + 1, ..entry });
            }
        }
    }

    fn insert(&mut self, id: NodeId, entry: QueuedBroadcast) {
        self.entries.insert(id, entry);
        self.send_order.insert((entry.priority, entry.transmits, id));
    }

    fn remove(&mut self, id: NodeId) -> Option<QueuedBroadcast> {
        let entry = self.entries.remove(&id)?;
        self.send_order.remove(&(entry.priority, entry.transmits, id));
        Some(entry)
    }
}

/// The result of writing an update into a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BroadcastOutcome {
    Written,
    /// The update was not written. It remains pending for other datagrams.
    Skipped,
    /// The member no longer exists.
    Obsolete,
    /// The datagram is full.
    NoRoom,
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn id(number: u128) -> NodeId {
        NodeId::new(Uuid::from_u128(number))
    }

    fn drain_in_order(queue: &mut BroadcastQueue) -> Vec<NodeId> {
        let mut order = Vec::new();
        queue.write_pending(3, |update| {
            order.push(update.id);
            BroadcastOutcome::Written
        });
        order
    }

    #[test]
    fn sends_urgent_updates_first_and_then_the_least_sent() {
        let mut queue = BroadcastQueue::default();
        queue.push(id(1), BroadcastPriority::Joined, true);
        assert_eq!(drain_in_order(&mut queue), [id(1)]);
        queue.push(id(2), BroadcastPriority::Joined, true);
        queue.push(id(3), BroadcastPriority::Departed, false);
        queue.push(id(4), BroadcastPriority::Refuted, false);
        assert_eq!(drain_in_order(&mut queue), [id(4), id(3), id(2), id(1)]);
    }

    #[test]
    fn drops_an_update_after_enough_transmissions() {
        let mut queue = BroadcastQueue::default();
        queue.push(id(1), BroadcastPriority::Suspected, false);
        for _ in 0..queue.transmit_limit(3) {
            assert_eq!(drain_in_order(&mut queue), [id(1)]);
        }
        assert!(queue.is_empty());
    }

    #[test]
    fn a_newer_update_replaces_the_older_and_keeps_the_full_record() {
        let mut queue = BroadcastQueue::default();
        queue.push(id(1), BroadcastPriority::Joined, true);
        queue.push(id(1), BroadcastPriority::Suspected, false);
        let mut offered = Vec::new();
        queue.write_pending(3, |update| {
            offered.push(update);
            BroadcastOutcome::NoRoom
        });
        assert_eq!(offered, [Broadcast { id: id(1), full_record: true }]);
    }
}

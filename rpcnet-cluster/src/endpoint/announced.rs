//! What the servers at the address of a worker have announced about their records.

use std::{
    collections::VecDeque,
    num::NonZeroU64,
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use rpcnet::private::ServerRecords;

use crate::base::NodeId;

/// In a list, each restart at an address can add a node. Notes name one only for some minutes.
const NODES_MAX: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Announced {
    /// The last announcement of each node, the latest one first.
    records: Mutex<VecDeque<ServerRecords>>,
    /// The [`store_of`] the latest one, or 0. Each keyed call reads it for all workers.
    store: AtomicU64,
}

impl Announced {
    pub(crate) fn insert(&self, records: ServerRecords) {
        let mut known = self.records.lock();
        known.retain(|earlier| node_of(earlier) != node_of(&records));
        known.truncate(NODES_MAX - 1);
        known.push_front(records);

        self.store.store(store_of(&records).map_or(0, NonZeroU64::get), Ordering::Relaxed);
    }

    pub(super) fn latest(&self) -> Option<ServerRecords> {
        self.records.lock().front().copied()
    }

    pub(super) fn store(&self) -> Option<NonZeroU64> {
        NonZeroU64::new(self.store.load(Ordering::Relaxed))
    }

    /// Returns the members of a cluster that have served at this address.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.records.lock().iter().filter_map(node_of).collect()
    }
}

/// Returns the id by which the members of its cluster know a worker.
pub(crate) fn node_of(records: &ServerRecords) -> Option<NodeId> {
    records.terms?.node.map(NodeId::new)
}

/// Returns a short form of the id of the records, if they are in a shared store.
pub(super) fn store_of(records: &ServerRecords) -> Option<NonZeroU64> {
    NonZeroU64::new(records.id.as_u128() as u64).filter(|_| records.is_shared)
}

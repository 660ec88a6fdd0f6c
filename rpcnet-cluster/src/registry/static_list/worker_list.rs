//! Turns whole lists of workers into events. Each address is a worker, unless it leads to the same server process as another one.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    sync::Arc,
};

use uuid::Uuid;

use crate::base::{ClusterEvent, Incarnation, Instance, Node, NodeId};

/// The maximum number of workers. Each needs memory, and a DNS name can have any number of addresses.
pub(super) const WORKERS_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(super) struct WorkerList {
    /// The last list.
    listed: BTreeMap<SocketAddr, Node>,
    /// The workers that the registry knows.
    known_workers: BTreeMap<SocketAddr, Node>,
    /// The server processes to which connections have led, by address.
    processes: BTreeMap<SocketAddr, Uuid>,
    events: VecDeque<ClusterEvent>,
}

impl WorkerList {
    /// Replaces the list. If it is too long, earlier workers have priority, so that the order of a DNS response does not
    /// replace workers.
    pub(super) fn handle_list(&mut self, mut nodes: Vec<Node>) {
        if nodes.len() > WORKERS_MAX {
            if rpcnet::workspace::warning_due("too many workers", "").is_some() {
                tracing::warn!(
                    found = nodes.len(),
                    WORKERS_MAX,
                    "static list has too many workers, ignoring the rest"
                );
            }
            nodes.sort_by_key(|node| !self.listed.contains_key(&node.addr));
            nodes.truncate(WORKERS_MAX);
        }

        self.listed = nodes.into_iter().map(|node| (node.addr, node)).collect();
        self.processes.retain(|addr, _| self.listed.contains_key(addr));
        self.queue_changes();
    }

    /// Returns the address of a failed worker. Other addresses of its server process become workers again, because they may
    /// still be reachable.
    pub(super) fn handle_unreachable(&mut self, node: NodeId) -> Option<SocketAddr> {
        let addr = self.addr_of(node)?;

        let is_shared = self.processes.get(&addr).is_some_and(|process| self.has_several_addrs(*process));
        self.processes.remove(&addr);
        if is_shared {
            self.queue_changes();
        }
        Some(addr)
    }

    pub(super) fn handle_connected(&mut self, node: NodeId, process_id: Uuid) {
        let Some(addr) = self.addr_of(node) else { return };

        let previous = self.processes.insert(addr, process_id).filter(|previous| *previous != process_id);
        if previous.is_some() || self.has_several_addrs(process_id) {
            self.queue_changes();
        }
    }

    pub(super) fn poll_event(&mut self) -> Option<ClusterEvent> {
        self.events.pop_front()
    }

    /// Queues events for the differences. A removed worker has left, not failed, because its entry was changed on purpose.
    fn queue_changes(&mut self) {
        // If a process has several addresses, the lowest one stays, so that all clients with the same list agree on it.
        let mut seen = BTreeSet::new();
        let mut current = self.listed.clone();
        current.retain(|addr, _| self.processes.get(addr).is_none_or(|process| seen.insert(*process)));

        let removed = self.known_workers.iter().filter(|(addr, _)| !current.contains_key(addr));
        self.events.extend(removed.map(|(_, node)| ClusterEvent::NodeLeft(node.clone())));

        self.events.extend(current.iter().filter_map(|(addr, node)| match self.known_workers.get(addr) {
            None => Some(ClusterEvent::NodeJoined(node.clone())),
            Some(known) => (known != node).then(|| ClusterEvent::TagsChanged(node.clone())),
        }));
        self.known_workers = current;
    }

    /// Returns whether the address of another worker leads to this server process.
    fn has_several_addrs(&self, process_id: Uuid) -> bool {
        self.processes.values().filter(|other| **other == process_id).nth(1).is_some()
    }

    fn addr_of(&self, node: NodeId) -> Option<SocketAddr> {
        self.known_workers.iter().find(|(_, worker)| worker.id == node).map(|(addr, _)| *addr)
    }
}

/// Returns the node for an address. A list contains no information about the process, so the address identifies it.
pub(super) fn node_at(addr: SocketAddr, label: String, tags: Arc<BTreeMap<String, String>>) -> Node {
    Node {
        id: listed_node_id(addr),
        label: label.into(),
        addr,
        rpc_addr: Some(addr),
        capacity: None,
        tags,
        generation: Instance::UNKNOWN_GENERATION,
        incarnation: Incarnation::default(),
        degraded: false,
    }
}

/// Derives the node id from the address, so that all clients with the same list agree on the worker of a key.
pub(crate) fn listed_node_id(addr: SocketAddr) -> NodeId {
    /// A random namespace for node ids that are derived from addresses (RFC 9562, section 5.5).
    const NAMESPACE: Uuid = Uuid::from_u128(0x8f14_7e1b_5a0c_4c55_9f0b_27d3_6a41_90ce);
    NodeId::new(Uuid::new_v5(&NAMESPACE, addr.to_string().as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::fixture::Fixture;

    #[test]
    fn the_ids_of_static_workers_are_fixed() {
        for addr in ["10.1.2.3:7001", "[2001:db8::4]:7001"] {
            let id = listed_node_id(addr.parse().unwrap());
            Fixture("92f950c/registry.txt").assert_bytes(&format!("static_worker.{addr}"), &id.to_bytes());
        }
    }
}

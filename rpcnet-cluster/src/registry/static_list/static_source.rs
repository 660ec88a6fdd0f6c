//! The event source of a static list. Each address, and each address of a DNS name, is a worker, unless it leads to the same
//! server process as another one.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    net::SocketAddr,
    sync::Arc,
};

use tokio::{task::JoinSet, time::Instant};
use uuid::Uuid;

use super::super::source::{EventSource, SourceEvent};
use crate::{
    agent::{
        resolver::{BoundedResolver, ResolveResult, Resolver},
        seeds::Seeds,
    },
    base::{ClusterEvent, Incarnation, Instance, Node, NodeId},
};

/// The maximum number of workers. Each needs memory, and a DNS name can have any number of addresses.
pub(super) const WORKERS_MAX: usize = 10_000;

pub(super) struct StaticSource {
    seeds: Seeds,
    tags: Arc<BTreeMap<String, String>>,
    capacity: Option<u32>,
    /// The workers that the registry knows.
    known_workers: BTreeMap<SocketAddr, Node>,
    /// The server processes to which connections have led, by address.
    processes: BTreeMap<SocketAddr, Uuid>,
    events: VecDeque<ClusterEvent>,
    lookups: BoundedResolver,
    /// The running lookups. Stored here, so that cancelling [`recv`](EventSource::recv) does not repeat them.
    pending_lookups: JoinSet<ResolveResult>,
    /// Whether the returned events have marked the list as loading.
    is_loading: bool,
}

impl StaticSource {
    pub(super) fn new(
        names: Vec<String>,
        tags: BTreeMap<String, String>,
        capacity: Option<u32>,
        resolver: Arc<dyn Resolver>,
    ) -> Self {
        let mut source = Self {
            seeds: Seeds::new(names),
            tags: Arc::new(tags),
            capacity,
            known_workers: BTreeMap::new(),
            processes: BTreeMap::new(),
            events: VecDeque::new(),
            lookups: BoundedResolver::new(resolver),
            pending_lookups: JoinSet::new(),
            is_loading: false,
        };
        source.queue_changes();
        source
    }

    /// Queues events for new and removed workers. A removed worker has left, not failed, because its entry was changed on
    /// purpose.
    fn queue_changes(&mut self) {
        let addrs: BTreeSet<_> = self.addrs().into_iter().collect();
        self.processes.retain(|addr, _| addrs.contains(addr));
        // If a process has several addresses, the lowest one stays, so that all clients with the same list agree on it.
        let mut seen = BTreeSet::new();
        let is_first =
            |addr: &SocketAddr| self.processes.get(addr).is_none_or(|process| seen.insert(*process));
        let distinct: Vec<_> = addrs.into_iter().filter(is_first).collect();
        let current: BTreeMap<_, _> = distinct.into_iter().map(|addr| (addr, self.node_at(addr))).collect();
        let removed = self.known_workers.iter().filter(|(addr, _)| !current.contains_key(addr));
        self.events.extend(removed.map(|(_, node)| ClusterEvent::NodeLeft(node.clone())));
        let added = current.iter().filter(|(addr, _)| !self.known_workers.contains_key(addr));
        self.events.extend(added.map(|(_, node)| ClusterEvent::NodeJoined(node.clone())));
        self.known_workers = current;
    }

    /// Returns whether the address of another worker leads to this server process.
    fn has_several_addrs(&self, process_id: Uuid) -> bool {
        self.processes.values().filter(|other| **other == process_id).nth(1).is_some()
    }

    /// Returns the addresses of the workers. If there are too many, known workers have priority, so that the order of a DNS
    /// response does not replace workers.
    fn addrs(&self) -> Vec<SocketAddr> {
        let mut addrs = self.seeds.addrs();
        if addrs.len() > WORKERS_MAX {
            tracing::warn!(
                found = addrs.len(),
                WORKERS_MAX,
                "static list has too many workers, ignoring the rest"
            );
            addrs.sort_by_key(|addr| !self.known_workers.contains_key(addr));
            addrs.truncate(WORKERS_MAX);
        }
        addrs
    }

    fn addr_of(&self, node: NodeId) -> Option<SocketAddr> {
        self.known_workers.iter().find(|(_, worker)| worker.id == node).map(|(addr, _)| *addr)
    }

    /// Returns the node for an address. The list contains no information about the process, so the address identifies it.
    fn node_at(&self, addr: SocketAddr) -> Node {
        Node {
            id: node_id(addr),
            label: self.seeds.display_name(addr).into(),
            addr,
            rpc_addr: Some(addr),
            capacity: self.capacity,
            tags: Arc::clone(&self.tags),
            generation: Instance::UNKNOWN_GENERATION,
            incarnation: Incarnation::default(),
            degraded: false,
        }
    }
}

/// Derives the node id from the address, so that all clients with the same list agree on the worker of a key.
fn node_id(addr: SocketAddr) -> NodeId {
    /// A random namespace for node ids that are derived from addresses (RFC 9562, section 5.5).
    const NAMESPACE: Uuid = Uuid::from_u128(0x8f14_7e1b_5a0c_4c55_9f0b_27d3_6a41_90ce);
    NodeId::new(Uuid::new_v5(&NAMESPACE, addr.to_string().as_bytes()))
}

impl EventSource for StaticSource {
    async fn recv(&mut self) -> Option<SourceEvent> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Some(SourceEvent::Cluster(event));
            }

            for name in self.seeds.take_due_names() {
                self.pending_lookups.spawn(self.lookups.clone().resolve(name));
            }

            if self.is_loading != self.seeds.expects_new_addrs() {
                self.is_loading = !self.is_loading;
                return Some(if self.is_loading { SourceEvent::Loading } else { SourceEvent::Complete });
            }

            let resolve_at = self.seeds.next_timeout();
            tokio::select! {
                biased;
                Some(resolved) = self.pending_lookups.join_next() => {
                    self.seeds.handle_resolved(resolved.expect("a lookup neither panics nor is cancelled"));
                    self.queue_changes();
                }
                () = tokio::time::sleep_until(resolve_at.unwrap_or_else(Instant::now)), if resolve_at.is_some() => {}
                // There are no DNS names, so nothing can change.
                else => std::future::pending().await,
            }
        }
    }

    /// Resolves the DNS name of a failed worker again, because its address may have changed. Other addresses of its
    /// server process become workers again, because they may still be reachable.
    fn report_failure(&mut self, node: NodeId) {
        if let Some(addr) = self.addr_of(node) {
            self.seeds.handle_unreachable(addr);
            let is_shared = self.processes.get(&addr).is_some_and(|process| self.has_several_addrs(*process));
            self.processes.remove(&addr);
            if is_shared {
                self.queue_changes();
            }
        }
    }

    fn handle_connected(&mut self, node: NodeId, process_id: Uuid) {
        let Some(addr) = self.addr_of(node) else { return };
        let previous = self.processes.insert(addr, process_id).filter(|previous| *previous != process_id);
        if previous.is_some() || self.has_several_addrs(process_id) {
            self.queue_changes();
        }
    }
}

impl fmt::Debug for StaticSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StaticSource").field("seeds", &self.seeds).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::fixture::Fixture;

    #[test]
    fn the_ids_of_static_workers_are_fixed() {
        for addr in ["10.1.2.3:7001", "[2001:db8::4]:7001"] {
            let id = node_id(addr.parse().unwrap());
            Fixture("92f950c/registry.txt").assert_bytes(&format!("static_worker.{addr}"), &id.to_bytes());
        }
    }
}

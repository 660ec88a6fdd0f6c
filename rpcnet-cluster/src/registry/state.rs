//! The state of the registry: applies the events of a cluster to the list of workers. Does not open connections.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Instant,
};

use super::{failed_workers::FailedWorker, worker::Worker};
use crate::{
    balance::{PreferredZone, ZONE_TAG},
    base::{ClusterEvent, IDENTITY_TAG, Instance, Node, NodeId},
    endpoint::{Endpoint, EndpointFactory},
};

/// The known nodes and workers.
#[derive(Debug)]
pub(crate) struct RegistryState {
    nodes: BTreeMap<NodeId, NodeEntry>,
    endpoint_factory: EndpointFactory,
    preferred_zone: PreferredZone,
    /// The endpoints in use. A worker keeps its endpoint if it recovers or is announced again as the same process.
    endpoints: BTreeMap<Instance, Weak<Endpoint>>,
}

#[derive(Debug)]
struct NodeEntry {
    node: Node,
    suspected: bool,
    worker: Option<Worker>,
}

/// An immutable copy of the state, for readers.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    /// All nodes that are alive or suspected, sorted by id.
    pub(crate) nodes: Vec<Node>,
    /// The nodes that serve calls, sorted by id.
    pub(crate) workers: Vec<Worker>,
    /// The workers that failed recently, sorted by id.
    pub(crate) failed_workers: Vec<FailedWorker>,
    /// The workers that this registry has had and lost, the latest one last. Some can be back.
    pub(crate) departed: Arc<[NodeId]>,
    /// Whether further workers are expected soon, so that the absence of a worker proves nothing. A broadcast or a key would
    /// otherwise select from a part of the workers. A new snapshot follows when this changes.
    pub(crate) is_loading: bool,
    /// The only worker that this process reaches, if it is behind a port-forward.
    pub(crate) relay: Option<NodeId>,
    /// Why the registry cannot get a current list of workers.
    pub(crate) problem: Option<Arc<str>>,
    /// Since when a remote registry has not been up to date.
    pub(super) stale_since: Option<Instant>,
}

impl Snapshot {
    pub(crate) fn worker_tags(&self) -> impl Iterator<Item = &BTreeMap<String, String>> + Clone {
        self.workers.iter().map(|worker| &*worker.tags)
    }
}

impl RegistryState {
    /// Creates an empty state.
    pub(crate) fn new(endpoint_factory: EndpointFactory, preferred_zone: PreferredZone) -> Self {
        Self { nodes: BTreeMap::new(), endpoint_factory, preferred_zone, endpoints: BTreeMap::new() }
    }

    /// Applies one event.
    pub(crate) fn apply(&mut self, event: &ClusterEvent) {
        match event {
            ClusterEvent::NodeJoined(node) | ClusterEvent::NodeRecovered(node) => {
                self.upsert_node(node, false);
            }
            ClusterEvent::NodeSuspected { node, .. } => self.upsert_node(node, true),
            ClusterEvent::TagsChanged(node) => {
                let suspected = self.nodes.get(&node.id).is_some_and(|entry| entry.suspected);
                self.upsert_node(node, suspected);
            }
            ClusterEvent::NodeLeft(node) | ClusterEvent::NodeFailed(node) => self.remove_node(node),
            // The source announces all members again. Their endpoints stay in use, because the last snapshot holds them.
            ClusterEvent::Lagged { .. } => self.nodes.clear(),
            // Partitions do not change the list: unreachable workers are reported as failed.
            ClusterEvent::PartitionDetected { .. }
            | ClusterEvent::PartitionChanged { .. }
            | ClusterEvent::ViewsMerged { .. }
            | ClusterEvent::PartitionHealed { .. }
            | ClusterEvent::MassFailure { .. } => {}
        }
    }

    /// Returns a copy of the nodes and workers. The caller sets the other fields.
    pub(crate) fn snapshot(&mut self) -> Snapshot {
        self.endpoints.retain(|_, endpoint| endpoint.strong_count() > 0);
        Snapshot {
            nodes: self.nodes.values().map(|entry| entry.node.clone()).collect(),
            workers: self.workers(),
            ..Snapshot::default()
        }
    }

    fn workers(&self) -> Vec<Worker> {
        let workers = self.nodes.values().filter_map(|entry| entry.worker.clone());
        let Some(zone) = self.preferred_zone_name() else { return workers.collect() };
        // Workers without a zone count as one zone.
        let zones =
            workers.clone().map(|worker| worker.zone().map(str::to_owned)).collect::<BTreeSet<_>>().len();
        workers.map(|worker| worker.with_locality(&zone, zones)).collect()
    }

    fn preferred_zone_name(&self) -> Option<String> {
        match &self.preferred_zone {
            PreferredZone::Unspecified | PreferredZone::Any => None,
            PreferredZone::Named(zone) => Some(zone.to_string()),
            PreferredZone::OfNode(id) => self.nodes.get(id)?.node.tag(ZONE_TAG).map(str::to_owned),
        }
    }

    fn upsert_node(&mut self, node: &Node, suspected: bool) {
        if self.nodes.get(&node.id).is_some_and(|entry| entry.node.generation > node.generation) {
            return;
        }
        let worker = self.endpoint_for(node).map(|endpoint| Worker::new(node, suspected, endpoint));
        self.nodes.insert(node.id, NodeEntry { node: node.clone(), suspected, worker });
    }

    /// Removes a node, unless a newer process has joined under its id.
    fn remove_node(&mut self, node: &Node) {
        if self.nodes.get(&node.id).is_some_and(|entry| entry.node.generation <= node.generation) {
            self.nodes.remove(&node.id);
        }
    }

    /// Returns the endpoint of a node, or `None` if it does not serve calls. Reuses the existing one.
    fn endpoint_for(&mut self, node: &Node) -> Option<Arc<Endpoint>> {
        let (instance, addr, identity) = (Instance::from(node), node.rpc_addr?, node.tag(IDENTITY_TAG));
        let existing = self
            .endpoints
            .get(&instance)
            .and_then(Weak::upgrade)
            .filter(|endpoint| endpoint.addr() == addr && endpoint.identity() == identity);
        Some(existing.unwrap_or_else(|| {
            let endpoint = self.endpoint_factory.create_endpoint(instance, &node.label, addr, identity);
            self.endpoints.insert(instance, Arc::downgrade(&endpoint));
            endpoint
        }))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::registry::testing::{endpoint_factory, node};

    fn state_after(events: &[ClusterEvent]) -> RegistryState {
        let mut state = RegistryState::new(endpoint_factory(), PreferredZone::Any);
        events.iter().for_each(|event| state.apply(event));
        state
    }

    /// Formats the workers as `id.generation`, with a `?` if suspected or degraded.
    fn format_workers(state: &mut RegistryState) -> Vec<String> {
        let text = |worker: &Worker| {
            let mark = if worker.is_suspect_or_degraded() { "?" } else { "" };
            format!("{}.{}{mark}", worker.id.as_uuid().as_u128(), worker.instance().generation.0)
        };
        state.snapshot().workers.iter().map(text).collect()
    }

    use ClusterEvent::{Lagged, NodeFailed, NodeJoined, NodeLeft, NodeRecovered, NodeSuspected, TagsChanged};

    fn suspected_event(node: Node) -> ClusterEvent {
        NodeSuspected { node, phi: 8.0 }
    }

    #[test]
    fn each_event_updates_the_workers() {
        let (a, b) = (node(1, 1), node(2, 1));
        let mut without_service = node(3, 1);
        without_service.rpc_addr = None;
        let degraded = Node { degraded: true, ..a.clone() };
        let steps: [(ClusterEvent, &[&str]); 12] = [
            (NodeJoined(b.clone()), &["2.1"]),
            (NodeJoined(without_service), &["2.1"]),
            (NodeJoined(a.clone()), &["1.1", "2.1"]),
            (suspected_event(a.clone()), &["1.1?", "2.1"]),
            (TagsChanged(a.clone()), &["1.1?", "2.1"]),
            (NodeRecovered(a.clone()), &["1.1", "2.1"]),
            (TagsChanged(degraded.clone()), &["1.1?", "2.1"]),
            (NodeRecovered(degraded), &["1.1?", "2.1"]),
            (TagsChanged(a.clone()), &["1.1", "2.1"]),
            (NodeFailed(a.clone()), &["2.1"]),
            (NodeRecovered(a), &["1.1", "2.1"]),
            (NodeLeft(b), &["1.1"]),
        ];
        let mut state = state_after(&[]);
        for (event, expected) in steps {
            state.apply(&event);
            assert_eq!(format_workers(&mut state), expected, "after {event:?}");
        }
    }

    #[test]
    fn events_of_an_older_process_do_not_affect_the_newer_one() {
        for old in [
            NodeFailed(node(1, 1)),
            NodeLeft(node(1, 1)),
            suspected_event(node(1, 1)),
            NodeJoined(node(1, 1)),
        ] {
            assert_eq!(format_workers(&mut state_after(&[NodeJoined(node(1, 2)), old])), ["1.2"]);
        }
    }

    #[test]
    fn a_restarted_worker_gets_a_new_endpoint_and_running_calls_keep_the_old_one() {
        let mut state = state_after(&[NodeJoined(node(1, 1))]);
        let before = state.snapshot();
        let call = before.workers[0].endpoint().track_in_flight();
        state.apply(&NodeJoined(node(1, 2)));
        let after = state.snapshot();
        assert_eq!((before.workers[0].in_flight(), after.workers[0].in_flight()), (1, 0));
        drop(call);
        assert_eq!(before.workers[0].in_flight(), 0);
    }

    #[test]
    fn a_worker_that_is_announced_again_keeps_its_endpoint() {
        let again: [&[ClusterEvent]; 3] = [
            &[TagsChanged(node(1, 1))],
            &[NodeFailed(node(1, 1)), NodeRecovered(node(1, 1))],
            &[Lagged { dropped: 9 }, NodeJoined(node(1, 1))],
        ];
        for events in again {
            let mut state = state_after(&[NodeJoined(node(1, 1))]);
            let before = state.snapshot();
            events.iter().for_each(|event| state.apply(event));
            let after = state.snapshot();
            assert!(Arc::ptr_eq(before.workers[0].endpoint(), after.workers[0].endpoint()), "{events:?}");
        }
    }

    #[test]
    fn an_unused_endpoint_is_removed() {
        let mut state = state_after(&[NodeJoined(node(1, 1)), NodeLeft(node(1, 1))]);
        let snapshot = state.snapshot();
        assert!(snapshot.workers.is_empty() && state.endpoints.is_empty());
    }

    #[test]
    fn after_a_lag_only_the_nodes_announced_again_remain() {
        let events =
            [NodeJoined(node(1, 1)), NodeJoined(node(2, 1)), Lagged { dropped: 3 }, NodeJoined(node(2, 1))];
        assert_eq!(format_workers(&mut state_after(&events)), ["2.1"]);
    }

    fn any_event() -> impl Strategy<Value = ClusterEvent> {
        (0..5_u8, 1..4_u8, 1..4_u64).prop_map(|(kind, number, generation)| {
            let node = node(number, generation);
            match kind {
                0 => NodeJoined(node),
                1 => NodeLeft(node),
                2 => suspected_event(node),
                3 => NodeFailed(node),
                _ => NodeRecovered(node),
            }
        })
    }

    proptest! {
        #[test]
        fn workers_are_unique_and_sorted_and_repeated_events_have_no_effect(
            events in prop::collection::vec(any_event(), 0..30),
        ) {
            let twice: Vec<_> = events.iter().flat_map(|event| [event.clone(), event.clone()]).collect();
            let (mut once, mut doubled) = (state_after(&events), state_after(&twice));
            prop_assert_eq!(format_workers(&mut once), format_workers(&mut doubled));
            let ids: Vec<_> = once.snapshot().workers.iter().map(|worker| worker.id).collect();
            prop_assert!(ids.is_sorted_by(|a, b| a < b));
        }
    }
}

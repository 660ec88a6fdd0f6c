//! Turns the messages of the registry feed into cluster events.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use super::protocol::{CUT_OFF_TAG, FeedUpdate, ObservedNode, RemovedNode, WireNode};
use crate::{
    base::{ClusterEvent, DRAINING_TAG, Node, NodeId},
    membership::{SEED_BACKOFF_MAX, STREAM_SYNC_TIMEOUT},
};

/// The nodes that a remote registry knows.
///
/// The messages of the followed member replace them even if they look older. When the registry switches to another member, the
/// snapshot of that member causes events only for the differences.
///
/// A member that has just started may not know the cluster yet: if it is the only seed, it has to wait until the other members
/// contact it. Nodes that are missing in its snapshot therefore stay for [`CONFIRMATION_TIMEOUT`].
#[derive(Debug, Default)]
pub(super) struct DeltaApplier {
    nodes: BTreeMap<NodeId, ObservedNode>,
    /// The last version of the followed node. `None` until its snapshot is complete.
    version: Option<u64>,
    /// The version and the received nodes of an incomplete snapshot.
    snapshot_chunks: Option<(u64, Vec<WireNode>)>,
    /// The nodes that an earlier member has sent, but not the followed one.
    unconfirmed: BTreeSet<NodeId>,
    /// When the unconfirmed nodes are removed.
    confirm_by: Option<Instant>,
    /// The followed node, if its address is from an earlier list. A node of another cluster can have taken that address.
    expected_node: Option<NodeId>,
}

/// The longest time in which running members contact a seed that has returned: 20 s.
const CONFIRMATION_TIMEOUT: Duration = SEED_BACKOFF_MAX.saturating_add(STREAM_SYNC_TIMEOUT);

/// The maximum number of nodes. A member has at most half as many in its table.
const NODES_MAX: usize = 65_536;

/// The error for an invalid message. The client must request a new snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum FeedError {
    #[error("registry feed: unexpected version {found} (expected: {expected:?})")]
    VersionGap { expected: Option<u64>, found: u64 },
    #[error(
        "registry feed: more than {NODES_MAX} nodes, or a node that is too large for gossip; check the followed node"
    )]
    TooLarge,
    #[error("registry feed: the node at this address does not know the worker that had it")]
    OtherNode,
}

impl DeltaApplier {
    /// Prepares for the feed of another member, or for a new stream of the same one. Keeps the known nodes until the next
    /// snapshot is complete.
    pub(super) fn handle_reconnected(&mut self) {
        (self.version, self.snapshot_chunks, self.expected_node) = (None, None, None);
    }

    /// Rejects the next snapshot unless it contains this node.
    pub(super) fn expect_node(&mut self, id: NodeId) {
        self.expected_node = Some(id);
    }

    /// Returns the nodes that serve calls.
    pub(super) fn workers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().map(|entry| &entry.node).filter(|node| node.rpc_addr.is_some())
    }

    /// Returns the nodes that are not suspected, starting or draining.
    pub(super) fn running_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes_by_state(true)
    }

    /// Returns the nodes that are suspected, starting or draining.
    pub(super) fn other_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes_by_state(false)
    }

    fn nodes_by_state(&self, is_running: bool) -> impl Iterator<Item = &Node> {
        let entries = self.nodes.values();
        let selected = entries
            .filter(move |entry| is_running == (!entry.suspected && entry.node.tag(DRAINING_TAG).is_none()));
        selected.map(|entry| &entry.node)
    }

    /// Returns whether the followed node is isolated, so that its list does not change.
    pub(super) fn is_cut_off(&self) -> bool {
        let mut confirmed = self.nodes.values().filter(|entry| !self.unconfirmed.contains(&entry.node.id));
        confirmed.any(|entry| entry.node.tag(CUT_OFF_TAG).is_some())
    }

    /// Returns whether the snapshot of the followed node is complete.
    pub(super) fn has_snapshot(&self) -> bool {
        self.version.is_some()
    }

    /// Applies a message and returns the resulting events.
    pub(super) fn handle_update(
        &mut self,
        now: Instant,
        update: FeedUpdate,
    ) -> Result<Vec<ClusterEvent>, FeedError> {
        match update {
            FeedUpdate::Snapshot { version, nodes, is_last } => {
                self.handle_snapshot_chunk(now, version, nodes, is_last)
            }
            FeedUpdate::Changed { version, nodes, removed } => {
                let expected = self.version.map(|version| version.wrapping_add(1));
                if expected != Some(version) {
                    return Err(FeedError::VersionGap { expected, found: version });
                }
                check_size(self.nodes.len(), &nodes)?;
                self.version = expected;
                Ok(self.apply_changes(nodes, removed))
            }
        }
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout).
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.confirm_by.filter(|_| self.has_snapshot())
    }

    /// Removes the unconfirmed nodes and returns the resulting events.
    pub(super) fn handle_timeout(&mut self) -> Vec<ClusterEvent> {
        self.confirm_by = None;

        let unconfirmed = std::mem::take(&mut self.unconfirmed);
        let removed = unconfirmed.iter().filter_map(|id| self.nodes.remove(id));
        removed.map(|entry| ClusterEvent::NodeFailed(entry.node)).collect()
    }

    fn handle_snapshot_chunk(
        &mut self,
        now: Instant,
        version: u64,
        nodes: Vec<WireNode>,
        is_last: bool,
    ) -> Result<Vec<ClusterEvent>, FeedError> {
        let (expected, mut chunks) = self.snapshot_chunks.take().unwrap_or((version, Vec::new()));
        if expected != version {
            return Err(FeedError::VersionGap { expected: Some(expected), found: version });
        }
        check_size(chunks.len(), &nodes)?;
        chunks.extend(nodes);
        if !is_last {
            self.snapshot_chunks = Some((version, chunks));
            return Ok(Vec::new());
        }

        let current: BTreeMap<_, _> =
            chunks.into_iter().map(ObservedNode::from).map(|entry| (entry.node.id, entry)).collect();
        if self.expected_node.take().is_some_and(|id| !current.contains_key(&id)) {
            return Err(FeedError::OtherNode);
        }
        if !self.has_snapshot() && self.has_new_process(&current) {
            self.keep_missing_nodes(now, &current);
        }

        self.version = Some(version);
        Ok(self.apply_snapshot(current))
    }

    /// Returns whether a snapshot has an unknown process. If it has none, its sender has been a member for some time.
    fn has_new_process(&self, current: &BTreeMap<NodeId, ObservedNode>) -> bool {
        current.iter().any(|(id, entry)| {
            self.nodes.get(id).is_none_or(|known| known.node.generation != entry.node.generation)
        })
    }

    /// Marks the nodes that are missing in a snapshot as unconfirmed, unless another node has taken their address.
    fn keep_missing_nodes(&mut self, now: Instant, current: &BTreeMap<NodeId, ObservedNode>) {
        let addrs = |entry: &ObservedNode| [Some(entry.node.addr), entry.node.rpc_addr].into_iter().flatten();
        let used_addrs: BTreeSet<_> = current.values().flat_map(addrs).collect();

        let missing = self.nodes.values().filter(|entry| !current.contains_key(&entry.node.id));
        let kept = missing.filter(|entry| !addrs(entry).any(|addr| used_addrs.contains(&addr)));

        self.unconfirmed = kept.map(|entry| entry.node.id).take(NODES_MAX - current.len()).collect();
        self.confirm_by = Some(now + CONFIRMATION_TIMEOUT);
    }

    /// Replaces the known nodes, except the unconfirmed ones, and returns the differences. A missing node is reported as failed,
    /// because it is unknown whether it left.
    fn apply_snapshot(&mut self, current: BTreeMap<NodeId, ObservedNode>) -> Vec<ClusterEvent> {
        let mut events = Vec::new();
        let missing =
            self.nodes.extract_if(.., |id, _| !current.contains_key(id) && !self.unconfirmed.contains(id));
        events.extend(missing.map(|(_, entry)| ClusterEvent::NodeFailed(entry.node)));
        current.into_values().for_each(|entry| self.upsert_node(entry, &mut events));
        events
    }

    fn apply_changes(&mut self, nodes: Vec<WireNode>, removed: Vec<RemovedNode>) -> Vec<ClusterEvent> {
        let mut events = Vec::new();
        for RemovedNode { id, left } in removed {
            if let Some(ObservedNode { node, .. }) = self.nodes.remove(&NodeId::new(id)) {
                events.push(if left { ClusterEvent::NodeLeft(node) } else { ClusterEvent::NodeFailed(node) });
            }
        }
        nodes.into_iter().for_each(|node| self.upsert_node(node.into(), &mut events));
        events
    }

    /// Replaces what is known about a node and appends the resulting events.
    fn upsert_node(&mut self, entry: ObservedNode, events: &mut Vec<ClusterEvent>) {
        let (node, previous) = (&entry.node, self.nodes.get(&entry.node.id));
        // The member that was followed before knew a newer process, which the current one does not know. Subscribers ignore
        // events of older processes, so the newer one has to leave first.
        if let Some(known) = previous.filter(|known| known.node.generation > node.generation) {
            events.push(ClusterEvent::NodeLeft(known.node.clone()));
        }
        let previous = previous.filter(|known| known.node.generation == node.generation);
        let attributes = |node: &Node| {
            (node.label.clone(), node.tags.clone(), node.rpc_addr, node.addr, node.capacity, node.degraded)
        };
        match previous {
            None => events.push(ClusterEvent::NodeJoined(node.clone())),
            Some(known) if attributes(&known.node) != attributes(node) => {
                events.push(ClusterEvent::TagsChanged(node.clone()));
            }
            Some(_) => {}
        }
        match (previous.is_some_and(|known| known.suspected), entry.suspected) {
            (false, true) => events.push(ClusterEvent::NodeSuspected { node: node.clone(), phi: 0.0 }),
            (true, false) => events.push(ClusterEvent::NodeRecovered(node.clone())),
            _ => {}
        }
        self.unconfirmed.remove(&entry.node.id);
        self.nodes.insert(entry.node.id, entry);
    }
}

/// Limits the memory that a faulty or malicious node can occupy in its followers.
fn check_size(known: usize, added: &[WireNode]) -> Result<(), FeedError> {
    let fits = known + added.len() <= NODES_MAX && added.iter().all(WireNode::has_valid_size);
    if fits { Ok(()) } else { Err(FeedError::TooLarge) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{base::Incarnation, registry::testing::node};
    use ClusterEvent::{NodeFailed, NodeJoined, NodeLeft, NodeRecovered, NodeSuspected, TagsChanged};

    impl DeltaApplier {
        fn apply(&mut self, update: FeedUpdate) -> Result<Vec<ClusterEvent>, FeedError> {
            self.handle_update(Instant::now(), update)
        }
    }

    fn wire_node(number: u8, suspected: bool) -> WireNode {
        WireNode::from(&ObservedNode { node: node(number, 1), suspected })
    }

    fn snapshot_update(version: u64, numbers: &[u8]) -> FeedUpdate {
        let nodes = numbers.iter().map(|number| wire_node(*number, false)).collect();
        FeedUpdate::Snapshot { version, nodes, is_last: true }
    }

    fn applier_with(numbers: &[u8]) -> DeltaApplier {
        let mut applier = DeltaApplier::default();
        applier.apply(snapshot_update(5, numbers)).expect("a snapshot can have any version");
        applier
    }

    fn changes_update(version: u64, nodes: Vec<WireNode>, removed: Vec<RemovedNode>) -> FeedUpdate {
        FeedUpdate::Changed { version, nodes, removed }
    }

    #[test]
    fn the_snapshot_of_another_node_causes_events_only_for_differences() {
        let mut applier = applier_with(&[1, 2]);
        applier.handle_reconnected();
        assert!(!applier.has_snapshot());
        assert_eq!(applier.apply(snapshot_update(900, &[2])), Ok(vec![NodeFailed(node(1, 1))]));
        applier.handle_reconnected();
        assert_eq!(applier.apply(snapshot_update(7, &[2])), Ok(vec![]));
    }

    #[test]
    fn nodes_that_a_new_member_lacks_stay_until_the_timeout_unless_it_confirms_them() {
        let mut applier = applier_with(&[1, 2]);
        let now = Instant::now();

        applier.handle_reconnected();
        assert_eq!(applier.handle_update(now, snapshot_update(1, &[3])), Ok(vec![NodeJoined(node(3, 1))]));

        // A further stream of the same member neither ends nor extends the wait.
        applier.handle_reconnected();
        assert_eq!(applier.next_timeout(), None, "nothing is removed while no member is reachable");
        assert_eq!(applier.handle_update(now + Duration::from_secs(9), snapshot_update(1, &[3])), Ok(vec![]));
        assert_eq!(applier.next_timeout(), Some(now + Duration::from_secs(20)));

        assert_eq!(applier.apply(changes_update(2, vec![wire_node(2, false)], vec![])), Ok(vec![]));
        assert_eq!(applier.handle_timeout(), [NodeFailed(node(1, 1))]);
        assert_eq!(applier.next_timeout(), None);
    }

    #[test]
    fn a_node_whose_address_another_node_has_taken_is_removed_at_once() {
        let mut applier = applier_with(&[1, 2]);
        let successor = Node { id: node(9, 1).id, ..node(1, 1) };

        applier.handle_reconnected();
        let events = applier.apply(snapshot_of(1, successor.clone()));
        assert_eq!(events, Ok(vec![NodeFailed(node(1, 1)), NodeJoined(successor)]));
    }

    #[test]
    fn rejects_the_snapshot_of_a_stranger_at_the_address_of_a_known_worker() {
        let mut applier = applier_with(&[1, 2]);

        for (numbers, expected) in [([8, 9], Err(FeedError::OtherNode)), ([1, 2], Ok(vec![]))] {
            applier.handle_reconnected();
            applier.expect_node(node(2, 1).id);
            assert_eq!(applier.apply(snapshot_update(1, &numbers)), expected);
        }
    }

    #[test]
    fn rejects_an_endless_snapshot_and_oversized_nodes() {
        let mut applier = applier_with(&[1]);
        let chunk =
            FeedUpdate::Snapshot { version: 6, nodes: vec![wire_node(1, false); 10_000], is_last: false };
        assert_eq!((0..7).find_map(|_| applier.apply(chunk.clone()).err()), Some(FeedError::TooLarge));
        let node = Node { label: "x".repeat(10_000).into(), ..node(2, 1) };
        let update =
            changes_update(6, vec![WireNode::from(&ObservedNode { node, suspected: false })], vec![]);
        assert_eq!(applier.apply(update), Err(FeedError::TooLarge));
    }

    #[test]
    fn a_missing_or_repeated_version_is_an_error() {
        for found in [5, 7] {
            let gap = FeedError::VersionGap { expected: Some(6), found };
            assert_eq!(applier_with(&[1]).apply(changes_update(found, vec![], vec![])), Err(gap));
        }
        let early = DeltaApplier::default().apply(changes_update(1, vec![], vec![]));
        assert_eq!(early, Err(FeedError::VersionGap { expected: None, found: 1 }));
    }

    #[test]
    fn a_snapshot_is_applied_after_its_last_chunk() {
        let mut applier = applier_with(&[1]);
        applier.handle_reconnected();
        let chunk = FeedUpdate::Snapshot { version: 1, nodes: vec![wire_node(2, false)], is_last: false };
        assert_eq!((applier.apply(chunk.clone()), applier.has_snapshot()), (Ok(vec![]), false));
        assert_eq!(applier.apply(snapshot_update(1, &[1])), Ok(vec![NodeJoined(node(2, 1))]));
        let mut interrupted = DeltaApplier::default();
        interrupted.apply(chunk).expect("the first chunk is valid");
        assert_eq!(
            interrupted.apply(snapshot_update(2, &[1])),
            Err(FeedError::VersionGap { expected: Some(1), found: 2 })
        );
    }

    #[test]
    fn each_change_causes_one_event() {
        let mut applier = applier_with(&[1, 2]);
        let suspected = NodeSuspected { node: node(1, 1), phi: 0.0 };
        let removed = |number, left| RemovedNode { id: *node(number, 1).id.as_uuid(), left };
        let degraded_node = Node { degraded: true, ..node(1, 1) };
        let degraded_entry = WireNode::from(&ObservedNode { node: degraded_node.clone(), suspected: false });
        let steps = [
            (vec![degraded_entry], vec![], vec![TagsChanged(degraded_node)]),
            (vec![wire_node(1, false)], vec![], vec![TagsChanged(node(1, 1))]),
            (vec![wire_node(1, true)], vec![], vec![suspected]),
            (vec![wire_node(1, true)], vec![], vec![]),
            (vec![wire_node(1, false)], vec![], vec![NodeRecovered(node(1, 1))]),
            (vec![], vec![removed(1, true)], vec![NodeLeft(node(1, 1))]),
            (vec![], vec![removed(1, false)], vec![]),
            (vec![], vec![removed(2, false)], vec![NodeFailed(node(2, 1))]),
        ];
        for (version, (nodes, removed, expected)) in (6..).zip(steps) {
            assert_eq!(applier.apply(changes_update(version, nodes, removed)), Ok(expected), "{version}");
        }
    }

    fn snapshot_of(version: u64, node: Node) -> FeedUpdate {
        let nodes = vec![WireNode::from(&ObservedNode { node, suspected: false })];
        FeedUpdate::Snapshot { version, nodes, is_last: true }
    }

    #[test]
    fn the_snapshot_of_another_node_replaces_records_that_look_newer() {
        let wrong = Node { rpc_addr: node(9, 1).rpc_addr, ..node(1, 7) };
        let higher_incarnation = Node { incarnation: Incarnation(3), ..node(9, 1) };
        let wrong_in_same_generation = Node { id: node(1, 1).id, ..higher_incarnation };
        for (wrong, expected) in [
            (wrong.clone(), vec![NodeLeft(wrong), NodeJoined(node(1, 1))]),
            (wrong_in_same_generation, vec![TagsChanged(node(1, 1))]),
        ] {
            let mut applier = DeltaApplier::default();
            applier.apply(snapshot_of(1, wrong)).expect("the snapshot is complete");
            applier.handle_reconnected();
            assert_eq!(applier.apply(snapshot_of(1, node(1, 1))), Ok(expected));
        }
    }
}

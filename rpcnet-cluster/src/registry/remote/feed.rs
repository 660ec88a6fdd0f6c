//! The publishing end of the registry feed: the nodes known to a member, with a version, for all subscribers.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use parking_lot::Mutex;
use rpcnet::{Codec, workspace::task};
use tokio::sync::{broadcast, oneshot};

use super::{
    super::source::{EventSource, SourceEvent, next_batch, ready_events},
    protocol::{FeedUpdate, NODES_PER_MESSAGE_MAX, ObservedNode, RemovedNode, WireNode},
};
use crate::base::{ClusterEvent, Node, NodeId};

/// The maximum number of changes that wait for a subscriber. A slower subscriber gets a new snapshot. All subscribers share
/// the buffer.
const CHANGES_BUFFERED_MAX: usize = 1_024;

/// Publishes the nodes known to a member.
#[derive(Debug)]
pub(super) struct FeedPublisher {
    state: Mutex<FeedState>,
    /// Dropping it ends the background task.
    _alive: oneshot::Sender<()>,
}

#[derive(Debug)]
struct FeedState {
    nodes: BTreeMap<NodeId, ObservedNode>,
    version: u64,
    is_loading: bool,
    /// The encoded snapshot of the current version, if a subscriber has requested it.
    encoded_snapshot: Option<Arc<[Bytes]>>,
    /// The sender of changes to remote registries, or `None` after the node has left its cluster.
    changes: Option<broadcast::Sender<Bytes>>,
}

/// The state of a node before a batch of events.
#[derive(Debug)]
struct NodeChange {
    before: Option<ObservedNode>,
    /// Whether the node left, as opposed to failed.
    left: bool,
}

/// An encoded snapshot, in chunks, and a receiver for all later changes.
pub(super) type FeedSubscription = (Arc<[Bytes]>, broadcast::Receiver<Bytes>);

impl FeedPublisher {
    /// Starts a publisher and its background task.
    pub(super) fn start(mut source: impl EventSource) -> Arc<Self> {
        let (alive, dropped) = oneshot::channel();
        let changes = Some(broadcast::Sender::new(CHANGES_BUFFERED_MAX));
        let mut state = FeedState {
            nodes: BTreeMap::new(),
            version: 0,
            is_loading: false,
            encoded_snapshot: None,
            changes,
        };
        // The first subscriber can arrive before the task has run.
        state.apply_events(ready_events(&mut source));

        let feed = Arc::new(Self { state: Mutex::new(state), _alive: alive });
        task::spawn(run(Arc::downgrade(&feed), source, dropped));
        feed
    }

    /// Returns whether the member still waits for its first list of nodes.
    pub(super) fn is_loading(&self) -> bool {
        self.state.lock().is_loading
    }

    /// Returns the current snapshot and all later changes, or `None` if the node has left its cluster.
    pub(super) fn subscribe(&self) -> Option<FeedSubscription> {
        let mut state = self.state.lock();
        let changes = state.changes.as_ref()?.subscribe();
        Some((state.encoded_snapshot(), changes))
    }
}

async fn run(feed: Weak<FeedPublisher>, mut source: impl EventSource, mut dropped: oneshot::Receiver<()>) {
    let mut batch = Vec::new();
    loop {
        let more = tokio::select! {
            biased;
            more = next_batch(&mut source, &mut batch) => more,
            _ = &mut dropped => return,
        };
        let Some(feed) = feed.upgrade() else { return };
        let mut state = feed.state.lock();
        if !more {
            state.changes = None;
            return;
        }
        state.apply_events(std::mem::take(&mut batch));
    }
}

impl FeedState {
    /// Applies a batch of events and publishes the nodes that it changed.
    fn apply_events(&mut self, events: Vec<SourceEvent>) {
        let mut changed_nodes = BTreeMap::new();
        for event in events {
            match event {
                SourceEvent::Cluster(event) => self.apply(event, &mut changed_nodes),
                SourceEvent::Loading | SourceEvent::Stale(_) => self.is_loading = true,
                SourceEvent::Complete => self.is_loading = false,
                SourceEvent::Problem(_) | SourceEvent::Relay(_) | SourceEvent::Refreshed(_) => {}
            }
        }

        let (mut nodes, mut removed) = (Vec::new(), Vec::new());
        for (id, NodeChange { before, left }) in changed_nodes {
            match (before, self.nodes.get(&id)) {
                (before, Some(entry)) if before.as_ref() != Some(entry) => nodes.push(WireNode::from(entry)),
                (Some(_), None) => removed.push(RemovedNode { id: *id.as_uuid(), left }),
                _ => {}
            }
        }
        self.publish_changes(nodes, removed);
    }

    fn apply(&mut self, event: ClusterEvent, changed_nodes: &mut BTreeMap<NodeId, NodeChange>) {
        match event {
            ClusterEvent::NodeJoined(node) | ClusterEvent::NodeRecovered(node) => {
                self.upsert_node(node, Some(false), changed_nodes);
            }
            ClusterEvent::NodeSuspected { node, .. } => self.upsert_node(node, Some(true), changed_nodes),
            ClusterEvent::TagsChanged(node) => self.upsert_node(node, None, changed_nodes),
            ClusterEvent::NodeLeft(node) => self.remove_node(&node, true, changed_nodes),
            ClusterEvent::NodeFailed(node) => self.remove_node(&node, false, changed_nodes),
            // The complete view follows in the same batch.
            ClusterEvent::Lagged { .. } => {
                for (id, entry) in std::mem::take(&mut self.nodes) {
                    changed_nodes.entry(id).or_insert(NodeChange { before: Some(entry), left: false });
                }
            }
            // Partitions are not published. Their effects on single nodes are.
            _ => {}
        }
    }

    fn upsert_node(
        &mut self,
        node: Node,
        suspected: Option<bool>,
        changed_nodes: &mut BTreeMap<NodeId, NodeChange>,
    ) {
        let known = self.nodes.get(&node.id);
        if known.is_some_and(|known| known.node.generation > node.generation) {
            return;
        }
        changed_nodes.entry(node.id).or_insert_with(|| NodeChange { before: known.cloned(), left: false });
        let suspected = suspected.unwrap_or_else(|| known.is_some_and(|known| known.suspected));
        self.nodes.insert(node.id, ObservedNode { node, suspected });
    }

    /// Removes a node, unless a newer process has joined under its id.
    fn remove_node(&mut self, node: &Node, left: bool, changed_nodes: &mut BTreeMap<NodeId, NodeChange>) {
        if self.nodes.get(&node.id).is_none_or(|entry| entry.node.generation > node.generation) {
            return;
        }
        let before = self.nodes.remove(&node.id);
        changed_nodes.entry(node.id).or_insert(NodeChange { before, left }).left = left;
    }

    /// Publishes changes in messages of limited size. Each is encoded once for all subscribers.
    fn publish_changes(&mut self, nodes: Vec<WireNode>, removed: Vec<RemovedNode>) {
        let node_chunks = nodes.chunks(NODES_PER_MESSAGE_MAX).map(|nodes| (nodes.to_vec(), Vec::new()));
        let removed = removed.chunks(NODES_PER_MESSAGE_MAX).map(|removed| (Vec::new(), removed.to_vec()));
        for (nodes, removed) in removed.chain(node_chunks) {
            self.version += 1;
            self.encoded_snapshot = None;
            let update = encode_update(&FeedUpdate::Changed { version: self.version, nodes, removed });
            if let Some(changes) = &self.changes {
                // An error means that there are no subscribers.
                let _ = changes.send(update);
            }
        }
    }

    /// Returns the encoded snapshot of the current version. Encodes it only for the first subscriber.
    fn encoded_snapshot(&mut self) -> Arc<[Bytes]> {
        let Self { nodes, version, encoded_snapshot, .. } = self;
        Arc::clone(encoded_snapshot.get_or_insert_with(|| encode_snapshot(nodes, *version)))
    }
}

fn encode_snapshot(nodes: &BTreeMap<NodeId, ObservedNode>, version: u64) -> Arc<[Bytes]> {
    let mut nodes = nodes.values().map(WireNode::from).peekable();
    let mut chunks = Vec::new();
    loop {
        let chunk = nodes.by_ref().take(NODES_PER_MESSAGE_MAX).collect();
        let is_last = nodes.peek().is_none();
        chunks.push(encode_update(&FeedUpdate::Snapshot { version, nodes: chunk, is_last }));
        if is_last {
            return chunks.into();
        }
    }
}

pub(super) fn encode_update(update: &FeedUpdate) -> Bytes {
    Codec::Bincode.encode(update).expect("strings, numbers and addresses can always be encoded")
}

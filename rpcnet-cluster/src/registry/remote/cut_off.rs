//! Marks the list of an isolated node in its feed, and decides when a client prefers another list.
//!
//! An isolated node marks no member as failed, and learns of no new ones. Its list can be outdated, but it can also be the only one.

use std::{collections::BTreeSet, sync::Arc};

use rpcnet::workspace::watch;

use super::{
    super::source::{EventSource, NodeEvents, SourceEvent},
    delta_applier::DeltaApplier,
    protocol::CUT_OFF_TAG,
};
use crate::{
    agent::ClusterMembership,
    base::{ClusterEvent, Node, NodeId},
};

/// The events of this process's own node, which has [`CUT_OFF_TAG`] while it is isolated.
#[derive(Debug)]
pub(super) struct MarkedEvents {
    events: NodeEvents,
    own_id: NodeId,
    /// The last state of the own node, without the tag.
    own_node: Option<Node>,
    is_cut_off: watch::Receiver<bool>,
}

impl MarkedEvents {
    pub(super) fn new(cluster: &ClusterMembership) -> Self {
        Self {
            events: NodeEvents::new(cluster),
            own_id: cluster.local_node_id(),
            own_node: None,
            is_cut_off: cluster.watch_cut_off(),
        }
    }

    fn mark_own_node(&mut self, event: &mut ClusterEvent) {
        match event {
            ClusterEvent::NodeJoined(node) | ClusterEvent::TagsChanged(node) if node.id == self.own_id => {
                self.own_node = Some(node.clone());
                if *self.is_cut_off.borrow() {
                    Arc::make_mut(&mut node.tags).insert(CUT_OFF_TAG.to_owned(), "yes".to_owned());
                }
            }
            ClusterEvent::NodeLeft(node) | ClusterEvent::NodeFailed(node) if node.id == self.own_id => {
                self.own_node = None;
            }
            _ => {}
        }
    }
}

impl EventSource for MarkedEvents {
    async fn recv(&mut self) -> Option<SourceEvent> {
        let mut event = tokio::select! {
            biased;
            event = self.events.recv() => event?,
            Ok(()) = self.is_cut_off.changed(), if self.own_node.is_some() => {
                let own_node = self.own_node.clone().expect("the branch has checked it");
                SourceEvent::Cluster(ClusterEvent::TagsChanged(own_node))
            }
        };

        if let SourceEvent::Cluster(event) = &mut event {
            self.mark_own_node(event);
        }
        Some(event)
    }
}

/// The list that a client follows, for a comparison with those of other nodes.
#[derive(Debug)]
pub(super) struct FollowedList {
    pub(super) workers: BTreeSet<NodeId>,
    pub(super) is_cut_off: bool,
}

impl FollowedList {
    pub(super) fn of(list: &DeltaApplier) -> Self {
        Self { workers: list.workers().map(|worker| worker.id).collect(), is_cut_off: list.is_cut_off() }
    }

    /// Returns whether the client should move to `other`.
    ///
    /// The list of an isolated node counts half, so only a side with most of its workers replaces it. If gossip is blocked between all
    /// hosts, that list still works, while the others have only the workers of one host.
    pub(super) fn is_worse_than(&self, other: &DeltaApplier) -> bool {
        let running = Vec::from_iter(other.running_nodes().filter(|node| node.rpc_addr.is_some()));

        // Only the workers that this list lacks count. A node that is cut off may not have noticed it yet.
        let further = running.iter().filter(|worker| !self.workers.contains(&worker.id)).count();
        let is_larger = further > self.workers.len();

        match (self.is_cut_off, other.is_cut_off()) {
            (true, false) => running.len() * 2 > self.workers.len(),
            (false, true) => is_larger && running.len() > self.workers.len() * 2,
            _ => is_larger,
        }
    }
}

//! Shares the current view, the events and the quorum with the node's handles, so that they can be read without the driver.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, atomic::AtomicBool};
use std::time::Instant;

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::{presence::Presence, quorum_problems::QuorumProblems};
use crate::{
    base::{ClusterEvent, Node, NodeId, PublishedView, Subscription, View},
    partition::Quorum,
};

/// The alive and suspect nodes.
pub(super) type VisibleNodes = BTreeMap<NodeId, Node>;

impl View for VisibleNodes {
    fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.values()
    }
}

/// The state that the driver writes and the handles read.
#[derive(Debug)]
pub(super) struct ViewPublisher {
    view: Arc<PublishedView<VisibleNodes>>,
    quorum: watch::Sender<Quorum>,
    /// When the quorum expires. Separate from `quorum`, so that a renewal does not wake the receivers.
    quorum_expires_at: Mutex<Option<Instant>>,
    pub(super) quorum_problems: Mutex<QuorumProblems>,
    /// Whether a server of the node rejects writes without the quorum.
    pub(super) has_quorum_gate: AtomicBool,
    pub(super) presence: Arc<RwLock<Presence>>,
    /// Whether the node is isolated from several members. Its view then does not change.
    pub(super) is_cut_off: rpcnet::workspace::watch::Sender<bool>,
    /// The minority and the majority of the current network partition.
    partition: Mutex<Option<[Vec<NodeId>; 2]>>,
}

impl ViewPublisher {
    pub(super) fn new() -> Self {
        Self {
            view: PublishedView::new(VisibleNodes::new()),
            quorum: watch::Sender::new(Quorum::default()),
            quorum_expires_at: Mutex::default(),
            quorum_problems: Mutex::default(),
            has_quorum_gate: AtomicBool::new(false),
            presence: Arc::default(),
            is_cut_off: rpcnet::workspace::watch::Sender::new(false),
            partition: Mutex::default(),
        }
    }

    pub(super) fn publish(&self, event: ClusterEvent) {
        match &event {
            ClusterEvent::PartitionDetected { minority, majority }
            | ClusterEvent::PartitionChanged { minority, majority } => {
                *self.partition.lock() = Some([minority.clone(), majority.clone()]);
            }
            ClusterEvent::PartitionHealed { .. } => *self.partition.lock() = None,
            _ => {}
        }

        self.view.publish(|nodes| {
            apply_event(nodes, &event);
            [event]
        });
    }

    /// Returns the nodes on the other side of a network partition than `own_id`. Empty without a partition.
    pub(super) fn cut_off_from(&self, own_id: NodeId) -> BTreeSet<NodeId> {
        let partition = self.partition.lock();
        partition.iter().flatten().filter(|side| !side.contains(&own_id)).flatten().copied().collect()
    }

    /// Ends all subscriptions and gives up the quorum.
    pub(super) fn close(&self) {
        self.view.close();
        // The server can go on without its node.
        self.presence.write().renew(super::clock::now(), None);
        // A node that has left the cluster must not accept writes, and reaches no other node.
        self.quorum.send_modify(|quorum| *quorum = Quorum { epoch: quorum.epoch + 1, ..Quorum::default() });
        *self.quorum_problems.lock() = QuorumProblems::default();
    }

    pub(super) fn view(&self) -> Vec<Node> {
        self.view.read(|nodes| nodes.values().cloned().collect())
    }

    pub(super) fn node_count(&self) -> usize {
        self.view.read(BTreeMap::len)
    }

    pub(super) fn has_peers(&self) -> bool {
        self.node_count() > 1
    }

    pub(super) fn node(&self, id: NodeId) -> Option<Node> {
        self.view.read(|nodes| nodes.get(&id).cloned())
    }

    pub(super) fn subscribe(&self) -> Subscription<VisibleNodes> {
        self.view.subscribe()
    }

    pub(super) fn set_quorum(&self, quorum: Quorum, expires_at: Option<Instant>) {
        self.quorum.send_if_modified(|current| std::mem::replace(current, quorum) != quorum);
        // Written last and read first. Otherwise another thread could combine the quorum from before a pause with the new time.
        *self.quorum_expires_at.lock() = expires_at;
    }

    /// Records that the node runs. Without a further call, it counts as paused from `stalled_at` on.
    pub(super) fn renew_presence(&self, now: Instant, stalled_at: Option<Instant>, is_isolated: bool) {
        // A single silent peer can as well have crashed. Each keyed call of the survivor would then wait for it.
        let is_cut_off = is_isolated && self.view.read(|nodes| nodes.len() > 2);
        self.presence.write().renew(now, if is_cut_off { Some(now) } else { stalled_at });
        self.is_cut_off.send_if_modified(|current| std::mem::replace(current, is_cut_off) != is_cut_off);
    }

    /// Returns the quorum, and whether it is still valid at the time `now`. It expires if the driver did not run, for example
    /// because the process was paused.
    pub(super) fn quorum_at(&self, now: Instant) -> (Quorum, bool) {
        let is_valid = self.quorum_expires_at.lock().is_some_and(|at| now <= at);
        (*self.quorum.borrow(), is_valid)
    }

    pub(super) fn quorum(&self) -> watch::Receiver<Quorum> {
        self.quorum.subscribe()
    }
}

fn apply_event(nodes: &mut VisibleNodes, event: &ClusterEvent) {
    match event {
        ClusterEvent::NodeJoined(node)
        | ClusterEvent::NodeRecovered(node)
        | ClusterEvent::TagsChanged(node)
        | ClusterEvent::NodeSuspected { node, .. } => {
            nodes.insert(node.id, node.clone());
        }
        ClusterEvent::NodeLeft(node) | ClusterEvent::NodeFailed(node) => {
            nodes.remove(&node.id);
        }
        // Events about partitions and mass failures do not change the view.
        _ => {}
    }
}

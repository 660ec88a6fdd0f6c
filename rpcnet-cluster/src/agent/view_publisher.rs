//! Shares the current view, the events and the quorum with the node's handles, so that they can be read without the driver.

use std::collections::BTreeMap;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::{broadcast, watch};

use crate::{
    base::{ClusterEvent, Node, NodeId},
    partition::Quorum,
};

/// The number of events that are buffered for a slow subscriber: enough for a thousand nodes that join at once.
const BUFFERED_EVENTS_MAX: usize = 1_024;

/// The current view and the channel for its changes.
///
/// One lock protects both, so that a new subscription gets each change either in its initial view or as an event.
#[derive(Debug)]
pub(super) struct ViewPublisher {
    state: Mutex<PublishedState>,
    quorum: watch::Sender<Quorum>,
    /// When the quorum expires. Separate from `quorum`, so that a renewal does not wake the receivers.
    quorum_expires_at: Mutex<Option<Instant>>,
}

#[derive(Debug)]
struct PublishedState {
    view: BTreeMap<NodeId, Node>,
    /// The sender of cluster events, or `None` after the driver has ended.
    events: Option<broadcast::Sender<ClusterEvent>>,
}

impl ViewPublisher {
    pub(super) fn new() -> Self {
        let events = Some(broadcast::Sender::new(BUFFERED_EVENTS_MAX));
        let state = Mutex::new(PublishedState { view: BTreeMap::new(), events });
        Self { state, quorum: watch::Sender::new(Quorum::default()), quorum_expires_at: Mutex::default() }
    }

    pub(super) fn publish(&self, event: ClusterEvent) {
        let mut state = self.state.lock();
        match &event {
            ClusterEvent::NodeJoined(node)
            | ClusterEvent::NodeRecovered(node)
            | ClusterEvent::TagsChanged(node)
            | ClusterEvent::NodeSuspected { node, .. } => {
                state.view.insert(node.id, node.clone());
            }
            ClusterEvent::NodeLeft(node) | ClusterEvent::NodeFailed(node) => {
                state.view.remove(&node.id);
            }
            // Events about partitions and mass failures do not change the view.
            _ => {}
        }
        if let Some(events) = &state.events {
            // Fails if there are no subscribers.
            let _ = events.send(event);
        }
    }

    /// Ends all subscriptions and gives up the quorum.
    pub(super) fn close(&self) {
        self.state.lock().events = None;
        // A node that has left the cluster must not accept writes, and reaches no other node.
        self.quorum.send_modify(|quorum| *quorum = Quorum { epoch: quorum.epoch + 1, ..Quorum::default() });
    }

    pub(super) fn view(&self) -> Vec<Node> {
        self.state.lock().view.values().cloned().collect()
    }

    pub(super) fn node(&self, id: NodeId) -> Option<Node> {
        self.state.lock().view.get(&id).cloned()
    }

    /// Returns the current view, and a receiver for all later events. The receiver is `None` after the driver has ended.
    pub(super) fn subscribe(&self) -> (Vec<Node>, Option<broadcast::Receiver<ClusterEvent>>) {
        let state = self.state.lock();
        let receiver = state.events.as_ref().map(broadcast::Sender::subscribe);
        (state.view.values().cloned().collect(), receiver)
    }

    pub(super) fn set_quorum(&self, quorum: Quorum, expires_at: Option<Instant>) {
        self.quorum.send_if_modified(|current| std::mem::replace(current, quorum) != quorum);
        // Written last and read first. Otherwise another thread could combine the quorum from before a pause with the new time.
        *self.quorum_expires_at.lock() = expires_at;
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

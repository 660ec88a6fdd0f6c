//! A subscription to changes of the cluster.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::broadcast::{self, error::RecvError};

use super::view_publisher::ViewPublisher;
use crate::base::{ClusterEvent, Node};

/// A subscription to changes of the cluster, from [`ClusterMembership::subscribe`](super::ClusterMembership::subscribe).
///
/// It starts with a [`NodeJoined`](ClusterEvent::NodeJoined) event for each visible node, including this one. A program that
/// applies all events therefore always has the current view.
///
/// A receiver that is more than 1 024 events behind gets [`Lagged`](ClusterEvent::Lagged), followed by the whole view as
/// `NodeJoined` events. The subscription ends when the node leaves or its last handle is dropped. It does not keep the node
/// running.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::{ClusterEvent, ClusterMembership};
///
/// let node = ClusterMembership::builder().label("a").join().await?;
/// let mut events = node.subscribe();
/// let Some(ClusterEvent::NodeJoined(first)) = events.recv().await else { panic!() };
/// assert_eq!(&*first.label, "a", "the current view comes first");
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct MembershipEvents {
    publisher: Arc<ViewPublisher>,
    /// The initial view. These events are returned before those of `receiver`.
    backlog: VecDeque<ClusterEvent>,
    receiver: Option<broadcast::Receiver<ClusterEvent>>,
}

impl MembershipEvents {
    pub(super) fn new(publisher: Arc<ViewPublisher>) -> Self {
        let mut events = Self { publisher, backlog: VecDeque::new(), receiver: None };
        events.resubscribe();
        events
    }

    /// Waits for the next event. Returns `None` after the subscription has ended.
    ///
    /// This method is cancel safe: dropping the future loses no event.
    pub async fn recv(&mut self) -> Option<ClusterEvent> {
        if let Some(event) = self.backlog.pop_front() {
            return Some(event);
        }
        let receiver = self.receiver.as_mut()?;
        match receiver.recv().await {
            Ok(event) => Some(event),
            Err(RecvError::Closed) => {
                self.receiver = None;
                None
            }
            Err(RecvError::Lagged(dropped)) => {
                // The events that are still in the channel are older than the view that replaces them.
                let dropped = dropped + receiver.len() as u64;
                self.resubscribe();
                Some(ClusterEvent::Lagged { dropped })
            }
        }
    }

    fn resubscribe(&mut self) {
        let (view, receiver): (Vec<Node>, _) = self.publisher.subscribe();
        self.backlog = view.into_iter().map(ClusterEvent::NodeJoined).collect();
        self.receiver = receiver;
    }
}

//! A subscription to changes of the cluster.

use super::view_publisher::VisibleNodes;
use crate::base::{ClusterEvent, Subscription};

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
    pub(super) subscription: Subscription<VisibleNodes>,
}

impl MembershipEvents {
    /// Waits for the next event. Returns `None` after the subscription has ended.
    ///
    /// This method is cancel safe: dropping the future loses no event.
    pub async fn recv(&mut self) -> Option<ClusterEvent> {
        self.subscription.recv().await
    }
}

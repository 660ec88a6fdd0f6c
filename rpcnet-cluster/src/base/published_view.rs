//! A view of the cluster that one task writes, and subscriptions to its changes.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::broadcast::{self, error::RecvError};

use super::{ClusterEvent, Node};

/// The number of events that are buffered for a slow subscriber: enough for a thousand nodes that join at once.
const BUFFERED_EVENTS_MAX: usize = 1_024;

/// The content of a [`PublishedView`].
pub(crate) trait View {
    /// Returns the nodes with which a subscription starts.
    fn nodes(&self) -> impl Iterator<Item = &Node>;
}

/// The current view and the channel for its changes.
///
/// One lock protects both, so that a new subscription gets each change either in its initial view or as an event.
#[derive(Debug)]
pub(crate) struct PublishedView<V>(Mutex<State<V>>);

#[derive(Debug)]
struct State<V> {
    view: V,
    /// `None` after [`PublishedView::close`].
    events: Option<broadcast::Sender<ClusterEvent>>,
}

impl<V: View> PublishedView<V> {
    pub(crate) fn new(view: V) -> Arc<Self> {
        let events = Some(broadcast::Sender::new(BUFFERED_EVENTS_MAX));
        Arc::new(Self(Mutex::new(State { view, events })))
    }

    /// Changes the view, and then sends the events that `change` returns.
    pub(crate) fn publish<E: IntoIterator<Item = ClusterEvent>>(&self, change: impl FnOnce(&mut V) -> E) {
        let mut state = self.0.lock();
        let events = change(&mut state.view);

        let Some(sender) = &state.events else { return };
        for event in events {
            // Fails if there are no subscribers.
            let _ = sender.send(event);
        }
    }

    /// Ends the subscriptions after their waiting events. Later subscriptions get only the last view.
    pub(crate) fn close(&self) {
        self.0.lock().events = None;
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&V) -> T) -> T {
        read(&self.0.lock().view)
    }

    pub(crate) fn subscribe(self: &Arc<Self>) -> Subscription<V> {
        let mut subscription =
            Subscription { published: Arc::clone(self), backlog: VecDeque::new(), receiver: None };
        subscription.restart();
        subscription
    }
}

/// A `NodeJoined` event for each node of a view, followed by all later events.
///
/// A subscriber that falls behind gets [`ClusterEvent::Lagged`], and starts again with the current view.
#[derive(Debug)]
pub(crate) struct Subscription<V> {
    published: Arc<PublishedView<V>>,
    /// The nodes of the view. They are returned before the events of `receiver`.
    backlog: VecDeque<Node>,
    /// `None` if the view was closed at the last start.
    receiver: Option<broadcast::Receiver<ClusterEvent>>,
}

impl<V: View> Subscription<V> {
    /// Returns the next event, or `None` after the last event of a closed view. Cancel-safe.
    pub(crate) async fn recv(&mut self) -> Option<ClusterEvent> {
        if let Some(node) = self.backlog.pop_front() {
            return Some(ClusterEvent::NodeJoined(node));
        }

        match self.receiver.as_mut()?.recv().await {
            Ok(event) => Some(event),
            Err(RecvError::Closed) => None,
            Err(RecvError::Lagged(overwritten)) => {
                let discarded = self.restart();
                Some(ClusterEvent::Lagged { dropped: overwritten + discarded })
            }
        }
    }

    /// Replaces the waiting events with the current view, which is newer. Returns their number.
    fn restart(&mut self) -> u64 {
        let state = self.published.0.lock();
        let waiting = self.receiver.as_ref().map_or(0, broadcast::Receiver::len);

        self.backlog = state.view.nodes().cloned().collect();
        self.receiver = state.events.as_ref().map(broadcast::Sender::subscribe);
        waiting as u64
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::registry::testing::node;

    impl View for Vec<Node> {
        fn nodes(&self) -> impl Iterator<Item = &Node> {
            self.iter()
        }
    }

    /// Replaces the only node of the view with its process of this generation.
    fn restart_node(published: &PublishedView<Vec<Node>>, generation: u64) {
        published.publish(|view| {
            *view = vec![node(1, generation)];
            [joined(generation)]
        });
    }

    fn joined(generation: u64) -> ClusterEvent {
        ClusterEvent::NodeJoined(node(1, generation))
    }

    #[tokio::test]
    async fn a_subscription_gets_each_change_either_in_the_view_or_as_an_event() {
        let published = PublishedView::new(Vec::new());
        restart_node(&published, 1);
        restart_node(&published, 2);
        let mut subscription = published.subscribe();
        restart_node(&published, 3);

        assert_eq!(subscription.recv().await, Some(joined(2)));
        assert_eq!(subscription.recv().await, Some(joined(3)));
        assert_eq!(subscription.recv().now_or_never(), None);
    }

    #[tokio::test]
    async fn a_slow_subscriber_gets_the_number_of_lost_events_and_the_current_view() {
        let published = PublishedView::new(Vec::new());
        let mut subscription = published.subscribe();
        (1..=2_000).for_each(|generation| restart_node(&published, generation));

        assert_eq!(subscription.recv().await, Some(ClusterEvent::Lagged { dropped: 2_000 }));
        restart_node(&published, 2_001);
        assert_eq!(subscription.recv().await, Some(joined(2_000)));
        assert_eq!(subscription.recv().await, Some(joined(2_001)));
    }

    #[tokio::test]
    async fn earlier_and_later_subscriptions_of_a_closed_view_end_with_its_last_state() {
        let published = PublishedView::new(Vec::new());
        let earlier = published.subscribe();
        restart_node(&published, 1);
        published.close();

        for mut subscription in [earlier, published.subscribe()] {
            assert_eq!(subscription.recv().await, Some(joined(1)));
            assert_eq!(subscription.recv().await, None);
        }
    }

    #[tokio::test]
    async fn a_slow_subscriber_of_a_closed_view_still_gets_its_last_state() {
        let published = PublishedView::new(Vec::new());
        let mut subscription = published.subscribe();
        (1..=2_000).for_each(|generation| restart_node(&published, generation));
        published.close();

        assert_eq!(subscription.recv().await, Some(ClusterEvent::Lagged { dropped: 2_000 }));
        assert_eq!(subscription.recv().await, Some(joined(2_000)));
        assert_eq!(subscription.recv().await, None);
    }
}

//! Publishes the snapshots and events of the registry to its readers.

use std::sync::Arc;

use rpcnet::workspace::{SharedTask, watch};

use super::state::Snapshot;
use crate::base::{ClusterEvent, Node, PublishedView, Subscription, View};

/// A subscription to the events of a cluster, from [`WorkerRegistry::subscribe`](super::WorkerRegistry::subscribe).
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::{ClusterEvent, ClusterMembership, LoadBalancing, WorkerRegistry};
///
/// let cluster = ClusterMembership::builder().join().await?;
/// let registry = WorkerRegistry::new(&cluster, LoadBalancing::PeakEwma);
/// let mut events = registry.subscribe();
/// assert!(matches!(events.recv().await, Some(ClusterEvent::NodeJoined(_))));
/// # Ok(()) }
/// ```
///
/// The first events are a [`NodeJoined`](ClusterEvent::NodeJoined) for each node that was known at the time of the
/// subscription.
///
/// The registry applies each event before subscribers get it: after `NodeFailed`, the worker is no longer in the registry.
#[derive(Debug)]
pub struct RegistryEvents {
    subscription: Subscription<Arc<Snapshot>>,
    /// Keeps the task of the registry running.
    reader: RegistryReader,
}

impl RegistryEvents {
    /// Returns the next event. Returns `None` once the registry gets no more updates and all events were returned.
    /// Cancel-safe.
    ///
    /// A subscriber that is more than 1024 events behind gets [`Lagged`](ClusterEvent::Lagged) and then all current nodes.
    pub async fn recv(&mut self) -> Option<ClusterEvent> {
        self.reader.keep_task_running();
        self.subscription.recv().await
    }
}

impl View for Arc<Snapshot> {
    fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter()
    }
}

/// The reading end of a registry.
#[derive(Debug, Clone)]
pub(super) struct RegistryReader {
    /// The same snapshot as in `view`. Calls read it here, so that they do not wait while events are sent.
    snapshots: watch::Receiver<Arc<Snapshot>>,
    view: Arc<PublishedView<Arc<Snapshot>>>,
    /// The task of the publisher, if it can move to another runtime.
    pub(super) task: Option<Arc<SharedTask>>,
}

/// The writing end of a registry. Dropping it ends the subscriptions.
#[derive(Debug)]
pub(super) struct RegistryPublisher {
    snapshots: watch::Sender<Arc<Snapshot>>,
    view: Arc<PublishedView<Arc<Snapshot>>>,
}

/// Creates both ends, with an empty snapshot.
pub(super) fn registry_channel() -> (RegistryPublisher, RegistryReader) {
    let (sender, receiver) = watch::channel(Arc::default());
    let view = PublishedView::new(Arc::default());

    let reader = RegistryReader { snapshots: receiver, view: Arc::clone(&view), task: None };
    (RegistryPublisher { snapshots: sender, view }, reader)
}

impl RegistryPublisher {
    /// Publishes a snapshot and then the events that led to it.
    pub(super) fn publish(&self, snapshot: Snapshot, events: Vec<ClusterEvent>) {
        self.view.publish(|current| {
            *current = Arc::new(snapshot);
            self.snapshots.send_replace(Arc::clone(current));
            events
        });
    }

    /// Returns the last published snapshot.
    pub(super) fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.snapshots.borrow())
    }

    /// Waits until there are no readers.
    pub(super) async fn closed(&self) {
        self.snapshots.closed().await;
    }
}

impl Drop for RegistryPublisher {
    fn drop(&mut self) {
        self.view.close();
    }
}

impl RegistryReader {
    pub(super) fn subscribe(&self) -> RegistryEvents {
        RegistryEvents { subscription: self.view.subscribe(), reader: self.clone() }
    }

    /// Returns the snapshots, which stay up to date for the runtime of the caller.
    #[inline]
    pub(super) fn snapshots(&self) -> &watch::Receiver<Arc<Snapshot>> {
        self.keep_task_running();
        &self.snapshots
    }

    #[inline]
    pub(super) fn keep_task_running(&self) {
        if let Some(task) = &self.task {
            task.keep_running();
        }
    }
}

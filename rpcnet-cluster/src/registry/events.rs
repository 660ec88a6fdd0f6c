//! Publishes the snapshots and events of the registry to its readers.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{broadcast, watch};

use super::state::Snapshot;
use crate::base::ClusterEvent;

/// The maximum number of events that wait for a subscriber. A slower subscriber gets a lag event and then the complete list
/// of nodes.
const EVENTS_MAX: usize = 1024;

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
    receiver: broadcast::Receiver<ClusterEvent>,
    /// Events to return before those of `receiver`.
    queued: VecDeque<ClusterEvent>,
    reader: RegistryReader,
}

/// The reading end of a registry.
#[derive(Debug, Clone)]
pub(super) struct RegistryReader {
    pub(super) snapshots: watch::Receiver<Arc<Snapshot>>,
    events: broadcast::WeakSender<ClusterEvent>,
    /// Held while a snapshot and its events are published, and while a subscriber reads a snapshot and subscribes, so that
    /// it misses no event. Not needed for reading a snapshot.
    publish_lock: Arc<Mutex<()>>,
}

/// The writing end of a registry.
#[derive(Debug)]
pub(super) struct RegistryPublisher {
    snapshots: watch::Sender<Arc<Snapshot>>,
    events: broadcast::Sender<ClusterEvent>,
    publish_lock: Arc<Mutex<()>>,
}

/// Creates both ends, with an empty snapshot.
pub(super) fn registry_channel() -> (RegistryPublisher, RegistryReader) {
    let (snapshots, snapshot_receiver) = watch::channel(Arc::default());
    let (events, _) = broadcast::channel(EVENTS_MAX);
    let publish_lock = Arc::new(Mutex::new(()));
    let reader = RegistryReader {
        snapshots: snapshot_receiver,
        events: events.downgrade(),
        publish_lock: Arc::clone(&publish_lock),
    };
    (RegistryPublisher { snapshots, events, publish_lock }, reader)
}

impl RegistryPublisher {
    /// Publishes a snapshot and then the events that led to it.
    pub(super) fn publish(&self, snapshot: Snapshot, events: Vec<ClusterEvent>) {
        let _lock = self.publish_lock.lock();
        self.snapshots.send_replace(Arc::new(snapshot));
        for event in events {
            // An error means that there are no subscribers.
            let _ = self.events.send(event);
        }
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

impl RegistryReader {
    pub(super) fn subscribe(&self) -> RegistryEvents {
        let _lock = self.publish_lock.lock();
        let receiver = match self.events.upgrade() {
            Some(events) => events.subscribe(),
            // The source has ended: the subscriber gets the last state and no further events.
            None => broadcast::channel(1).1,
        };
        let queued = self.snapshots.borrow().as_events().collect();
        RegistryEvents { receiver, queued, reader: self.clone() }
    }
}

impl RegistryEvents {
    /// Returns the next event. Returns `None` once the registry gets no more updates and all events were returned.
    /// Cancel-safe.
    ///
    /// A subscriber that is more than 1024 events behind gets [`Lagged`](ClusterEvent::Lagged) and then all current nodes.
    pub async fn recv(&mut self) -> Option<ClusterEvent> {
        if let Some(event) = self.queued.pop_front() {
            return Some(event);
        }
        match self.receiver.recv().await {
            Ok(event) => Some(event),
            Err(broadcast::error::RecvError::Closed) => None,
            Err(broadcast::error::RecvError::Lagged(dropped)) => Some(self.catch_up(dropped)),
        }
    }

    /// Discards the waiting events and continues with the current nodes.
    fn catch_up(&mut self, dropped: u64) -> ClusterEvent {
        let _lock = self.reader.publish_lock.lock();
        let dropped = dropped + self.receiver.len() as u64;
        self.receiver = self.receiver.resubscribe();
        self.queued = self.reader.snapshots.borrow().as_events().collect();
        ClusterEvent::Lagged { dropped }
    }
}

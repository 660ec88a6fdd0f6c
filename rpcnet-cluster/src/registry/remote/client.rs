//! The subscribing end of the registry feed: follows one node at a time.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rpcnet::{Address, Channel, Codec, Streaming, transport::Transport};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout},
};

use super::{
    super::source::EventSource,
    delta_applier::DeltaApplier,
    protocol::{FeedUpdate, RegistryFeedClient},
};
use crate::{
    dispatch::Backoff,
    membership::{ClusterEvent, NodeId},
};

/// The maximum number of events that wait for the registry. When it is reached, the client stops reading from the stream.
const EVENTS_BUFFERED_MAX: usize = 1_024;

/// The time limit for connecting to a node and receiving its complete snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);

/// If a node was followed for this time, its failure does not count as a repeated failure.
const HEALTHY_AFTER: Duration = Duration::from_secs(5);

/// The delay before following the next node, with full jitter. 50 ms spread a thousand clients that lost the same node. 5 s
/// limit the time until all clients have returned after an outage.
const RECONNECT_BACKOFF: Backoff = Backoff { base: Duration::from_millis(50), cap: Duration::from_secs(5) };

const REGISTRY_DROPPED: &str = "the registry was dropped";

/// The time since which the registry has been outdated, or `None` while it is up to date.
pub(crate) type StaleSince = Option<Instant>;

/// The event source of a remote registry. A background task receives the feed.
#[derive(Debug)]
pub(super) struct RemoteSource {
    events: mpsc::Receiver<FollowEvent>,
    stale_since: watch::Sender<StaleSince>,
    /// Whether events were returned that the registry has not applied yet.
    has_unapplied_events: bool,
    /// Whether the registry is up to date once it has applied the returned events.
    fresh_when_applied: bool,
}

#[derive(Debug)]
enum FollowEvent {
    Cluster(ClusterEvent),
    /// The events so far contain the complete snapshot of a node.
    SnapshotComplete,
}

impl RemoteSource {
    /// Starts following the first node that responds. The background task ends when the source is dropped.
    pub(super) fn start(
        addresses: Vec<Address>,
        transport: Arc<dyn Transport>,
    ) -> (Self, watch::Receiver<StaleSince>) {
        let (stale_since, stale_since_receiver) = watch::channel(Some(Instant::now()));
        let (events, event_receiver) = mpsc::channel(EVENTS_BUFFERED_MAX);
        let follower = Follower {
            transport,
            applier: DeltaApplier::default(),
            events,
            stale_since: stale_since.clone(),
        };
        tokio::spawn(follower.run(addresses));
        (
            Self {
                events: event_receiver,
                stale_since,
                has_unapplied_events: false,
                fresh_when_applied: false,
            },
            stale_since_receiver,
        )
    }
}

impl EventSource for RemoteSource {
    async fn recv(&mut self) -> Option<ClusterEvent> {
        loop {
            match self.events.recv().await? {
                FollowEvent::Cluster(event) => {
                    self.has_unapplied_events = true;
                    return Some(event);
                }
                FollowEvent::SnapshotComplete if self.has_unapplied_events => self.fresh_when_applied = true,
                FollowEvent::SnapshotComplete => {
                    self.stale_since.send_replace(None);
                }
            }
        }
    }

    fn handle_applied(&mut self) {
        self.has_unapplied_events = false;
        if std::mem::take(&mut self.fresh_when_applied) {
            self.stale_since.send_replace(None);
        }
    }

    /// Does nothing: only members can suspect a node. Clients still avoid a worker whose calls fail.
    fn report_failure(&mut self, _: NodeId) {}
}

struct Follower {
    transport: Arc<dyn Transport>,
    applier: DeltaApplier,
    events: mpsc::Sender<FollowEvent>,
    stale_since: watch::Sender<StaleSince>,
}

impl Follower {
    async fn run(mut self, addresses: Vec<Address>) {
        let events = self.events.clone();
        tokio::select! {
            () = self.follow_nodes(addresses) => {}
            () = events.closed() => {}
        }
    }

    /// Follows one node after the other. Starts at a random one, so that clients are spread over the nodes.
    async fn follow_nodes(&mut self, addresses: Vec<Address>) {
        if addresses.is_empty() {
            return;
        }
        let mut index = fastrand::usize(..addresses.len());
        let mut failures = 0_u32;
        loop {
            let (address, started_at) = (&addresses[index], Instant::now());
            let reason = self.follow_node(address).await;
            tracing::info!(%address, reason, "registry feed ended, trying the next node");
            self.stale_since
                .send_if_modified(|since| since.is_none() && since.replace(Instant::now()).is_none());
            failures = if started_at.elapsed() < HEALTHY_AFTER { failures.saturating_add(1) } else { 0 };
            index = (index + 1) % addresses.len();
            // The delay grows only after all nodes were tried.
            let rounds = failures / u32::try_from(addresses.len()).unwrap_or(u32::MAX);
            tokio::time::sleep(RECONNECT_BACKOFF.delay(rounds, fastrand::f64())).await;
        }
    }

    /// Follows one node until the stream ends. Returns the reason.
    async fn follow_node(&mut self, address: &Address) -> String {
        self.applier.handle_reconnected();
        let channel = Channel::builder(address).transport(Arc::clone(&self.transport)).connect_lazy();
        let feed = RegistryFeedClient::new(channel);
        let mut stream = match timeout(SNAPSHOT_TIMEOUT, self.receive_snapshot(&feed)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(reason)) => return reason,
            Err(_) => return format!("no complete snapshot within {SNAPSHOT_TIMEOUT:?}"),
        };
        if self.events.send(FollowEvent::SnapshotComplete).await.is_err() {
            return REGISTRY_DROPPED.to_owned();
        }
        loop {
            if let Err(reason) = self.receive_update(&mut stream).await {
                return reason;
            }
        }
    }

    /// Opens the stream and receives the snapshot at its start.
    async fn receive_snapshot(
        &mut self,
        feed: &RegistryFeedClient<Channel>,
    ) -> Result<Streaming<Bytes>, String> {
        let mut stream = feed.follow().await.map_err(|error| error.to_string())?;
        while !self.applier.has_snapshot() {
            self.receive_update(&mut stream).await?;
        }
        Ok(stream)
    }

    async fn receive_update(&mut self, stream: &mut Streaming<Bytes>) -> Result<(), String> {
        let update = match stream.next().await {
            None => return Err("the node is shutting down or has left its cluster".to_owned()),
            Some(update) => update.map_err(|status| status.to_string())?,
        };
        let update: FeedUpdate = Codec::Bincode.decode(&update).map_err(|error| error.to_string())?;
        for event in self.applier.handle_update(update).map_err(|error| error.to_string())? {
            self.events.send(FollowEvent::Cluster(event)).await.map_err(|_| REGISTRY_DROPPED.to_owned())?;
        }
        Ok(())
    }
}

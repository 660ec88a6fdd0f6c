//! The subscribing end of the registry feed: follows one node at a time.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rpcnet::{Address, Channel, Codec, Status, Streaming, transport::Transport};
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    super::source::{EventSource, SourceEvent},
    delta_applier::DeltaApplier,
    protocol::{FeedUpdate, RegistryFeedClient},
};
use crate::base::{Backoff, ClusterEvent, Interface, NodeId};

/// The maximum number of events that wait for the registry. When it is reached, the client stops reading from the stream.
const EVENTS_BUFFERED_MAX: usize = 1_024;

/// The time limit for connecting to a node and receiving its complete snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);

/// If a node was followed for this time, its failure does not count as a repeated failure.
const HEALTHY_AFTER: Duration = Duration::from_secs(5);

/// The delay before following the next node, with full jitter. 50 ms spread a thousand clients that lost the same node. 5 s
/// limit the time until all clients have returned after an outage.
const RECONNECT_BACKOFF: Backoff = Backoff { base: Duration::from_millis(50), cap: Duration::from_secs(5) };

/// The longest delay before following the next node if calls fail: the workers may have been replaced in the meantime.
const URGENT_RECONNECT_DELAY: Duration = Duration::from_secs(1);

const REGISTRY_DROPPED: &str = "the registry was dropped";

/// The event source of a remote registry. A background task receives the feed.
#[derive(Debug)]
pub(super) struct RemoteSource {
    events: mpsc::Receiver<SourceEvent>,
    worker_failed: Arc<Notify>,
}

impl RemoteSource {
    /// Starts following the first node that responds. The background task ends when the source is dropped.
    pub(super) fn start(addresses: Vec<Address>, transport: Arc<dyn Transport>) -> Self {
        let (sender, events) = mpsc::channel(EVENTS_BUFFERED_MAX);
        for event in [SourceEvent::Loading, SourceEvent::Stale(Instant::now())] {
            sender.try_send(event).expect("the channel is new");
        }

        let worker_failed = Arc::default();
        let follower = Follower {
            transport,
            applier: DeltaApplier::default(),
            events: sender,
            is_fresh: false,
            interface: Interface::default(),
            worker_failed: Arc::clone(&worker_failed),
        };
        tokio::spawn(follower.run(addresses));

        Self { events, worker_failed }
    }
}

impl EventSource for RemoteSource {
    async fn recv(&mut self) -> Option<SourceEvent> {
        self.events.recv().await
    }

    /// Shortens the wait for the next node, if none is followed. Only members can suspect a worker.
    fn report_failure(&mut self, _: NodeId) {
        self.worker_failed.notify_one();
    }
}

struct Follower {
    transport: Arc<dyn Transport>,
    applier: DeltaApplier,
    events: mpsc::Sender<SourceEvent>,
    /// Whether the sent events have marked the list as up to date.
    is_fresh: bool,
    /// The interface on which the followed node is reached, and therefore its link-local workers.
    interface: Interface,
    worker_failed: Arc<Notify>,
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
            if std::mem::take(&mut self.is_fresh) {
                // If the registry was dropped, `run` ends this loop.
                let _ = self.send(SourceEvent::Stale(Instant::now())).await;
            }

            failures = if started_at.elapsed() < HEALTHY_AFTER { failures.saturating_add(1) } else { 0 };
            index = (index + 1) % addresses.len();
            // The delay grows only after all nodes were tried.
            let rounds = failures / u32::try_from(addresses.len()).unwrap_or(u32::MAX);
            let _ = timeout(RECONNECT_BACKOFF.delay(rounds, fastrand::f64()), self.wait_until_urgent()).await;
        }
    }

    async fn wait_until_urgent(&self) {
        sleep(URGENT_RECONNECT_DELAY).await;
        self.worker_failed.notified().await;
    }

    /// Follows one node until the stream ends. Returns the reason.
    async fn follow_node(&mut self, address: &Address) -> String {
        self.applier.handle_reconnected();
        self.interface = interface_of(address).await;

        let channel = Channel::builder(address).transport(Arc::clone(&self.transport)).connect_lazy();
        let feed = RegistryFeedClient::new(channel);
        let mut stream = match timeout(SNAPSHOT_TIMEOUT, self.receive_snapshot(&feed)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(reason)) => return reason,
            Err(_) => return format!("no complete snapshot within {SNAPSHOT_TIMEOUT:?}"),
        };
        if let Err(reason) = self.send(SourceEvent::Complete).await {
            return reason;
        }
        self.is_fresh = true;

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

    /// Applies the next message, or removes the nodes that the followed node has not confirmed in time.
    async fn receive_update(&mut self, stream: &mut Streaming<Bytes>) -> Result<(), String> {
        let expires_at = self.applier.next_timeout().map(Instant::from_std);
        let events = tokio::select! {
            biased;
            item = stream.next() => self.handle_item(item)?,
            () = sleep_until(expires_at.unwrap_or_else(Instant::now)), if expires_at.is_some() => {
                self.applier.handle_timeout()
            }
        };

        for mut event in events {
            self.interface.add_to_event(&mut event);
            self.send(SourceEvent::Cluster(event)).await?;
        }
        Ok(())
    }

    fn handle_item(&mut self, item: Option<Result<Bytes, Status>>) -> Result<Vec<ClusterEvent>, String> {
        let item = item.ok_or("the node is shutting down or has left its cluster")?;
        let bytes = item.map_err(|status| status.to_string())?;
        let update: FeedUpdate = Codec::Bincode.decode(&bytes).map_err(|error| error.to_string())?;

        self.applier.handle_update(Instant::now().into_std(), update).map_err(|error| error.to_string())
    }

    async fn send(&self, event: SourceEvent) -> Result<(), String> {
        self.events.send(event).await.map_err(|_| REGISTRY_DROPPED.to_owned())
    }
}

/// Returns the interface in an address. Resolving the name of an interface needs no DNS.
async fn interface_of(address: &Address) -> Interface {
    let addr = match address.host() {
        Some(host) if host.contains('%') => address.resolve().await.ok().map(|addrs| addrs[0]),
        _ => address.socket_addr(),
    };
    addr.map(Interface::of).unwrap_or_default()
}

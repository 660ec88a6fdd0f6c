//! The subscribing end of the registry feed: follows one node at a time.

use std::{collections::VecDeque, fmt::Display, sync::Arc, time::Duration};

use bytes::Bytes;
use rpcnet::{Address, Channel, Codec, Executed, Identity, Reason, Status, Streaming, transport::Transport};
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    super::source::{EventSource, SourceEvent},
    delta_applier::DeltaApplier,
    protocol::{FeedUpdate, RegistryFeedClient},
};
use crate::base::{Backoff, ClusterEvent, IDENTITY_TAG, Interface, Node, NodeId};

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

/// The number of known workers that are tried before the configured addresses. Each can take [`SNAPSHOT_TIMEOUT`], and only
/// the addresses lead to a cluster whose workers were all replaced.
const WORKERS_PER_ROUND: usize = 3;

/// The number of failed workers that are remembered.
const FAILED_WORKERS_MAX: usize = 8;

/// Receives the address of each node whose feed has ended, with the reason.
pub(super) type FeedEnds = mpsc::Sender<(Address, Status)>;

/// The event source of a remote registry. A background task receives the feed.
#[derive(Debug)]
pub(super) struct RemoteSource {
    events: mpsc::Receiver<SourceEvent>,
    worker_failed: Arc<Notify>,
}

impl RemoteSource {
    /// Starts following the first node that responds. The background task ends when the source is dropped.
    pub(super) fn start(
        addresses: Vec<Address>,
        follows_workers: bool,
        transport: Arc<dyn Transport>,
        feed_ends: FeedEnds,
    ) -> Self {
        let (sender, events) = mpsc::channel(EVENTS_BUFFERED_MAX);
        for event in [SourceEvent::Loading, SourceEvent::Stale(Instant::now())] {
            sender.try_send(event).expect("the channel is new");
        }

        let worker_failed = Arc::default();
        let follower = Follower {
            transport,
            workers_per_round: if follows_workers { WORKERS_PER_ROUND } else { 0 },
            failed_workers: VecDeque::new(),
            feed_ends,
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
    workers_per_round: usize,
    /// The workers that have failed last. They may be running: a node that is cut off reports all others as failed.
    failed_workers: VecDeque<Node>,
    feed_ends: FeedEnds,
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

    /// Follows one node after the other: some known workers, and then each address. Starts at a random address, so that clients
    /// are spread over the nodes.
    async fn follow_nodes(&mut self, addresses: Vec<Address>) {
        if addresses.is_empty() {
            return;
        }
        let mut index = fastrand::usize(..addresses.len());
        let mut untried_workers = Vec::new();
        let mut failures = 0_usize;

        loop {
            let (address, worker) = untried_workers.pop().unwrap_or_else(|| {
                index = (index + 1) % addresses.len();
                (addresses[index].clone(), None)
            });

            let started_at = Instant::now();
            let reason = self.follow_node(&address, worker.as_ref()).await;
            tracing::info!(%address, %reason, "registry feed ended, trying the next node");

            if self.is_fresh || (worker.is_none() && index == 0) {
                untried_workers = self.pick_workers(&address);
            }
            if std::mem::take(&mut self.is_fresh) {
                // If the registry was dropped, `run` ends this loop.
                let _ = self.send(SourceEvent::Stale(Instant::now())).await;
            }
            drop(self.feed_ends.try_send((address, reason)));

            failures = if started_at.elapsed() < HEALTHY_AFTER { failures.saturating_add(1) } else { 0 };
            // The delay grows only after all nodes were tried.
            let rounds = failures / (addresses.len() + self.workers_per_round);
            let delay = RECONNECT_BACKOFF.delay(rounds.try_into().unwrap_or(u32::MAX), fastrand::f64());
            let _ = timeout(delay, self.wait_until_urgent()).await;
        }
    }

    /// Returns some workers with their addresses, except the one whose feed has just ended. The last one is tried first.
    ///
    /// After a round without success, they include one that was starting or suspected, and one that has failed. The list is outdated, and
    /// these can be the only ones that run.
    fn pick_workers(&self, ended: &Address) -> Vec<(Address, Option<Node>)> {
        let pick = |nodes: Vec<&Node>, count| {
            let workers =
                nodes.into_iter().filter_map(|node| Some((self.interface.add_to(node.rpc_addr?), node)));
            let mut workers = Vec::from_iter(workers.filter(|(addr, _)| Some(*addr) != ended.socket_addr()));

            fastrand::shuffle(&mut workers);
            Vec::from_iter(
                workers.into_iter().take(count).map(|(addr, node)| (addr.into(), Some(node.clone()))),
            )
        };

        let running = pick(self.applier.running_nodes().collect(), self.workers_per_round);
        if self.is_fresh {
            return running;
        }

        let count = self.workers_per_round.min(1);
        let failed = pick(self.failed_workers.iter().collect(), count);
        let others = pick(self.applier.other_nodes().collect(), count);
        [failed, others, running].concat()
    }

    async fn wait_until_urgent(&self) {
        sleep(URGENT_RECONNECT_DELAY).await;
        self.worker_failed.notified().await;
    }

    /// Follows one node until the stream ends. Returns the reason. `worker` is the node that an earlier list had at `address`.
    async fn follow_node(&mut self, address: &Address, worker: Option<&Node>) -> Status {
        self.applier.handle_reconnected();
        match worker {
            Some(worker) => self.applier.expect_node(worker.id),
            None => self.interface = interface_of(address).await,
        }

        let identity = worker.and_then(|worker| worker.tag(IDENTITY_TAG)).map(Identity::new);
        let restricted = identity.and_then(|identity| self.transport.with_expected_server(identity));
        let transport = restricted.unwrap_or_else(|| Arc::clone(&self.transport));

        let feed = RegistryFeedClient::new(Channel::builder(address).transport(transport).connect_lazy());
        let mut stream = match timeout(SNAPSHOT_TIMEOUT, self.receive_snapshot(&feed)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(reason)) => return reason,
            Err(_) => return feed_error(format_args!("no complete snapshot within {SNAPSHOT_TIMEOUT:?}")),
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
    ) -> Result<Streaming<Bytes>, Status> {
        let mut stream = feed.follow().await.map_err(|error| {
            Status::new(error.reason().unwrap_or(Reason::ConnectFailed), Executed::No, error.to_string())
        })?;

        while !self.applier.has_snapshot() {
            self.receive_update(&mut stream).await?;
        }
        Ok(stream)
    }

    /// Applies the next message, or removes the nodes that the followed node has not confirmed in time.
    async fn receive_update(&mut self, stream: &mut Streaming<Bytes>) -> Result<(), Status> {
        let expires_at = self.applier.next_timeout().map(Instant::from_std);
        let events = tokio::select! {
            biased;
            item = stream.next() => self.handle_item(item)?,
            () = sleep_until(expires_at.unwrap_or_else(Instant::now)), if expires_at.is_some() => {
                self.applier.handle_timeout()
            }
        };

        for mut event in events {
            if let ClusterEvent::NodeFailed(node) = &event
                && node.rpc_addr.is_some()
            {
                self.failed_workers.truncate(FAILED_WORKERS_MAX - 1);
                self.failed_workers.push_front(node.clone());
            }

            self.interface.add_to_event(&mut event);
            self.send(SourceEvent::Cluster(event)).await?;
        }
        Ok(())
    }

    fn handle_item(&mut self, item: Option<Result<Bytes, Status>>) -> Result<Vec<ClusterEvent>, Status> {
        let bytes = item.ok_or_else(|| feed_error("the node is shutting down or has left its cluster"))??;
        let update: FeedUpdate = Codec::Bincode.decode(&bytes).map_err(feed_error)?;

        self.applier.handle_update(Instant::now().into_std(), update).map_err(feed_error)
    }

    async fn send(&self, event: SourceEvent) -> Result<(), Status> {
        self.events.send(event).await.map_err(|_| feed_error("the registry was dropped"))
    }
}

pub(super) fn feed_error(cause: impl Display) -> Status {
    Status::new(Reason::ConnectFailed, Executed::No, cause.to_string())
}

/// Returns the interface in an address. Resolving the name of an interface needs no DNS.
async fn interface_of(address: &Address) -> Interface {
    let addr = match address.host() {
        Some(host) if host.contains('%') => address.resolve().await.ok().map(|addrs| addrs[0]),
        _ => address.socket_addr(),
    };
    addr.map(Interface::of).unwrap_or_default()
}

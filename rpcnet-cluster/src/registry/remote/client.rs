//! The subscribing end of the registry feed: follows one node at a time.

use std::{
    collections::{BTreeSet, VecDeque},
    convert::Infallible,
    net::SocketAddr,
    time::Duration,
};

use bytes::Bytes;
use rpcnet::{
    Address, Channel, Status, Streaming,
    workspace::{Movable, SharedTask},
};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    super::{
        WorkerRegistry,
        source::{EventSource, SourceEvent},
    },
    access::{Candidate, FeedAccess, SNAPSHOT_TIMEOUT, decode_item, feed_error},
    cut_off::FollowedList,
    delta_applier::DeltaApplier,
    outage::{Outage, describe_start},
    protocol::CUT_OFF_TAG,
};
use crate::base::{Backoff, ClusterEvent, Interface, Node, NodeId};
use crate::membership::is_loopback;

/// The maximum number of events that wait for the registry. When it is reached, the client stops reading from the stream.
const EVENTS_BUFFERED_MAX: usize = 1_024;

/// If a node was followed for this time, its failure does not count as a repeated failure.
const HEALTHY_AFTER: Duration = Duration::from_secs(5);

/// The delay before following the next node, with full jitter. 50 ms spread a thousand clients that lost the same node. 1 s
/// limits the time until all clients have returned after an outage.
const RECONNECT_BACKOFF: Backoff = Backoff { base: Duration::from_millis(50), cap: Duration::from_secs(1) };

/// The number of known workers that are tried before the configured addresses. Each can take [`SNAPSHOT_TIMEOUT`], and only
/// the addresses lead to a cluster whose workers were all replaced.
pub(super) const WORKERS_PER_ROUND: usize = 3;

/// The number of failed workers that are remembered.
const FAILED_WORKERS_MAX: usize = 8;

/// The pauses before the searches for the larger side of a partition. They start with a feed, and again when a worker fails, or the
/// followed node is isolated.
const SEARCH_DELAYS: [Duration; 6] = {
    const fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }
    [secs(1), secs(2), secs(4), secs(8), secs(16), secs(32)]
};

/// The round with which the search starts when the followed node is isolated: 8 s. If gossip is blocked everywhere, the other nodes need
/// that time to suspect their members. Until then, the list of a small side looks like that of the whole cluster.
const FIRST_ROUND_IF_CUT_OFF: usize = 3;

/// Receives the address of each node whose feed has ended, with the reason.
pub(super) type FeedEnds = mpsc::Sender<(Address, Status)>;

/// The event source of a remote registry. A background task receives the feed.
#[derive(Debug)]
pub(super) struct RemoteSource {
    events: mpsc::Receiver<SourceEvent>,
    follower: SharedTask,
}

impl RemoteSource {
    /// Starts following the first node that responds. The background task ends when the source is dropped.
    pub(super) fn start(
        addresses: Vec<Address>,
        follows_workers: bool,
        access: FeedAccess,
        feed_ends: FeedEnds,
    ) -> Self {
        let (sender, events) = mpsc::channel(EVENTS_BUFFERED_MAX);
        let problem = SourceEvent::Problem(Some(describe_start(&addresses)));
        for event in [SourceEvent::Loading, SourceEvent::Stale(Instant::now()), problem] {
            sender.try_send(event).expect("the channel is new");
        }

        let follower = Follower {
            access,
            addresses,
            search: SideSearch::default(),
            found: None,
            workers_per_round: if follows_workers { WORKERS_PER_ROUND } else { 0 },
            failed_workers: VecDeque::new(),
            feed_ends,
            outage: Outage::new(),
            applier: DeltaApplier::default(),
            unpublished: VecDeque::new(),
            events: sender,
            is_fresh: false,
            interface: Interface::default(),
            forwarded: None,
        };
        Self { events, follower: SharedTask::spawn(follower) }
    }
}

impl EventSource for RemoteSource {
    const IS_MOVABLE: bool = true;

    async fn recv(&mut self) -> Option<SourceEvent> {
        self.events.recv().await
    }

    fn handle_moved(&mut self) {
        self.follower.keep_running();
    }
}

/// The search for a node that sees more workers than the followed one, which can be cut off from its cluster.
#[derive(Default)]
struct SideSearch {
    /// The time and the number of the next round.
    next: Option<(Instant, usize)>,
    running: JoinSet<Option<Candidate>>,
}

impl SideSearch {
    fn schedule(&mut self, round: usize) {
        self.next = SEARCH_DELAYS.get(round).map(|delay| (Instant::now() + *delay, round));
    }
}

struct Follower {
    access: FeedAccess,
    addresses: Vec<Address>,
    search: SideSearch,
    /// The node that a search has found. It is followed next.
    found: Option<Candidate>,
    workers_per_round: usize,
    /// The workers that have failed last. They may be running: a node that is cut off reports all others as failed.
    failed_workers: VecDeque<Node>,
    feed_ends: FeedEnds,
    outage: Outage,
    applier: DeltaApplier,
    /// The events of `applier` that the registry lacks. It does not repeat them, so they must survive a move of the task.
    unpublished: VecDeque<ClusterEvent>,
    events: mpsc::Sender<SourceEvent>,
    /// Whether the sent events have marked the list as up to date.
    is_fresh: bool,
    /// The interface on which the followed node is reached, and therefore its link-local workers.
    interface: Interface,
    /// The only worker that this process reaches, and its address here.
    forwarded: Option<(NodeId, SocketAddr)>,
}

impl Movable for Follower {
    async fn run(&mut self) {
        let events = self.events.clone();
        tokio::select! {
            biased;
            () = self.follow_nodes() => {}
            () = events.closed() => {}
        }
    }
}

impl Follower {
    /// Follows one node after the other: some known workers, and then each address. Starts at a random address, so that clients
    /// are spread over the nodes.
    async fn follow_nodes(&mut self) {
        let addresses = self.addresses.clone();
        if addresses.is_empty() {
            return;
        }
        let mut index = fastrand::usize(..addresses.len());
        let mut failures = 0_usize;

        // After a move of the task, the follower already has a list.
        let mut untried_workers = if self.forwarded.is_none() { self.pick_workers(None) } else { Vec::new() };
        self.mark_stale().await;

        loop {
            let node = self.found.take().or_else(|| untried_workers.pop()).unwrap_or_else(|| {
                index = (index + 1) % addresses.len();
                Candidate { address: addresses[index].clone(), worker: None }
            });

            let started_at = Instant::now();
            let Err(reason) = self.follow_node(&node).await;
            let Candidate { address, worker } = node;
            tracing::debug!(%address, %reason, "registry feed ended, trying the next node");

            // A connection uses the first address of a name, whose node can be starting, or serve no feed.
            if !self.is_fresh
                && address.host().is_some()
                && let addrs @ [_, _, ..] = &self.access.resolve(std::slice::from_ref(&address)).await[..]
            {
                let nodes = addrs.iter().copied().map(Candidate::from).collect();

                self.found = self.access.find(nodes, |_| true).await;
                if self.found.is_some() {
                    continue;
                }
            }

            if self.forwarded.is_none() && (self.is_fresh || (worker.is_none() && index == 0)) {
                untried_workers = self.pick_workers(address.socket_addr());
            }
            self.mark_stale().await;
            if addresses.contains(&address)
                && let Some(problem) = self.outage.handle_failure(&address, &reason)
            {
                let _ = self.send(SourceEvent::Problem(Some(problem))).await;
            }
            drop(self.feed_ends.try_send((address, reason)));

            failures = if started_at.elapsed() < HEALTHY_AFTER { failures.saturating_add(1) } else { 0 };
            // The delay grows only after all nodes were tried. Workers that have ended must not delay the next address.
            let rounds =
                if worker.is_some() { 0 } else { failures / (addresses.len() + self.workers_per_round) };
            let delay = RECONNECT_BACKOFF.delay(rounds.try_into().unwrap_or(u32::MAX), fastrand::f64());

            // The addresses share a grown delay. Otherwise each one that is down would prolong an outage.
            let shares = if rounds == 0 { 1 } else { addresses.len() };
            sleep(delay.div_f64(shares as f64)).await;
        }
    }

    async fn mark_stale(&mut self) {
        if self.is_fresh {
            // If the registry was dropped, `run` ends the task.
            let _ = self.send(SourceEvent::Stale(Instant::now())).await;
            self.is_fresh = false;
        }
    }

    /// Returns some workers with their addresses, except the one whose feed has just ended. The last one is tried first.
    ///
    /// After a round without success, they include one that was starting or suspected, and one that has failed. The list is outdated, and
    /// these can be the only ones that run.
    fn pick_workers(&self, ended: Option<SocketAddr>) -> Vec<Candidate> {
        let pick = |nodes: Vec<&Node>, count| {
            let workers = nodes.into_iter().filter_map(|node| self.candidate(node));
            let mut workers = Vec::from_iter(workers.filter(|worker| worker.address.socket_addr() != ended));

            fastrand::shuffle(&mut workers);
            workers.truncate(count);
            workers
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

    /// Follows one node until the stream ends. Returns the reason.
    async fn follow_node(&mut self, node: &Candidate) -> Result<Infallible, Status> {
        self.search = SideSearch::default();
        self.applier.handle_reconnected();
        match &node.worker {
            Some(worker) => self.applier.expect_node(worker.id),
            None => self.interface = interface_of(&node.address).await,
        }

        let receive_snapshot = async {
            let (channel, mut stream) = self.access.open(node).await?;
            while !self.applier.has_snapshot() {
                self.receive_update(&mut stream).await?;
            }
            Ok::<_, Status>((channel, stream))
        };
        let too_slow = |_| feed_error(format_args!("no complete snapshot within {SNAPSHOT_TIMEOUT:?}"));
        let (channel, mut stream) = timeout(SNAPSHOT_TIMEOUT, receive_snapshot).await.map_err(too_slow)??;

        self.update_forwarded(&channel).await;
        self.publish().await?;
        self.send(SourceEvent::Relay(self.forwarded.map(|(id, _)| id))).await?;
        self.send(SourceEvent::Problem(None)).await?;
        self.send(SourceEvent::Complete).await?;
        self.outage.handle_list(&node.address);
        self.is_fresh = true;
        self.search.schedule(0);

        loop {
            self.receive_update(&mut stream).await?;
            self.publish().await?;
        }
    }

    /// Checks whether the announced addresses work. Adds events for the workers whose addresses change by this.
    async fn update_forwarded(&mut self, channel: &Channel) {
        let workers =
            self.applier.workers().map(|node| Node { rpc_addr: self.announced_addr(node), ..node.clone() });
        let forwarded =
            WorkerRegistry::find_forwarded(channel, workers.collect(), &self.access.transport).await;
        if std::mem::replace(&mut self.forwarded, forwarded) == forwarded {
            return;
        }

        if forwarded.is_some() && self.applier.workers().count() > 1 {
            tracing::warn!(
                address = %channel.address(),
                "this caller reaches only one worker, probably through a port-forward, NAT or a load balancer. Without a shared \
                 store, a request id can run again on another worker; run the caller in the network of the workers"
            );
        }
        self.unpublished.extend(self.applier.workers().cloned().map(ClusterEvent::TagsChanged));
    }

    fn announced_addr(&self, worker: &Node) -> Option<SocketAddr> {
        Some(self.interface.add_to(worker.rpc_addr?))
    }

    /// Behind a port-forward, its worker replaces all that share a service with it. The others keep their addresses, so that the
    /// error of a call names the cause.
    fn call_addr(&self, worker: &Node) -> Option<SocketAddr> {
        let Some((id, addr)) = self.forwarded else { return self.announced_addr(worker) };
        if worker.id == id {
            return Some(addr);
        }

        let forwarded = self.applier.workers().find(|node| node.id == id)?.services()?;
        let is_replaced = worker.services()?.iter().any(|service| forwarded.contains(service));
        self.announced_addr(worker).filter(|&addr| !is_replaced && !is_loopback(addr))
    }

    fn candidate(&self, worker: &Node) -> Option<Candidate> {
        Some(Candidate { worker: Some(worker.clone()), ..self.announced_addr(worker)?.into() })
    }

    /// Applies the next message, removes the nodes that the followed node has not confirmed in time, or continues the search.
    async fn receive_update(&mut self, stream: &mut Streaming<Bytes>) -> Result<(), Status> {
        let expires_at = self.applier.next_timeout().map(Instant::from_std);
        let searches =
            (self.workers_per_round > 0 || self.forwarded.is_some()) && self.search.running.is_empty();
        let search_at = self.search.next.filter(|_| searches).map(|(at, _)| at);

        let events = tokio::select! {
            biased;
            item = stream.next() => {
                self.applier.handle_update(Instant::now().into_std(), decode_item(item)?).map_err(feed_error)?
            }
            () = sleep_until(expires_at.unwrap_or_else(Instant::now)), if expires_at.is_some() => {
                self.applier.handle_timeout()
            }
            () = sleep_until(search_at.unwrap_or_else(Instant::now)), if search_at.is_some() => {
                self.start_search();
                Vec::new()
            }
            Some(found) = self.search.running.join_next() => {
                self.found = found.ok().flatten();
                if self.found.is_some() {
                    return Err(feed_error("another node has a better list of workers"));
                }
                Vec::new()
            }
        };
        self.unpublished.extend(events);
        Ok(())
    }

    async fn publish(&mut self) -> Result<(), Status> {
        while let Some(mut event) = self.unpublished.front().cloned() {
            if let ClusterEvent::NodeFailed(node) = &event
                && node.rpc_addr.is_some()
            {
                self.failed_workers.truncate(FAILED_WORKERS_MAX - 1);
                self.failed_workers.push_front(node.clone());
                self.search.schedule(0);
            }
            if matches!(&event, ClusterEvent::TagsChanged(node) if node.tag(CUT_OFF_TAG).is_some()) {
                self.search.schedule(FIRST_ROUND_IF_CUT_OFF);
            }

            event.map_rpc_addr(|node| self.call_addr(node));
            self.send(SourceEvent::Cluster(event)).await?;
            self.unpublished.pop_front();
        }
        Ok(())
    }

    /// Asks the workers that have failed last, and the configured addresses that the list lacks. An isolated node reports no
    /// failures, so the search then also asks listed workers and addresses.
    fn start_search(&mut self) {
        let followed = FollowedList::of(&self.applier);

        // Announced addresses can start to work, and the rest of a cluster can become reachable, without any event in the feed.
        // The search therefore repeats its last round behind a port-forward, and at an isolated node.
        let round = self.search.next.map_or(0, |(_, round)| round) + 1;
        let is_endless = self.forwarded.is_some() || followed.is_cut_off;
        self.search.schedule(if is_endless { round.min(SEARCH_DELAYS.len() - 1) } else { round });

        let access = self.access.clone();
        let workers = self.applier.workers().filter_map(|worker| self.candidate(worker));
        if self.forwarded.is_some() {
            let nodes = fastrand::choose_multiple(workers, WORKERS_PER_ROUND);
            self.search.running.spawn(async move { access.find(nodes, |_| true).await });
            return;
        }

        let failed = self.failed_workers.iter().filter(|worker| !followed.workers.contains(&worker.id));
        let failed = failed.filter_map(|worker| self.candidate(worker));
        let mut nodes = Vec::from_iter(failed.take(WORKERS_PER_ROUND));

        let mut known_addrs = BTreeSet::new();
        if followed.is_cut_off {
            nodes.extend(fastrand::choose_multiple(workers, WORKERS_PER_ROUND));
        } else {
            known_addrs.extend(workers.filter_map(|worker| worker.address.socket_addr()));
        }

        let addresses = self.addresses.clone();
        self.search.running.spawn(async move {
            let missing =
                access.resolve(&addresses).await.into_iter().filter(|addr| !known_addrs.contains(addr));
            nodes.extend(
                fastrand::choose_multiple(missing, WORKERS_PER_ROUND).into_iter().map(Candidate::from),
            );

            access.find(nodes, |list| followed.is_worse_than(list)).await
        });
    }

    async fn send(&self, event: SourceEvent) -> Result<(), Status> {
        self.events.send(event).await.map_err(|_| feed_error("the registry was dropped"))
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

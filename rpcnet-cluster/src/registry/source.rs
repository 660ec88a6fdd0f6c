//! The source of the events that a registry applies.

use std::{
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use rpcnet::workspace::watch;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use uuid::Uuid;

use crate::{
    agent::{ClusterMembership, MembershipEvents},
    base::{ClusterEvent, Interface, NodeId},
};

/// A source of cluster events, which also accepts failure reports.
///
/// Implemented by cluster members, remote registries, static lists, and test doubles.
pub(crate) trait EventSource: Send + 'static {
    /// Whether the source can continue in another runtime. A node, or a stream of the program, has timers and sockets in its own.
    const IS_MOVABLE: bool = false;

    /// Returns the next event, or `None` if there are no more. The first events announce the current nodes. Cancel-safe.
    fn recv(&mut self) -> impl Future<Output = Option<SourceEvent>> + Send;

    /// Reports that this process could not reach a node, so that it is probed. Only a member can probe, so the default does nothing.
    fn report_failure(&mut self, _node: NodeId) {}

    /// Reports which server process a connection to the node leads to. Only sources that do not know the processes use it.
    fn handle_connected(&mut self, _node: NodeId, _process_id: Uuid) {}

    /// Restarts the tasks of a movable source in the current runtime.
    fn handle_moved(&mut self) {}

    /// Returns the channel for refreshes, if the source learns of changes only by asking for them.
    fn refresh_requests(&self) -> Option<RefreshRequests> {
        None
    }
}

/// Asks a source to read its list again. The source passes each request on in [`SourceEvent::Refreshed`].
pub(crate) type RefreshRequests = mpsc::Sender<oneshot::Sender<()>>;

/// A change of the list of nodes, or of its quality. Both are in one sequence, so that a reader never gets an incomplete list
/// that is marked as complete.
#[derive(Debug)]
pub(crate) enum SourceEvent {
    Cluster(ClusterEvent),
    /// The source expects further nodes soon.
    Loading,
    /// The source has received no changes since this time.
    Stale(Instant),
    /// Why the source cannot get a current list, for the errors of calls. `None` ends this.
    Problem(Option<Arc<str>>),
    /// The events so far contain the complete and current list. Ends `Loading` and `Stale`.
    Complete,
    /// The worker behind a port-forward, through which the reports of the others are read.
    Relay(Option<NodeId>),
    /// The events so far contain the list for these requests. They end when they are dropped.
    Refreshed(Vec<oneshot::Sender<()>>),
}

/// The events of this process's own node. Does not keep the node running, and ignores failure reports.
#[derive(Debug)]
pub(super) struct NodeEvents {
    events: MembershipEvents,
    is_node_loading: watch::Receiver<bool>,
    /// Whether the returned events have marked the list as loading.
    is_loading: bool,
}

impl NodeEvents {
    pub(super) fn new(cluster: &ClusterMembership) -> Self {
        Self { events: cluster.subscribe(), is_node_loading: cluster.watch_loading(), is_loading: false }
    }
}

impl EventSource for NodeEvents {
    async fn recv(&mut self) -> Option<SourceEvent> {
        if !self.is_loading && *self.is_node_loading.borrow() {
            self.is_loading = true;
            return Some(SourceEvent::Loading);
        }

        // The node publishes the members before it ends the loading, so they are in the same batch as `Complete` or earlier.
        tokio::select! {
            biased;
            event = self.events.recv() => event.map(SourceEvent::Cluster),
            Ok(_) = self.is_node_loading.wait_for(|is_loading| !is_loading), if self.is_loading => {
                self.is_loading = false;
                Some(SourceEvent::Complete)
            }
        }
    }
}

/// The events of this process's own node. Keeps the node running, and passes failure reports to it.
#[derive(Debug)]
pub(super) struct MembershipSource {
    events: NodeEvents,
    cluster: ClusterMembership,
}

impl MembershipSource {
    pub(super) fn new(cluster: &ClusterMembership) -> Self {
        Self { events: NodeEvents::new(cluster), cluster: cluster.clone() }
    }
}

impl EventSource for MembershipSource {
    async fn recv(&mut self) -> Option<SourceEvent> {
        let mut event = self.events.recv().await;
        if let Some(SourceEvent::Cluster(event)) = &mut event {
            let interface = Interface::of(self.cluster.local_addr());
            event.map_rpc_addr(|node| Some(interface.add_to(node.rpc_addr?)));
        }
        event
    }

    fn report_failure(&mut self, node: NodeId) {
        self.cluster.report_failure(node);
    }
}

/// Returns the events that are ready, without waiting.
pub(super) fn ready_events(source: &mut impl EventSource) -> Vec<SourceEvent> {
    let mut batch = Vec::new();
    drain_ready(source, &mut batch, &mut Context::from_waker(Waker::noop()));
    batch
}

/// Waits for at least one event and appends all events that are ready to `batch`. Returns `false` if there are no more.
///
/// Reading all ready events at once turns a complete view, such as after a lag, into a single update of the registry.
/// Cancel-safe: events that were read are in `batch`.
pub(super) async fn next_batch(source: &mut impl EventSource, batch: &mut Vec<SourceEvent>) -> bool {
    let Some(first) = source.recv().await else { return false };
    batch.push(first);
    poll_fn(|cx| {
        drain_ready(source, batch, cx);
        Poll::Ready(())
    })
    .await;
    true
}

fn drain_ready(source: &mut impl EventSource, batch: &mut Vec<SourceEvent>, cx: &mut Context<'_>) {
    while batch.len() < BATCH_MAX {
        // Not subject to tokio's cooperative budget. When the budget is used up, `recv` returns `Pending` although events
        // are ready, and the batch would end in the middle of a view.
        match pin!(tokio::task::unconstrained(source.recv())).poll(cx) {
            Poll::Ready(Some(event)) => batch.push(event),
            Poll::Ready(None) | Poll::Pending => return,
        }
    }
}

/// The maximum number of events per batch. Larger than any complete view, and a limit for a source that always has events.
const BATCH_MAX: usize = 16_384;

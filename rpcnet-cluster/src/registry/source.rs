//! The source of the events that a registry applies.

use std::{
    future::poll_fn,
    pin::pin,
    task::{Context, Poll, Waker},
};

use tokio::sync::watch;
use uuid::Uuid;

use crate::{
    agent::{ClusterMembership, MembershipEvents},
    membership::{ClusterEvent, NodeId},
};

/// A source of cluster events, which also accepts failure reports.
///
/// Implemented by cluster members, remote registries, static lists, and test doubles.
pub(crate) trait EventSource: Send + 'static {
    /// Returns the next event, or `None` if there are no more. The first events announce the current nodes. Cancel-safe.
    fn recv(&mut self) -> impl Future<Output = Option<ClusterEvent>> + Send;

    /// Called after the registry has applied all events that were returned so far.
    fn handle_applied(&mut self) {}

    /// Returns a receiver that is true while the first list of nodes is incomplete.
    fn watch_loading(&self) -> watch::Receiver<bool> {
        watch::channel(false).1
    }

    /// Reports that this process could not reach a node, so that it is probed.
    fn report_failure(&mut self, node: NodeId);

    /// Reports which server process a connection to the node leads to. Only sources that do not know the processes use it.
    fn handle_connected(&mut self, _node: NodeId, _process_id: Uuid) {}
}

/// The state of a node as observed by the calls of this process.
#[derive(Debug, Clone, Copy)]
pub(crate) enum NodeReport {
    /// Connecting or a call failed.
    Unreachable(NodeId),
    /// A connection is open. Contains the random id of the server process.
    Connected(NodeId, Uuid),
}

/// The events of this process's own node. Keeps the node running.
#[derive(Debug)]
pub(super) struct MembershipSource {
    events: MembershipEvents,
    cluster: ClusterMembership,
}

impl MembershipSource {
    pub(super) fn new(cluster: &ClusterMembership) -> Self {
        Self { events: cluster.subscribe(), cluster: cluster.clone() }
    }
}

impl EventSource for MembershipSource {
    async fn recv(&mut self) -> Option<ClusterEvent> {
        self.events.recv().await
    }

    fn report_failure(&mut self, node: NodeId) {
        self.cluster.report_failure(node);
    }
}

/// Returns the events that are ready, without waiting.
pub(super) fn ready_events(source: &mut impl EventSource) -> Vec<ClusterEvent> {
    let mut batch = Vec::new();
    drain_ready(source, &mut batch, &mut Context::from_waker(Waker::noop()));
    batch
}

/// Waits for at least one event and appends all events that are ready to `batch`. Returns `false` if there are no more.
///
/// Reading all ready events at once turns a complete view, such as after a lag, into a single update of the registry.
/// Cancel-safe: events that were read are in `batch`.
pub(super) async fn next_batch(source: &mut impl EventSource, batch: &mut Vec<ClusterEvent>) -> bool {
    let Some(first) = source.recv().await else { return false };
    batch.push(first);
    poll_fn(|cx| {
        drain_ready(source, batch, cx);
        Poll::Ready(())
    })
    .await;
    true
}

fn drain_ready(source: &mut impl EventSource, batch: &mut Vec<ClusterEvent>, cx: &mut Context<'_>) {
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

//! The event source of a static list: its addresses, and those of its DNS names.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, oneshot},
    task::{JoinError, JoinSet},
    time::Instant,
};
use uuid::Uuid;

use super::{
    super::source::{EventSource, RefreshRequests, SourceEvent},
    worker_list::{WorkerList, node_at},
};
use crate::{
    agent::{
        resolver::{ResolveResult, Resolver, lookup},
        seeds::Seeds,
    },
    base::{Node, NodeId},
};

/// The interval of lookups. Only they show the workers that an autoscaler has added.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct StaticSource {
    seeds: Seeds,
    tags: Arc<BTreeMap<String, String>>,
    capacity: Option<u32>,
    workers: WorkerList,
    resolver: Arc<dyn Resolver>,
    /// The running lookups. Stored here, so that cancelling [`recv`](EventSource::recv) does not repeat them.
    pending_lookups: JoinSet<ResolveResult>,
    /// Whether the returned events have marked the list as loading.
    is_loading: bool,
    /// The problem that the returned events have reported.
    problem: Option<String>,
    refresh_requests: RefreshRequests,
    received_requests: mpsc::Receiver<oneshot::Sender<()>>,
    /// The requests that wait for the running lookups.
    waiting_requests: Vec<oneshot::Sender<()>>,
}

impl StaticSource {
    pub(super) fn new(
        names: Vec<String>,
        tags: BTreeMap<String, String>,
        capacity: Option<u32>,
        resolver: Arc<dyn Resolver>,
    ) -> Self {
        let (refresh_requests, received_requests) = mpsc::channel(1);
        let mut source = Self {
            seeds: Seeds::new(names),
            tags: Arc::new(tags),
            capacity,
            workers: WorkerList::default(),
            resolver,
            pending_lookups: JoinSet::new(),
            is_loading: false,
            problem: None,
            refresh_requests,
            received_requests,
            waiting_requests: Vec::new(),
        };
        source.seeds.resolve_interval = RESOLVE_INTERVAL;
        source.update_workers();
        source
    }

    fn update_workers(&mut self) {
        let node = |addr| Node {
            capacity: self.capacity,
            ..node_at(addr, self.seeds.display_name(addr), Arc::clone(&self.tags))
        };

        let nodes = self.seeds.addrs().into_iter().map(node).collect();
        self.workers.handle_list(nodes);
    }
}

impl EventSource for StaticSource {
    const IS_MOVABLE: bool = true;

    async fn recv(&mut self) -> Option<SourceEvent> {
        loop {
            if let Some(event) = self.workers.poll_event() {
                return Some(SourceEvent::Cluster(event));
            }

            for name in self.seeds.take_due_names() {
                self.pending_lookups.spawn(lookup(Arc::clone(&self.resolver), name));
            }

            if self.problem != self.seeds.lookup_error() {
                self.problem = self.seeds.lookup_error();
                return Some(SourceEvent::Problem(self.problem.as_deref().map(Arc::from)));
            }
            if self.is_loading != self.seeds.expects_new_addrs() {
                self.is_loading = !self.is_loading;
                return Some(if self.is_loading { SourceEvent::Loading } else { SourceEvent::Complete });
            }
            if !self.waiting_requests.is_empty() && !self.seeds.is_resolving() {
                return Some(SourceEvent::Refreshed(std::mem::take(&mut self.waiting_requests)));
            }

            let resolve_at = self.seeds.next_timeout();
            tokio::select! {
                biased;
                Some(resolved) = self.pending_lookups.join_next() => {
                    // A runtime that shuts down cancels its tasks in any order. The lookup is repeated after a move.
                    if resolved.as_ref().is_err_and(JoinError::is_cancelled) {
                        continue;
                    }

                    self.seeds.handle_resolved(resolved.expect("a lookup does not panic"));
                    self.update_workers();
                }
                Some(request) = self.received_requests.recv() => {
                    self.waiting_requests.retain(|request| !request.is_closed());
                    self.waiting_requests.push(request);
                    self.seeds.refresh();
                }
                () = tokio::time::sleep_until(resolve_at.unwrap_or_else(Instant::now)), if resolve_at.is_some() => {}
            }
        }
    }

    /// Resolves the DNS name of a failed worker again, because its address may have changed.
    fn report_failure(&mut self, node: NodeId) {
        if let Some(addr) = self.workers.handle_unreachable(node) {
            self.seeds.handle_unreachable(addr);
        }
    }

    fn handle_connected(&mut self, node: NodeId, process_id: Uuid) {
        self.workers.handle_connected(node, process_id);
    }

    fn handle_moved(&mut self) {
        self.pending_lookups = JoinSet::new();
        self.seeds.restart_lookups();
    }

    fn refresh_requests(&self) -> Option<RefreshRequests> {
        Some(self.refresh_requests.clone())
    }
}

impl fmt::Debug for StaticSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StaticSource").field("seeds", &self.seeds).finish_non_exhaustive()
    }
}

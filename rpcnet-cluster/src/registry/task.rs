//! The task that keeps a registry up to date.

use std::{sync::Arc, time::Duration};

use rpcnet::workspace::{Movable, SharedTask, task};
use tokio::{sync::mpsc, time::Instant};

use super::{
    events::{RegistryPublisher, RegistryReader, registry_channel},
    failed_workers::FailedWorkers,
    source::{EventSource, SourceEvent, next_batch, ready_events},
    state::{RegistryState, Snapshot},
    worker::Worker,
};
use crate::{balance::needs_subset, base::NodeId, endpoint::NodeReport};

/// In a large cluster: the time without calls after which a connection is closed, and the interval of this check.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The background task that applies events and publishes the result.
pub(super) struct RegistryTask<S> {
    source: S,
    received_reports: mpsc::Receiver<NodeReport>,
    state: RegistryState,
    failed_workers: FailedWorkers,
    publisher: RegistryPublisher,
    subset_size: usize,
    is_loading: bool,
    stale_since: Option<std::time::Instant>,
}

impl<S: EventSource> RegistryTask<S> {
    /// Applies the events that `source` already has, and spawns the task for the further ones.
    pub(super) fn spawn(
        mut source: S,
        state: RegistryState,
        subset_size: usize,
        received_reports: mpsc::Receiver<NodeReport>,
    ) -> RegistryReader {
        let (publisher, mut reader) = registry_channel();
        let events = ready_events(&mut source);
        let mut task = Self {
            source,
            received_reports,
            state,
            failed_workers: FailedWorkers::default(),
            publisher,
            subset_size,
            is_loading: false,
            stale_since: None,
        };
        task.apply_events(events);

        if S::IS_MOVABLE {
            reader.task = Some(Arc::new(SharedTask::spawn(task)));
        } else {
            task::spawn(async move { task.run().await });
        }
        reader
    }

    /// Closes the connections that remain from earlier subsets and from broadcasts. Keeps the `subset_size` most recently used
    /// ones, so that a client with few calls does not connect for each of them.
    fn close_idle_connections(&self) {
        let (snapshot, now) = (self.publisher.snapshot(), Instant::now().into_std());
        let mut connected: Vec<_> = (snapshot.workers.iter().map(Worker::endpoint))
            .filter(|endpoint| endpoint.channel().is_connected())
            .map(|endpoint| (endpoint.load().snapshot(now, None).idle.unwrap_or(Duration::MAX), endpoint))
            .collect();
        connected.sort_by_key(|(idle, _)| *idle);
        for (_, endpoint) in connected.iter().skip(self.subset_size).filter(|(idle, _)| *idle >= IDLE_TIMEOUT)
        {
            endpoint.load().run_if_idle(|| endpoint.channel().disconnect());
        }
    }

    /// Applies events and then publishes them, so that subscribers see the new state.
    fn apply_events(&mut self, events: Vec<SourceEvent>) {
        let now = Instant::now().into_std();
        let mut cluster_events = Vec::with_capacity(events.len());
        let mut refresh_requests = Vec::new();
        let before = self.publisher.snapshot();
        let mut relay = before.relay;
        let mut problem = before.problem.clone();

        for event in events {
            match event {
                SourceEvent::Cluster(event) => {
                    self.state.apply(&event);
                    self.failed_workers.apply(&event, now);
                    cluster_events.push(event);
                }
                SourceEvent::Loading => self.is_loading = true,
                SourceEvent::Stale(since) => self.stale_since = Some(since.into_std()),
                SourceEvent::Complete => {
                    self.is_loading = false;
                    self.stale_since = None;
                }
                SourceEvent::Problem(text) => problem = text,
                SourceEvent::Relay(worker) => relay = worker,
                SourceEvent::Refreshed(requests) => refresh_requests.extend(requests),
            }
        }

        let mut snapshot = Snapshot {
            failed_workers: self.failed_workers.list(),
            is_loading: self.is_loading,
            stale_since: self.stale_since,
            relay,
            problem,
            ..self.state.snapshot()
        };

        snapshot.departed = departed_workers(&before, &snapshot);
        mark_appeared_workers(&before, &snapshot, now);
        begin_slow_starts(&before, &snapshot, now);
        snapshot.workers.iter().for_each(|worker| worker.endpoint().set_draining(worker.is_draining()));
        self.publisher.publish(snapshot, cluster_events);
        drop(refresh_requests);
    }
}

impl<S: EventSource> Movable for RegistryTask<S> {
    /// Runs until the source ends or the last reader is dropped.
    async fn run(&mut self) {
        // Declared outside of `select!`, so that no event is lost when another branch completes first.
        let mut batch = Vec::new();
        let mut idle_check_at = Instant::now() + IDLE_TIMEOUT;
        loop {
            let is_large = needs_subset(self.publisher.snapshot().workers.len(), self.subset_size);
            tokio::select! {
                biased;
                has_events = next_batch(&mut self.source, &mut batch) => {
                    if !has_events {
                        // No further workers can follow.
                        self.is_loading = false;
                        self.apply_events(Vec::new());
                        break;
                    }
                    self.apply_events(std::mem::take(&mut batch));
                }
                Some(report) = self.received_reports.recv() => match report {
                    NodeReport::Unreachable(node) => self.source.report_failure(node),
                    NodeReport::Connected(node, process_id) => self.source.handle_connected(node, process_id),
                },
                () = tokio::time::sleep_until(idle_check_at), if is_large => {
                    self.close_idle_connections();
                    idle_check_at = Instant::now() + IDLE_TIMEOUT;
                }
                () = self.publisher.closed() => break,
            }
        }
    }

    fn handle_moved(&mut self) {
        self.source.handle_moved();
    }
}

/// Adds the workers that `after` lacks to those that have departed.
fn departed_workers(before: &Snapshot, after: &Snapshot) -> Arc<[NodeId]> {
    /// Enough for the deployment of a large cluster.
    const DEPARTED_MAX: usize = 1024;

    let mut lost =
        before.workers.iter().map(|worker| worker.id).filter(|id| !has_worker(after, *id)).peekable();
    if lost.peek().is_none() {
        return Arc::clone(&before.departed);
    }

    let departed: Vec<_> = before.departed.iter().copied().chain(lost).collect();
    departed[departed.len().saturating_sub(DEPARTED_MAX)..].into()
}

fn has_worker(snapshot: &Snapshot, id: NodeId) -> bool {
    snapshot.workers.binary_search_by_key(&id, |worker| worker.id).is_ok()
}

/// Begins the slow start of the workers that take calls in `after`, but not in `before`. A worker that is starting has the tag of a
/// draining one.
fn begin_slow_starts(before: &Snapshot, after: &Snapshot, now: std::time::Instant) {
    let takes_calls = |worker: &Worker| worker.is_ready() && !worker.is_draining();

    for worker in after.workers.iter().filter(|worker| takes_calls(worker)) {
        let index = before.workers.binary_search_by_key(&worker.id, |worker| worker.id);
        if !index.is_ok_and(|index| takes_calls(&before.workers[index])) {
            worker.endpoint().load().handle_announced(now);
        }
    }
}

/// Marks the workers that `after` adds. A process can be much older, for example if the cluster has reported it as failed for a while.
fn mark_appeared_workers(before: &Snapshot, after: &Snapshot, now: std::time::Instant) {
    if before.is_loading || before.workers.is_empty() {
        return;
    }

    let is_new = |worker: &&Worker| !has_worker(before, worker.id);
    after.workers.iter().filter(is_new).for_each(|worker| worker.endpoint().handle_appeared(now));
}

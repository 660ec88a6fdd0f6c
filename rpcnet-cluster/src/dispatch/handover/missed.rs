//! Reports to a worker that request ids have passed it by, as soon as it can be reached again.
//!
//! It has no notes of them, and other clients may not have noticed its absence. After the report, it runs a request only for
//! a client that has asked the next workers.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use rpcnet::{
    CacheLimits, CallOptions, Request,
    workspace::{FailureKind, Handover, HandoverStep, ServerRecords, task, watch},
};
use tokio::{task::JoinHandle, time::Instant};
use uuid::Uuid;

use super::query;
use crate::{
    base::{NodeId, add_clamped},
    dispatch::{attempt_recorder::now, call::Call},
    registry::{MissedWorkers, Snapshot},
};

/// The time between two tries, and between two reports to the same worker.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// The time after which a report is repeated if it ends before the last record expires. Such a report lasts at least 3 min.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The result of one try to report.
enum Delivery {
    Failed,
    /// The report ends before the last record expires.
    Partial,
    /// The report lasts long enough, or the worker needs none.
    Complete,
}

/// The task that reports to one worker.
struct Report {
    worker: NodeId,
    /// Weak, so that the task ends with its registry.
    pending: Weak<MissedWorkers>,
    registry: watch::Receiver<Arc<Snapshot>>,
    request: Request,
    /// The records of the worker that has got the request instead.
    records: Uuid,
}

/// Reports in the background that this call goes to a worker with these `records`, without a note on `workers`.
pub(super) fn report_missed(call: &Call<'_>, workers: Vec<NodeId>, records: &ServerRecords) {
    if workers.is_empty() {
        return;
    }

    let window = records.terms.map_or(CacheLimits::default().window, |terms| terms.window);
    let until = add_clamped(now(), Handover::record_lifetime(window, call.timeout()));

    let mut pending = call.shared.registry.missed_workers().lock();
    for worker in workers {
        match pending.get_mut(&worker) {
            // A task ends early if its runtime is shut down.
            Some((latest, task)) if !task.is_finished() => {
                *latest = until.max(*latest + Duration::from_nanos(1));
            }
            _ => _ = pending.insert(worker, (until, spawn_report(call, worker, records.id))),
        }
    }
}

fn spawn_report(call: &Call<'_>, worker: NodeId, records: Uuid) -> JoinHandle<()> {
    let request = Request::untyped(&call.request.name, Bytes::new(), CallOptions::new());
    let request = Request { request_id: call.request.request_id, ..request };

    let registry = &call.shared.registry;
    let pending = Arc::downgrade(registry.missed_workers());
    task::spawn(Report { worker, pending, registry: registry.watch(), request, records }.run())
}

impl Report {
    /// Tries until the worker has a report that lasts as long as the records of the calls that have missed it, or these have expired.
    async fn run(mut self) {
        let mut reported = None;
        let mut partial: Option<(std::time::Instant, std::time::Instant)> = None;
        while let Some(until) = self.next_due(reported) {
            if partial.is_none_or(|(sent_for, repeat_at)| sent_for != until || repeat_at <= now()) {
                match self.send(until).await {
                    Delivery::Failed => {}
                    Delivery::Partial => partial = Some((until, now() + REPEAT_INTERVAL)),
                    Delivery::Complete => reported = Some(until),
                }
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }

    /// Returns when the last record expires, unless this time is `reported` or has passed. Then it ends the report.
    fn next_due(&self, reported: Option<std::time::Instant>) -> Option<std::time::Instant> {
        let pending = self.pending.upgrade()?;
        let mut pending = pending.lock();

        let (until, _) = *pending.get(&self.worker)?;
        if Some(until) == reported || until <= now() {
            pending.remove(&self.worker);
            return None;
        }
        Some(until)
    }

    /// Reports that other workers can have records until this time.
    async fn send(&mut self, until: std::time::Instant) -> Delivery {
        let endpoint = {
            let workers = &self.registry.borrow().workers;
            let index = workers.binary_search_by_key(&self.worker, |worker| worker.id);
            index.ok().map(|index| Arc::clone(workers[index].endpoint()))
        };
        let Some(endpoint) = endpoint.filter(|endpoint| !endpoint.is_unreachable(now())) else {
            return Delivery::Failed;
        };

        let deadline = Instant::now() + CallOptions::TIMEOUT_DEFAULT;
        let Ok(records) = query::connect(&endpoint, deadline).await else { return Delivery::Failed };
        let Some(terms) = records.terms.filter(|_| records.id != self.records) else {
            return Delivery::Complete;
        };

        // The worker derives the lifetime of the report from its timeout.
        let lifetime_min = Handover::record_lifetime(terms.window, Duration::ZERO);
        let needed = until.saturating_duration_since(now()).saturating_sub(lifetime_min);
        let timeout = needed.clamp(CallOptions::TIMEOUT_DEFAULT, Handover::UNVERIFIED_TIMEOUT_MAX);

        let handover = Handover { turn: 0, step: HandoverStep::Missed };
        let options = CallOptions::new().timeout(timeout);
        let request = Request { options, ..self.request.clone_without_items() };

        let result = endpoint.channel().invoke_attempt(request, handover.into()).await;
        if !result.is_err_and(|failure| matches!(failure.kind, FailureKind::Note(_))) {
            Delivery::Failed
        } else if timeout < needed {
            Delivery::Partial
        } else {
            Delivery::Complete
        }
    }
}

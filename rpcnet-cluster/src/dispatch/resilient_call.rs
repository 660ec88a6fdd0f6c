//! Runs one call of a resilient client: executes the decisions of its retry schedule.

use std::{sync::Arc, time::Duration};

use rpcnet::{
    Code, Executed, Idempotency, Reason, Request, Response, Status,
    private::{CallSpan, DeadlineOrigin},
};
use tokio::{sync::watch, time::Instant};

use super::{
    breaker::max_ejection_override,
    call_report::ReportBuilder,
    eligibility::EndpointStatus,
    endpoint::Endpoint,
    failed_attempts::FailedAttempts,
    load_shedding::is_below_max_load,
    replayable_body::ReplayableBody,
    resilient_client::ClientShared,
    retry::{GiveUpReason, RetryDecision, RetryPolicy, RetrySchedule, add_clamped},
    settings::CallPolicy,
    span,
};
use crate::{
    balance::{PickScope, hash_key, pick_by_request_id},
    metrics,
    registry::{Snapshot, Worker},
};

/// A running call.
pub(super) struct ResilientCall<'a> {
    pub(super) shared: &'a ClientShared,
    pub(super) request: &'a mut Request,
    started_at: Instant,
    deadline_origin: DeadlineOrigin,
    pub(super) policy: &'a CallPolicy,
    pub(super) schedule: RetrySchedule,
    pub(super) failed_attempts: FailedAttempts,
    pub(super) streaming: Option<StreamingParts>,
    pub(super) span: CallSpan,
    /// The number of attempts started.
    pub(super) attempt_count: u32,
    /// When the first attempt started that ended without a response.
    pub(super) unresponsive_since: Option<Instant>,
    pub(super) report_builder: Option<&'a mut ReportBuilder>,
}

/// The additional state of a call with streams.
#[derive(Clone)]
pub(super) struct StreamingParts {
    pub(super) request_body: ReplayableBody,
    /// When the streams must end. `None` means no deadline.
    pub(super) deadline: Option<Instant>,
}

/// The workers that can get the next attempt of a call.
#[derive(Default)]
pub(super) struct AvailableWorkers<'a> {
    workers: Vec<&'a Worker>,
    pub(super) statuses: Vec<EndpointStatus>,
    is_subset: bool,
}

/// Why none of the matching workers can get a call.
pub(super) enum Unavailable {
    /// All workers that are not ejected have reached `load_max`.
    Busy { worker_count: usize, ejected_count: usize },
    /// All workers have rejected the method as unknown.
    MissingMethod,
}

/// The next step of a call, with the selected worker.
enum CallStep {
    Attempt { endpoint: Arc<Endpoint>, deadline: Instant },
    Wait { until: Instant },
    Fail(Status),
}

impl<'a> ResilientCall<'a> {
    /// Starts a call and its deadline.
    #[inline]
    pub(super) fn new(
        shared: &'a ClientShared,
        request: &'a mut Request,
        started_at: Instant,
        policy: &'a CallPolicy,
        report_builder: Option<&'a mut ReportBuilder>,
    ) -> Self {
        if request.options.get_wait_for_ready() {
            // The channel of a stopped worker would keep the call until its deadline.
            request.options = std::mem::take(&mut request.options).wait_for_ready(false);
        }
        let (deadline, deadline_origin) = request.deadline_with_origin(started_at.into_std());
        let streaming = request.streaming.then(|| StreamingParts {
            request_body: ReplayableBody::new(request.items.take()),
            deadline: deadline.map(Instant::from_std),
        });
        let retry_policy = RetryPolicy {
            attempts_max: policy.attempts_max,
            wait_for_ready: policy.ready_timeout,
            backoff: shared.settings.backoff,
        };
        let deadline = deadline.unwrap_or_else(|| add_clamped(started_at.into_std(), Duration::MAX));
        // `None` for a call without request id, and for the first call with its request id.
        let first_target = request.tracking_id().and_then(|id| shared.request_ids.first_target(id));
        let schedule = RetrySchedule::new(started_at.into_std(), deadline, request.idempotency, retry_policy)
            .pin_to(first_target);
        shared.budget.lock().deposit(started_at.into_std());
        let failed_attempts = FailedAttempts::default();
        let span = span::call_span(request, Some(deadline.into()));
        Self {
            shared,
            request,
            started_at,
            deadline_origin,
            policy,
            schedule,
            failed_attempts,
            streaming,
            span,
            attempt_count: 0,
            unresponsive_since: None,
            report_builder,
        }
    }

    /// Runs the call to its end.
    pub(super) async fn run(&mut self) -> Result<Response, Status> {
        let mut now = self.started_at;
        loop {
            // Read for each step: the registry may have changed since the last one.
            let snapshot = self.shared.registry.snapshot();
            match self.next_step(now.into_std(), &snapshot) {
                CallStep::Attempt { endpoint, deadline } => {
                    // A long call must not keep the connections of all workers of the snapshot open.
                    drop(snapshot);
                    if let Some(response) = self.run_attempt(endpoint, now, deadline).await {
                        return self.finish(Ok(response));
                    }
                }
                CallStep::Wait { until } => {
                    wait_for_change(self.shared.registry.watch(), snapshot, until).await;
                    if let Some(report) = &mut self.report_builder {
                        report.add_wait(now.elapsed());
                    }
                }
                CallStep::Fail(status) => return self.finish(Err(status)),
            }
            now = Instant::now();
        }
    }

    fn finish(&mut self, result: Result<Response, Status>) -> Result<Response, Status> {
        let result = self.deadline_origin.explain_result(result);
        self.span.span().record("rpcnet.attempts", i64::from(self.attempt_count));
        self.span.finish(&result);
        result
    }

    fn next_step(&mut self, now: std::time::Instant, snapshot: &Arc<Snapshot>) -> CallStep {
        if let Some(worker) = self.pick_first_worker(now, snapshot) {
            let deadline = Instant::from_std(self.schedule.attempt_deadline(now));
            return CallStep::Attempt { endpoint: Arc::clone(worker.endpoint()), deadline };
        }
        let workers = match self.available_workers(now, snapshot) {
            Ok(workers) => workers,
            Err(Unavailable::Busy { worker_count, ejected_count }) => {
                return CallStep::Fail(self.shed_error(worker_count, ejected_count));
            }
            Err(Unavailable::MissingMethod) => {
                self.schedule.handle_method_missing();
                AvailableWorkers::default()
            }
        };
        match self.schedule.next_decision(now, &workers.statuses) {
            RetryDecision::Attempt { indexes, deadline } => {
                let endpoint = self.pick_endpoint(now, &workers, &indexes);
                CallStep::Attempt { endpoint, deadline: Instant::from_std(deadline) }
            }
            RetryDecision::Wait { until } => CallStep::Wait { until: Instant::from_std(until) },
            RetryDecision::GiveUp(reason) => CallStep::Fail(self.give_up_error(reason, snapshot)),
        }
    }

    /// Selects a healthy worker in constant time for a call that starts now. Returns `None` if the call needs a list of workers.
    fn pick_first_worker<'w>(
        &self,
        now: std::time::Instant,
        snapshot: &'w Arc<Snapshot>,
    ) -> Option<&'w Worker> {
        if !self.schedule.can_start_first_attempt(now) || self.scope() != PickScope::Sample {
            return None;
        }
        let is_suitable = |worker: &Worker| self.may_have_method(worker) && self.has_room(worker);
        self.shared.selection.pick_by_sampling(now, snapshot, self.request.method, is_suitable)
    }

    /// Returns whether a call without a deadline has waited too long for capacity. The limit is the same as in a
    /// [`rpcnet::Channel`].
    pub(super) fn has_capacity_wait_expired(&self) -> bool {
        self.request.wait_for_capacity
            && self.streaming.as_ref().is_some_and(|streams| streams.deadline.is_none())
            && self.started_at.elapsed() >= rpcnet::CallOptions::TIMEOUT_DEFAULT
    }

    fn scope(&self) -> PickScope {
        match self.request.request_id {
            // All clients must select the same worker for a request id.
            Some(_) => PickScope::All,
            None => self.shared.registry.balancer().scope(self.policy.affinity.is_some()),
        }
    }

    fn may_have_method(&self, worker: &Worker) -> bool {
        !worker.endpoint().lacks_method(self.request.method)
    }

    fn has_room(&self, worker: &Worker) -> bool {
        self.policy
            .load_max
            .is_none_or(|load_max| is_below_max_load(worker.in_flight(), worker.capacity, load_max))
    }

    /// Returns the workers that may have the method and are below `load_max`. In a large cluster, returns a subset of those that
    /// are healthy and untried, if there are any.
    pub(super) fn available_workers<'w>(
        &self,
        now: std::time::Instant,
        snapshot: &'w Arc<Snapshot>,
    ) -> Result<AvailableWorkers<'w>, Unavailable> {
        let (selection, worker_at) = (&self.shared.selection, |index: &usize| &snapshot.workers[*index]);
        let is_suitable = |worker: &Worker| {
            !self.schedule.has_tried(worker.instance())
                && self.may_have_method(worker)
                && self.has_room(worker)
        };
        if self.scope() != PickScope::All
            && let Some(subset) = selection.subset_indexes(now, snapshot, is_suitable)
        {
            let workers: Vec<_> = subset.iter().map(worker_at).collect();
            return Ok(AvailableWorkers {
                statuses: endpoint_statuses(now, &workers),
                workers,
                is_subset: true,
            });
        }
        let matching = selection.matching_indexes(now, snapshot);
        let mut workers: Vec<_> = matching.iter().map(worker_at).collect();
        workers.retain(|worker| self.may_have_method(worker));
        if workers.is_empty() && !matching.is_empty() {
            return Err(Unavailable::MissingMethod);
        }
        if let Some(pinned) = self.schedule.pinned_to() {
            // A draining worker gets no new calls, but returns the results of its earlier ones.
            let is_pinned = |worker: &&Worker| worker.instance() == pinned && worker.is_draining();
            workers.extend(snapshot.workers.iter().find(is_pinned));
        }
        self.apply_load_max(AvailableWorkers {
            statuses: endpoint_statuses(now, &workers),
            workers,
            is_subset: false,
        })
    }

    /// Removes the workers that have reached `load_max`. Returns an error if at least one worker is not ejected and all such
    /// workers have reached it.
    ///
    /// A keyed call keeps all workers if any of them is below `load_max`, because only one worker may know the result of its
    /// earlier attempt.
    fn apply_load_max<'w>(
        &self,
        mut available: AvailableWorkers<'w>,
    ) -> Result<AvailableWorkers<'w>, Unavailable> {
        if self.policy.load_max.is_none() {
            return Ok(available);
        }
        let AvailableWorkers { workers, statuses, .. } = &available;
        let (with_room, their_statuses): (Vec<&Worker>, Vec<EndpointStatus>) =
            workers.iter().zip(statuses).filter(|(worker, _)| self.has_room(worker)).unzip();
        let ejected_count = statuses.iter().filter(|status| status.ejected).count();
        if ejected_count < workers.len() && their_statuses.iter().all(|status| status.ejected) {
            return Err(Unavailable::Busy { worker_count: workers.len(), ejected_count });
        }
        if self.request.idempotency != Idempotency::Keyed {
            (available.workers, available.statuses) = (with_room, their_statuses);
        }
        Ok(available)
    }

    /// Returns the error of a call that is not sent, or not retried, because all workers have reached `load_max`.
    fn shed_error(&mut self, worker_count: usize, ejected_count: usize) -> Status {
        metrics::record_load_shed();
        let load_max = self.policy.load_max.unwrap_or_default();
        let failed = std::mem::take(&mut self.failed_attempts);
        let each_has = if ejected_count > 0 { "is ejected or has" } else { "has" };
        let tried = if failed.count() > 0 { format!("; tried before: {failed}") } else { String::new() };
        let message = format!(
            "{}: shed, because each of the {worker_count} workers {each_has} as many calls in flight as `load_max` \
             ({load_max} of its capacity) allows{tried}",
            self.request.name
        );
        Status::new(Reason::Overloaded, self.schedule.executed(), message).caused_by(failed)
    }

    /// Selects one of the available workers with these indexes.
    pub(super) fn pick_endpoint(
        &self,
        now: std::time::Instant,
        available: &AvailableWorkers<'_>,
        indexes: &[usize],
    ) -> Arc<Endpoint> {
        let candidates: Vec<_> =
            indexes.iter().map(|index| available.workers[*index].candidate(now)).collect();
        let picked = match (self.request.idempotency, self.request.request_id) {
            (Idempotency::Keyed, Some(id)) => pick_by_request_id(id, &candidates),
            _ if available.is_subset => self.shared.selection.lock().picker.pick_in_subset(&candidates),
            _ => self.shared.selection.lock().picker.pick(&candidates, self.affinity_key()),
        };
        Arc::clone(available.workers[indexes[picked]].endpoint())
    }

    /// Returns the key for load balancing: that of the client, or the hash of the request id.
    fn affinity_key(&self) -> Option<u64> {
        match (self.policy.affinity, self.request.request_id) {
            (Some(key), _) => Some(key),
            (None, Some(id)) => Some(hash_key(id.as_bytes())),
            (None, None) => None,
        }
    }

    fn give_up_error(&mut self, reason: GiveUpReason, snapshot: &Snapshot) -> Status {
        let (call, executed) = (&self.request.name, self.schedule.executed());
        if reason == GiveUpReason::BudgetExhausted {
            metrics::record_budget_exhausted();
        }
        let failed = std::mem::take(&mut self.failed_attempts);
        if reason == GiveUpReason::DeadlineExceeded && now() >= self.schedule.deadline() {
            return failed.into_deadline_status(call, executed);
        }
        if reason == GiveUpReason::MissingMethod && failed.count() == 0 {
            let message = format!(
                "{call}: no worker has the method: each has rejected an earlier call; check its name and the selector, or \
                 update the workers"
            );
            return Status::new(Reason::UnknownMethod, Executed::No, message);
        }
        let no_workers = || {
            Status::with_code(
                Code::Unavailable,
                crate::reason::NO_WORKERS,
                Executed::No,
                self.no_workers_message(snapshot),
            )
        };
        failed.into_status(reason, executed).unwrap_or_else(no_workers)
    }

    fn no_workers_message(&self, snapshot: &Snapshot) -> String {
        let problem = match self.shared.selection.selector() {
            Some(selector) => format!("no worker matches `{selector}`"),
            None => "no worker is available".to_owned(),
        };
        let draining = snapshot.workers.iter().filter(|worker| worker.is_draining()).count();
        let draining = if draining > 0 { format!(" ({draining} draining)") } else { String::new() };
        format!(
            "{}: {problem}, after waiting for {}; nodes known to the registry: {}, workers: {}{draining}",
            self.request.name,
            self.describe_wait(),
            snapshot.nodes.len(),
            snapshot.workers.len()
        )
    }

    /// Describes how long the call waited, and which limit ended the wait.
    fn describe_wait(&self) -> String {
        let waited = self.started_at.elapsed();
        if waited >= self.policy.ready_timeout {
            return format!("{:?} (`ready_timeout`)", self.policy.ready_timeout);
        }
        // Rounded to milliseconds.
        let waited = Duration::from_millis(waited.as_millis().try_into().unwrap_or(u64::MAX));
        format!("{waited:?} (the call's deadline; `ready_timeout` is {:?})", self.policy.ready_timeout)
    }
}

pub(super) fn now() -> std::time::Instant {
    Instant::now().into_std()
}

/// Returns the status of each worker. At most a third of them stays ejected because of failed calls.
fn endpoint_statuses(now: std::time::Instant, workers: &[&Worker]) -> Vec<EndpointStatus> {
    let mut statuses: Vec<EndpointStatus> =
        workers.iter().map(|worker| worker.endpoint_status(now)).collect();
    if statuses.iter().any(|status| status.ejected) {
        let is_failing =
            |(worker, status): (&&Worker, &EndpointStatus)| status.ejected && worker.endpoint().is_failing();
        let failing: Vec<bool> = workers.iter().zip(&statuses).map(is_failing).collect();
        let otherwise_ejected: Vec<bool> =
            statuses.iter().zip(&failing).map(|(status, failing)| status.ejected && !failing).collect();
        max_ejection_override(&failing, &otherwise_ejected)
            .into_iter()
            .for_each(|index| statuses[index].ejected = false);
    }
    statuses
}

/// Waits until `deadline` or until the registry differs from `snapshot`.
async fn wait_for_change(
    mut registry: watch::Receiver<Arc<Snapshot>>,
    snapshot: Arc<Snapshot>,
    deadline: Instant,
) {
    let changed = !Arc::ptr_eq(&registry.borrow_and_update(), &snapshot);
    // The wait must not keep the connections of workers that leave open.
    drop(snapshot);
    if changed {
        return;
    }
    let changed = async {
        if registry.changed().await.is_err() {
            // The source of the registry has ended. The last snapshot stays valid.
            std::future::pending::<()>().await;
        }
    };
    let _ = tokio::time::timeout_at(deadline, changed).await;
}

//! Runs one call of a resilient client: executes the decisions of its retry schedule.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use rpcnet::{
    Code, Executed, Idempotency, Reason, Request, Response, ResponseKind, Status,
    private::{
        CallSpan, DeadlineOrigin, ReplayableBody,
        plain_json::{self, ErrorDetails},
        service_of,
        text::Printable,
    },
};
use tokio::{sync::watch, time::Instant};

use super::{
    attempt_recorder::Routing,
    attempts::AttemptLog,
    load_shedding::is_below_max_load,
    methods::MethodRecord,
    resilient_client::ClientShared,
    retry::{GiveUpReason, RetryDecision, RetryPolicy, RetrySchedule},
    settings::CallPolicy,
    span,
};
use crate::{
    balance::{PickScope, hash_key, pick_by_request_id},
    base::add_clamped,
    endpoint::{Endpoint, EndpointStatus},
    health::{Admission, HealthKey, Preference},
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
    pub(super) log: AttemptLog,
    /// The last error that a method has marked as not executed. It is the result of the call if no later attempt runs.
    pub(super) not_executed_error: Option<Response>,
    pub(super) streaming: Option<StreamingParts>,
    pub(super) span: CallSpan,
    /// The longest burst that the first attempt can join.
    pub(super) burst_length: u32,
    /// The number of attempts started.
    pub(super) attempt_count: u32,
    /// When the first attempt started that ended without a response.
    pub(super) unresponsive_since: Option<Instant>,
}

/// The additional state of a call with streams.
#[derive(Clone)]
pub(super) struct StreamingParts {
    pub(super) request_body: ReplayableBody,
    pub(super) has_request_stream: bool,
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
    Attempt(Arc<Endpoint>),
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
        is_reported: bool,
    ) -> Self {
        if request.options.get_wait_for_ready() {
            // The channel of a stopped worker would keep the call until its deadline.
            request.options = std::mem::take(&mut request.options).wait_for_ready(false);
        }
        let (deadline, deadline_origin) = request.deadline_with_origin(started_at.into_std());
        let streaming = request.streaming.then(|| StreamingParts {
            has_request_stream: request.items.is_some(),
            request_body: ReplayableBody::new(request.items.take()),
            deadline: deadline.map(Instant::from_std),
        });
        let retry_policy = RetryPolicy {
            attempts_max: policy.attempts_max,
            wait_for_ready: policy.ready_timeout,
            backoff: shared.methods.settings.backoff,
        };
        let deadline = deadline.unwrap_or_else(|| add_clamped(started_at.into_std(), Duration::MAX));
        // `None` for a call without request id, and for the first call with its request id.
        let first_target = request.tracking_id().and_then(|id| shared.request_ids.first_target(id));
        let schedule = RetrySchedule::new(started_at.into_std(), deadline, request.idempotency, retry_policy)
            .pin_to(first_target);
        let span = span::call_span(request, Some(deadline.into()));
        Self {
            shared,
            request,
            started_at,
            deadline_origin,
            policy,
            schedule,
            log: AttemptLog::new(started_at, is_reported),
            not_executed_error: None,
            streaming,
            span,
            burst_length: 0,
            attempt_count: 0,
            unresponsive_since: None,
        }
    }

    /// Runs the call to its end.
    pub(super) async fn run(&mut self) -> Result<Response, Status> {
        let mut now = self.started_at;
        if !self.admit(now.into_std()) {
            return self.finish_throttled();
        }

        loop {
            // Read for each step: the registry may have changed since the last one.
            let snapshot = self.shared.registry.snapshot();
            match self.next_step(now.into_std(), &snapshot) {
                CallStep::Attempt(endpoint) => {
                    // A long call must not keep the connections of all workers of the snapshot open.
                    drop(snapshot);
                    if let Some(response) = self.run_attempt(endpoint, now).await {
                        return self.finish(Ok(response));
                    }
                }
                CallStep::Wait { until } => {
                    wait_for_change(self.shared.registry.watch(), snapshot, until).await;
                    self.log.add_wait(now.elapsed());
                }
                CallStep::Fail(status) => {
                    let result = self.not_executed_error.take().ok_or(status);
                    return self.finish(result);
                }
            }
            now = Instant::now();
        }
    }

    /// Runs `update` on the record of the call's method.
    #[inline]
    pub(super) fn with_record<T>(
        &self,
        now: std::time::Instant,
        update: impl FnOnce(&mut MethodRecord) -> T,
    ) -> T {
        self.shared.methods.update(now, self.request.method, update)
    }

    /// Counts the call in the record of its method. Returns false if the call is throttled.
    fn admit(&mut self, now: std::time::Instant) -> bool {
        let throttles = self.shared.methods.settings.throttle;
        let burst_length = self.with_record(now, |record| {
            if throttles && !record.throttle.admits(now, fastrand::f64()) {
                return None;
            }
            record.budget.deposit(now);
            Some(record.speed.burst_length(now))
        });

        self.burst_length = burst_length.unwrap_or_default();
        burst_length.is_some()
    }

    #[cold]
    fn finish_throttled(&mut self) -> Result<Response, Status> {
        metrics::record_throttled();
        let message = format!(
            "{}: throttled by this client, because workers reject most of its calls (`Resilience::throttle`)",
            self.request.name
        );

        let result = Err(Status::new(Reason::Overloaded, Executed::No, message));
        self.span.finish(&result);
        result
    }

    fn finish(&mut self, mut result: Result<Response, Status>) -> Result<Response, Status> {
        // Only the errors of calls in plain JSON state whether the method has run, and a worker knows only its own attempt.
        if let Ok(response) = &mut result
            && response.kind != ResponseKind::Ok
            && self.schedule.executed() != Executed::No
            && self.request.payload.starts_with(plain_json::PREFIX)
        {
            response.payload = ErrorDetails::after_possible_run(std::mem::take(&mut response.payload));
        }

        let result = self.deadline_origin.explain_result(result);
        self.span.span().record("rpcnet.attempts", i64::from(self.attempt_count));
        self.span.finish(&result);
        result
    }

    fn next_step(&mut self, now: std::time::Instant, snapshot: &Arc<Snapshot>) -> CallStep {
        if snapshot.is_loading
            && let Some(until) = self.wait_for_loading(now, snapshot)
        {
            return CallStep::Wait { until };
        }
        if let Some(worker) = self.pick_first_worker(now, snapshot) {
            return CallStep::Attempt(Arc::clone(worker.endpoint()));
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
            RetryDecision::Attempt { indexes } => {
                CallStep::Attempt(self.pick_endpoint(now, &workers, &indexes))
            }
            RetryDecision::Wait { until } => CallStep::Wait { until: Instant::from_std(until) },
            RetryDecision::GiveUp(reason) => CallStep::Fail(self.give_up_error(reason, snapshot)),
        }
    }

    /// Returns until when the call waits for a list of workers that is loading, or `None` if the known workers are sufficient.
    ///
    /// A key must select the same worker as in other clients, and a method that all known workers lack may exist on others.
    #[cold]
    fn wait_for_loading(&self, now: std::time::Instant, snapshot: &Arc<Snapshot>) -> Option<Instant> {
        let selects_by_key = self.attempt_count == 0 && self.affinity_key().is_some();
        let lacks_method =
            || matches!(self.available_workers(now, snapshot), Err(Unavailable::MissingMethod));

        // A lookup that hangs must leave time for the call.
        let started_at = self.started_at.into_std();
        let half_timeout = self.schedule.deadline().saturating_duration_since(started_at) / 2;
        let until = started_at + half_timeout.min(self.policy.ready_timeout);

        // Without any worker, the schedule waits.
        let must_wait = now < until && !snapshot.workers.is_empty() && (selects_by_key || lacks_method());
        must_wait.then(|| until.into())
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
        let is_suitable = |worker: &Worker| self.is_suitable(now, worker);
        self.shared.selection.pick_by_sampling(
            now,
            snapshot,
            self.request.streaming,
            self.burst_length,
            is_suitable,
        )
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

    pub(super) fn health_key(&self) -> HealthKey {
        HealthKey { method: self.request.method, selection: self.shared.selection.id() }
    }

    pub(super) fn routing(&self) -> Routing {
        let key = match self.request.request_id {
            Some(id) => Some(id.as_u64_pair().0 ^ id.as_u64_pair().1),
            None => self.policy.affinity.filter(|_| self.shared.registry.balancer().uses_keys()),
        };
        let preference = Preference { key, has_zone: self.shared.selection.prefers_zone() };
        Routing {
            selection: self.shared.selection.id(),
            preference,
            is_hedged: self.hedge_policy().is_some(),
        }
    }

    /// Returns whether nothing that depends on this call argues against the worker.
    fn is_suitable(&self, now: std::time::Instant, worker: &Worker) -> bool {
        worker.may_serve(&self.request.name)
            && self.may_have_method(worker)
            && self.has_room(worker)
            && worker.endpoint().health().admission(now, Some(self.health_key())) == Admission::Admitted
    }

    /// Returns whether a keyed call may go to another worker than the owner of its request id.
    pub(super) fn can_move_keyed_call(&self) -> bool {
        // Only the owner of a request id can have the record of an attempt from another process.
        self.request.options.get_first_sent_at().is_none()
            && self.shared.registry.balancer().ejection.moves_keyed_calls
    }

    fn endpoint_statuses(&self, now: std::time::Instant, workers: &[&Worker]) -> Vec<EndpointStatus> {
        let can_move = self.can_move_keyed_call();

        let status = |worker: &&Worker| {
            let mut status = worker.endpoint_status(now, Some(self.health_key()));
            if self.request.idempotency == Idempotency::Keyed {
                status.failing = can_move && (status.failing || !worker.is_ready());
            }
            status
        };
        workers.iter().map(status).collect()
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
        let is_suitable =
            |worker: &Worker| !self.schedule.has_tried(worker.instance()) && self.is_suitable(now, worker);
        if self.scope() != PickScope::All
            && let Some(subset) = selection.subset_indexes(now, snapshot, is_suitable)
        {
            let workers: Vec<_> = subset.iter().map(worker_at).collect();
            return Ok(AvailableWorkers {
                statuses: self.endpoint_statuses(now, &workers),
                workers,
                is_subset: true,
            });
        }
        let matching = selection.matching_indexes(now, snapshot);
        let mut workers: Vec<_> = matching.iter().map(worker_at).collect();
        // The call waits for a worker with its service, as for one that matches the selector.
        workers.retain(|worker| worker.may_serve(&self.request.name));
        let has_service = !workers.is_empty();
        workers.retain(|worker| self.may_have_method(worker));
        if workers.is_empty() && has_service {
            return Err(Unavailable::MissingMethod);
        }
        if let Some(pinned) = self.schedule.pinned_to() {
            // A draining worker gets no new calls, but returns the results of its earlier ones.
            let is_pinned = |worker: &&Worker| worker.instance() == pinned && worker.is_draining();
            workers.extend(snapshot.workers.iter().find(is_pinned));
        }
        self.apply_load_max(AvailableWorkers {
            statuses: self.endpoint_statuses(now, &workers),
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
        let is_ejected = |status: &EndpointStatus| status.ejected || status.failing;
        let ejected_count = statuses.iter().filter(|status| is_ejected(status)).count();
        if ejected_count < workers.len() && their_statuses.iter().all(is_ejected) {
            return Err(Unavailable::Busy { worker_count: workers.len(), ejected_count });
        }
        if self.request.idempotency != Idempotency::Keyed {
            (available.workers, available.statuses) = (with_room, their_statuses);
        }
        Ok(available)
    }

    /// Returns the error of a call that is not sent, or not retried, because all workers have reached `load_max`.
    fn shed_error(&self, worker_count: usize, ejected_count: usize) -> Status {
        metrics::record_load_shed();
        let load_max = self.policy.load_max.unwrap_or_default();
        let failed = self.log.failed_attempts();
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
        let candidates: Vec<_> = indexes
            .iter()
            .map(|index| available.workers[*index].candidate(now).for_call(self.request.streaming))
            .collect();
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

    fn give_up_error(&self, reason: GiveUpReason, snapshot: &Snapshot) -> Status {
        let (call, executed) = (&self.request.name, self.schedule.executed());
        if reason == GiveUpReason::BudgetExhausted {
            metrics::record_budget_exhausted();
        }
        if self.schedule.was_refused_by_all() {
            self.with_record(now(), |record| record.refusals.insert(now()));
        }
        let failed = self.log.failed_attempts();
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
        let selector = self.shared.selection.selector();
        let mismatch =
            selector.map(|selector| selector.explain_mismatch(snapshot.worker_tags())).unwrap_or_default();
        let problem = match selector {
            _ if let Some(problem) = self.describe_missing_service(snapshot) => problem,
            Some(selector) => format!("no worker matches `{}`", Printable(selector)),
            None => "no worker is available".to_owned(),
        };
        let draining = snapshot.workers.iter().filter(|worker| worker.is_draining()).count();
        let draining = if draining > 0 { format!(" ({draining} draining)") } else { String::new() };
        format!(
            "{}: {problem}, after waiting for {}; nodes known to the registry: {}, workers: {}{draining}{mismatch}",
            self.request.name,
            self.describe_wait(),
            snapshot.nodes.len(),
            snapshot.workers.len()
        )
    }

    /// Describes the problem if there are matching workers, but all of them have announced other services.
    fn describe_missing_service(&self, snapshot: &Snapshot) -> Option<String> {
        /// The list is meant for finding a misspelled name.
        const LISTED_NAMES_MAX: usize = 16;

        let service = service_of(&self.request.name)?;
        let matching = || snapshot.workers.iter().filter(|worker| self.shared.selection.matches(worker));
        if matching().next().is_none() || matching().any(|worker| worker.may_serve(&self.request.name)) {
            return None;
        }

        let others: BTreeSet<_> = matching().flat_map(Worker::services).collect();
        let others: Vec<_> = others.into_iter().take(LISTED_NAMES_MAX).collect();
        let workers = match self.shared.selection.selector() {
            Some(selector) => format!("worker that matches `{}`", Printable(selector)),
            None => "worker".to_owned(),
        };
        Some(format!("no {workers} serves `{service}` (they serve {others:?})"))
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

//! Runs one call of a resilient client: executes the decisions of its retry schedule.

use std::{sync::Arc, time::Duration};

use rpcnet::{
    Executed, Reason, Request, Response, ResponseKind, Status,
    private::{
        CallSpan, DeadlineOrigin, ReplayableBody,
        plain_json::{self, ErrorDetails},
        watch,
    },
};
use tokio::time::Instant;

use super::{
    attempt::connect_deadline,
    attempt_recorder::Routing,
    attempts::AttemptLog,
    methods::{MethodKey, MethodRecord},
    resilient_client::ClientShared,
    retry::{GiveUpReason, RetryDecision, RetryPolicy, RetrySchedule},
    room::RoomSearch,
    select::{AvailableWorkers, Unavailable},
    settings::CallPolicy,
    span,
    twins::MovingId,
    watch::ConnectionWatch,
};
use crate::{
    base::add_clamped,
    endpoint::Endpoint,
    health::{HealthKey, Preference},
    metrics,
    registry::Snapshot,
};

/// A running call.
pub(super) struct ResilientCall<'a> {
    pub(super) shared: &'a ClientShared,
    pub(super) request: &'a mut Request,
    pub(super) started_at: Instant,
    deadline_origin: DeadlineOrigin,
    pub(super) policy: &'a CallPolicy,
    pub(super) schedule: RetrySchedule,
    pub(super) room: RoomSearch,
    /// `Some` if this is the first call of the process with its request id.
    pub(super) moving_id: Option<MovingId>,
    pub(super) log: AttemptLog,
    /// The last failure that has decided about a retry.
    pub(super) last_failure: Option<Status>,
    /// The last error that a method has marked as not executed. It is the result of the call if no later attempt runs.
    pub(super) not_executed_error: Option<Response>,
    /// The attempts of a write that have lost their race.
    pub(super) cancelled_writes: Vec<ConnectionWatch>,
    pub(super) streaming: Option<StreamingParts>,
    pub(super) span: CallSpan,
    /// The longest burst that the first attempt can join.
    pub(super) burst_length: u32,
    /// The number of attempts started.
    pub(super) attempt_count: u32,
    /// Since when a worker of this call has been silent.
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
        let schedule = RetrySchedule::new(started_at.into_std(), deadline, request.idempotency, retry_policy);
        let span = span::call_span(request, Some(deadline.into()));
        Self {
            shared,
            request,
            started_at,
            deadline_origin,
            policy,
            schedule,
            room: RoomSearch::default(),
            moving_id: None,
            log: AttemptLog::new(started_at, is_reported),
            last_failure: None,
            not_executed_error: None,
            cancelled_writes: Vec::new(),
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
        if let Some(id) = self.request.tracking_id() {
            if let Err(status) = Box::pin(self.wait_for_twin(id)).await {
                return self.finish(Err(status));
            }
            now = Instant::now();
        }

        loop {
            // Read for each step: the registry may have changed since the last one.
            let snapshot = self.shared.registry.snapshot();
            match self.next_step(now.into_std(), &snapshot) {
                CallStep::Attempt(endpoint) => {
                    // A long call must not keep the connections of all workers of the snapshot open.
                    drop(snapshot);
                    // The call returns to a starting worker only if it can reach no other one.
                    if self.schedule.has_tried(endpoint.instance()) && endpoint.is_starting() {
                        let deadline = connect_deadline(self.schedule.deadline().into());
                        Box::pin(endpoint.wait_while_starting(deadline)).await;
                        now = Instant::now();
                    }

                    let is_return = self.room.take_last_full() == Some(endpoint.instance());
                    let response = if self.request.request_id.is_some() && !is_return {
                        // Boxed, so that other calls need no memory for a handover.
                        Box::pin(self.run_keyed_attempt(endpoint)).await
                    } else {
                        self.run_attempt(endpoint, now, false).await
                    };
                    if let Some(response) = response {
                        if !self.cancelled_writes.is_empty() {
                            Box::pin(self.confirm_cancellations()).await;
                        }
                        return self.finish(Ok(response));
                    }
                    if let Some(id) = &self.moving_id {
                        id.handle_failed();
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

    pub(super) fn method_key(&self) -> MethodKey {
        self.shared.selection.method_key(self.request.method)
    }

    /// Runs `update` on the record of the call's method.
    #[inline]
    pub(super) fn with_record<T>(
        &self,
        now: std::time::Instant,
        update: impl FnOnce(&mut MethodRecord) -> T,
    ) -> T {
        self.shared.methods.update(now, self.method_key(), update)
    }

    /// Counts the call in the record of its method. Returns false if the call is throttled.
    fn admit(&mut self, now: std::time::Instant) -> bool {
        let throttles = self.shared.methods.settings.throttle;
        let deposit = |record: &mut MethodRecord| {
            record.budget.deposit(now);
            (record.speed.burst_length(now), !record.searches.permits_search(now))
        };

        let admitted = self.with_record(now, |record| {
            let admits = !throttles || record.throttle.admits(now, fastrand::f64(), || self.request.flow());
            admits.then(|| deposit(record))
        });
        let admitted = admitted.or_else(|| {
            let proceeds = self.can_avoid_overload(now);
            self.with_record(now, |record| {
                if !proceeds {
                    record.throttle.handle_throttled(now);
                }
                proceeds.then(|| deposit(record))
            })
        });

        (self.burst_length, self.room.waits) = admitted.unwrap_or_default();
        admitted.is_some()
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
        if let Some(endpoint) = self.continue_search(now, snapshot) {
            return CallStep::Attempt(endpoint);
        }

        self.room.waits |= snapshot.workers.len() < 2;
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
                let indexes = self.avoid_overload(now, &workers, indexes);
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

    /// Returns whether a call without a deadline has waited too long for capacity. The limit is the same as in a
    /// [`rpcnet::Channel`].
    pub(super) fn has_capacity_wait_expired(&self) -> bool {
        self.request.wait_for_capacity
            && self.streaming.as_ref().is_some_and(|streams| streams.deadline.is_none())
            && self.started_at.elapsed() >= rpcnet::CallOptions::TIMEOUT_DEFAULT
    }

    pub(super) fn health_key(&self) -> HealthKey {
        HealthKey { method: self.request.method, selection: self.shared.selection.id() }
    }

    pub(super) fn routing(&self, is_parallel: bool) -> Routing {
        let key = match self.request.request_id {
            Some(id) => Some(id.as_u64_pair().0 ^ id.as_u64_pair().1),
            None => self.policy.affinity.filter(|_| self.shared.registry.balancer().uses_keys()),
        };
        let preference = Preference { key, has_zone: self.shared.selection.prefers_zone() };
        Routing {
            selection: self.shared.selection.id(),
            preference,
            is_hedged: self.hedge_policy().is_some(),
            is_parallel,
        }
    }

    fn give_up_error(&self, reason: GiveUpReason, snapshot: &Snapshot) -> Status {
        let (call, executed) = (&self.request.name, self.schedule.executed());
        if reason == GiveUpReason::BudgetExhausted {
            metrics::record_budget_exhausted();
        }
        if self.schedule.was_refused_by_all() {
            self.with_record(now(), |record| record.refusals.insert(now(), &self.request.options));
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
        match self.last_failure.clone() {
            Some(last) => failed.into_status(last.with_executed(executed), reason),
            None => self.no_workers_error(snapshot),
        }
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

//! Runs one call: sends the attempts of its plan, waits for responses and timers, and passes them back to the plan.

use std::{
    future::{Future, pending, poll_fn},
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use futures_util::future::join_all;
use rpcnet::{
    Executed, Idempotency, Reason, Request, Response, ResponseKind, Status,
    workspace::{
        CallSpan, DeadlineOrigin, Failure, ReplayableBody, SentCall, TrackedCall,
        plain_json::{self, ErrorDetails},
        take_unsent_id, watch,
    },
};
use tokio::time::{Instant, sleep_until};
use tracing::Instrument;

use super::{
    attempt::{connect_deadline, send_attempt},
    attempt_recorder::{Routing, now},
    call::{Call, ClientShared, StreamingParts},
    call_report::CallReport,
    failed_worker::{end_if_worker_fails, wait_for_failure},
    handover::HandoverRun,
    plan::{Attempt, Outcome, Plan, Step},
    retry::Parallel,
    settings::CallPolicy,
    twins::{announce_attempt, wait_for_twin},
    watch::ConnectionWatch,
};
use crate::{
    base::{Instance, add_clamped},
    endpoint::Endpoint,
    metrics,
    registry::Snapshot,
};

/// A running call.
pub(super) struct Driver<'a> {
    plan: Plan<'a>,
    deadline_origin: DeadlineOrigin,
    span: CallSpan,
    /// `Some` for a keyed call.
    tracked: Option<TrackedCall<'a, Instance>>,
    /// The attempts of a write that have lost their race.
    cancelled_writes: Vec<ConnectionWatch>,
    /// Since when a worker of this call has been silent.
    unresponsive_since: Option<Instant>,
}

struct RunningAttempt {
    attempt: Attempt,
    span: CallSpan,
    watch: ConnectionWatch,
}

type ResponseFuture<'a> = Pin<Box<dyn Future<Output = Result<Response, Failure>> + Send + 'a>>;

/// An attempt in a race, with its response.
type Racer<'a> = (RunningAttempt, ResponseFuture<'a>);

impl<'a> Driver<'a> {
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
            deadline,
        });

        let started_at = started_at.into_std();
        let deadline = deadline.unwrap_or_else(|| add_clamped(started_at, Duration::MAX));
        // Its kind is not `client`, because service graphs expect a server span in each client span.
        let span = CallSpan::at_client("internal", request, Some(deadline.into()), || {
            request.options.current_parent()
        });

        let call = Call { shared, policy, request, streaming, started_at, deadline, random: fastrand::f64 };
        Self {
            plan: Plan::new(call, is_reported),
            deadline_origin,
            span,
            tracked: None,
            cancelled_writes: Vec::new(),
            unresponsive_since: None,
        }
    }

    /// Runs the call to its end.
    pub(super) async fn run(&mut self) -> Result<Response, Status> {
        let registry = &self.plan.call().shared.registry;
        let mut step_at = self.plan.call().started_at;
        if !self.plan.admit(step_at) {
            return self.finish_throttled();
        }

        let mut is_id_unsent = false;
        if let Some(id) = self.plan.call().request.tracking_id() {
            is_id_unsent = self.plan.call().request.request_id.is_some_and(take_unsent_id);
            let tracked = self.tracked.insert(self.plan.call().shared.request_ids.track(id));

            if !tracked.is_first() {
                if let Err(status) = Box::pin(wait_for_twin(self.plan.call(), tracked)).await {
                    return self.finish(Err(status));
                }
                self.plan.follow_earlier_call();
                step_at = now();
            }
        }

        loop {
            // Read for each step: the registry may have changed since the last one.
            let snapshot = registry.snapshot();
            match self.plan.next_step(step_at, &snapshot) {
                Step::Send(endpoint) => {
                    // A long call must not keep the connections of all workers of the snapshot open.
                    drop(snapshot);
                    // The call returns to a starting worker only if it can reach no other one.
                    if self.plan.schedule().has_tried(endpoint.instance()) && endpoint.is_starting() {
                        Box::pin(endpoint.wait_while_starting(connect_deadline(self.deadline()))).await;
                        step_at = now();
                    }

                    let response = if self.needs_queries(step_at, &endpoint, is_id_unsent) {
                        // Boxed, so that other calls need no memory for a handover.
                        Box::pin(self.hand_over_and_run(endpoint, is_id_unsent)).await
                    } else {
                        let attempt = self.plan.start_attempt(step_at, endpoint, false);
                        self.run_attempt(attempt).await
                    };
                    if let Some(response) = response {
                        if !self.cancelled_writes.is_empty() {
                            Box::pin(self.confirm_cancellations()).await;
                        }
                        return self.finish(Ok(response));
                    }
                    is_id_unsent = false;
                    if let Some(tracked) = &self.tracked {
                        tracked.set_refusable_until(None);
                    }
                }
                Step::Wait { until } => {
                    let registry = self.plan.call().shared.registry.watch();
                    Box::pin(wait_for_change(registry, snapshot, until.into())).await;
                    self.plan.handle_waited(now() - step_at);
                }
                Step::Finish(result) => return self.finish(result),
            }
            step_at = now();
        }
    }

    pub(super) fn into_report(self, failure: Option<&Status>) -> CallReport {
        self.plan.into_report(now(), failure)
    }

    /// Returns whether other workers may have to be asked before the attempt on `target`. Otherwise a keyed call has its turn now.
    #[inline]
    fn needs_queries(&mut self, now: std::time::Instant, target: &Arc<Endpoint>, is_id_unsent: bool) -> bool {
        if !self.plan.start_handover(target) {
            return false;
        }

        let Some(turn) =
            HandoverRun::new(&self.plan, &self.span).turn_without_queries(now, target, is_id_unsent)
        else {
            return true;
        };
        self.plan.handle_turn(turn);
        false
    }

    /// Hands the request id over to `target`, and sends the call there or to the worker that has its record.
    async fn hand_over_and_run(&mut self, target: Arc<Endpoint>, is_id_unsent: bool) -> Option<Response> {
        let started_at = now();
        match HandoverRun::new(&self.plan, &self.span).run(Arc::clone(&target), is_id_unsent).await {
            Ok(release) => {
                let attempt = self.plan.handle_released(now(), &target, &release);
                let response = self.run_attempt(attempt).await;
                HandoverRun::new(&self.plan, &self.span).finish(release, response.is_some());
                response
            }
            Err((worker, status)) => {
                self.check_connection(&worker);
                self.plan.handle_handover_failed(
                    now(),
                    started_at,
                    &target,
                    Arc::clone(&worker),
                    status.clone(),
                );
                self.attempt_span(&worker, false).finish(Err(&status));
                None
            }
        }
    }

    /// Sends an attempt, and further ones if it takes long. Returns `None` if all have failed.
    async fn run_attempt(&mut self, attempt: Attempt) -> Option<Response> {
        let mut first = self.watch(attempt);

        // With the feature `log` of `tracing`, even a disabled span costs time in each poll.
        let span = if first.span.is_enabled() { first.span.span().clone() } else { tracing::Span::none() };

        // Pinned first, because `instrument` would copy the large future.
        let response = pin!(self.send(&first));
        let mut response = pin!(response.instrument(span));

        let hedge_at = first.attempt.hedge_time(&self.plan.route());
        let check_at = first.attempt.check_time(first.attempt.started_at, &self.plan.route());
        let race_at = if first.attempt.takeover(&self.plan.route()).is_some() {
            Some(first.attempt.started_at)
        } else {
            hedge_at.into_iter().chain(check_at).min()
        };
        let result = tokio::select! {
            biased;
            result = &mut response => result,
            // Boxed, so that most calls need no memory for further attempts.
            () = sleep_until_some(race_at) => {
                return Box::pin(self.race((first, Box::pin(response)), hedge_at, check_at)).await;
            }
        };

        if let Outcome::Final(response) | Outcome::Error(response) =
            self.handle_ended(&mut first, result, true)
        {
            return Some(response);
        }
        if self.plan.may_still_run(now())
            && Box::pin(first.watch.is_reachable(&first.attempt.endpoint, connect_deadline(self.deadline())))
                .await
        {
            self.plan.handle_still_running();
        }
        None
    }

    /// Starts a hedge at `hedge_at`, backups while all attempts are stuck, and takeovers while the worker of the newest one has failed.
    async fn race(
        &mut self,
        first: Racer<'_>,
        mut hedge_at: Option<std::time::Instant>,
        mut check_at: Option<std::time::Instant>,
    ) -> Option<Response> {
        let takeover = first.0.attempt.takeover(&self.plan.route());
        let mut takeover_at = takeover.map(|_| now());
        let mut running = vec![first];
        let mut error = None;

        while let Some(newest) = running.last().map(|(newest, _)| newest.attempt.endpoint.addr()) {
            let failure = async {
                sleep_until_some(takeover_at).await;
                wait_for_failure(self.plan.call(), newest).await;
            };

            tokio::select! {
                biased;
                (index, result) = next_ended(&mut running) => {
                    let (mut ended, _) = running.remove(index);
                    match self.handle_ended(&mut ended, result, index == 0) {
                        Outcome::Final(response) => {
                            self.cancel(running, &ended.attempt);
                            return Some(response);
                        }
                        Outcome::Error(response) => error = Some(response),
                        Outcome::Open => {}
                    }
                }
                () = sleep_until_some(hedge_at) => {
                    hedge_at = None;
                    running.extend(self.start_parallel(Parallel::Hedge));
                }
                () = failure => {
                    // A takeover can fail, or lack a worker or a budget.
                    takeover_at = Some(now() + self.plan.schedule().ping_timeout());
                    running.extend(takeover.and_then(|kind| self.start_parallel(kind)));
                }
                () = sleep_until_some(check_at) => {
                    for (attempt, _) in &mut running {
                        attempt.watch.ping(Instant::now());
                    }
                }
            }

            let backup = self.start_backup_if_stuck(&running);
            running.extend(backup);
            check_at =
                running.last().and_then(|(newest, _)| newest.attempt.check_time(now(), &self.plan.route()));
        }
        error
    }

    /// Starts a backup if all running attempts are stuck.
    fn start_backup_if_stuck(&mut self, running: &[Racer<'_>]) -> Option<Racer<'static>> {
        let now = Instant::now();
        let ping_timeout = self.plan.schedule().ping_timeout();
        let silent_since =
            |each: &RunningAttempt| each.watch.silent_since().filter(|since| now >= *since + ping_timeout);
        let is_stuck = |each: &RunningAttempt| {
            each.attempt.is_stuck(now.into_std(), &self.plan.route(), silent_since(each).is_some())
        };

        let (oldest, _) = running.first()?;
        if !running.iter().all(|(each, _)| is_stuck(each)) {
            return None;
        }

        let is_silent = running.iter().all(|(each, _)| silent_since(each).is_some());
        if let Some(since) = silent_since(oldest) {
            self.handle_unresponsive(&oldest.attempt.endpoint, since);
        }
        self.start_parallel(Parallel::Backup { is_silent })
    }

    fn start_parallel(&mut self, kind: Parallel) -> Option<Racer<'static>> {
        let attempt = self.plan.start_parallel(now(), kind)?;
        let running = self.watch(attempt);
        let response = Box::pin(self.send(&running).instrument(running.span.span().clone()));
        Some((running, response))
    }

    fn watch(&self, attempt: Attempt) -> RunningAttempt {
        self.check_connection(&attempt.endpoint);
        let span = self.attempt_span(&attempt.endpoint, attempt.is_hedge());
        RunningAttempt { watch: ConnectionWatch::new(&attempt.endpoint), span, attempt }
    }

    #[inline]
    fn send(&self, running: &RunningAttempt) -> impl Future<Output = Result<Response, Failure>> + use<> {
        let RunningAttempt { attempt, span, watch } = running;
        let call = self.plan.call();
        let now = attempt.started_at.into();
        if let Some(tracked) = &self.tracked {
            announce_attempt(call, tracked, attempt);
        }

        let mut request = Request { prior_attempt: attempt.prior, ..call.request.clone_without_items() };
        if let Some(trace) = span.trace() {
            request.options = request.options.trace(trace);
        }

        let permit = attempt.endpoint.track_in_flight();
        let routing = Routing::of(call, attempt.parallel.is_some());
        send_attempt(
            permit,
            watch.start(),
            (request, attempt.terms),
            routing,
            call.streaming.clone(),
            now,
            self.deadline(),
        )
    }

    fn handle_ended(
        &mut self,
        running: &mut RunningAttempt,
        mut result: Result<Response, Failure>,
        is_oldest: bool,
    ) -> Outcome {
        let RunningAttempt { attempt, span, .. } = running;
        span.finish(result.as_ref().map_err(|failure| &failure.status));

        if let Err(Failure { status, .. }) = &result
            && status.reason() == Reason::DeadlineExceeded
            && status.executed() == Executed::Unknown
        {
            self.handle_unresponsive(&attempt.endpoint, attempt.started_at.into());
        }
        if self.plan.call().request.options.get_resume_mark().is_some() {
            result =
                result.map(|response| end_if_worker_fails(self.plan.call(), response, &attempt.endpoint));
        }
        self.plan.handle_ended(now(), attempt, result, is_oldest)
    }

    /// Cancels the attempts that have lost their race. A write returns only after their workers have confirmed this.
    fn cancel(&mut self, losers: Vec<Racer<'_>>, winner: &Attempt) {
        for (RunningAttempt { attempt, watch, .. }, _response) in losers {
            self.plan.handle_lost_race(now(), &attempt, winner);

            if self.plan.call().request.idempotency == Idempotency::Idempotent {
                for watch in watch.of_reserve().into_iter().chain([watch]) {
                    watch.prepare_cancellation();
                    self.cancelled_writes.push(watch);
                }
            }
        }
    }

    /// Waits until the workers have stopped the cancelled attempts. The futures of these attempts must have been dropped.
    async fn confirm_cancellations(&mut self) {
        let ping_timeout = self.plan.schedule().ping_timeout();
        let deadline = self.deadline();

        let watches = self.cancelled_writes.iter();
        join_all(watches.map(|watch| watch.confirm_cancellation(ping_timeout, deadline))).await;
    }

    /// Records that the worker did not respond, possibly because a firewall or a NAT has dropped the connection. The connections
    /// to the other workers can then be dead too. The next attempt uses one only if data has arrived on it since.
    fn handle_unresponsive(&mut self, endpoint: &Endpoint, since: Instant) {
        endpoint.channel().ping_if_silent_since(since);
        self.unresponsive_since.get_or_insert(since);
    }

    fn check_connection(&self, endpoint: &Endpoint) {
        if let Some(since) = self.unresponsive_since {
            endpoint.channel().ping_if_silent_since(since);
        }
    }

    fn deadline(&self) -> Instant {
        self.plan.call().deadline.into()
    }

    /// Creates the span of the attempt that starts now.
    fn attempt_span(&self, endpoint: &Endpoint, is_hedge: bool) -> CallSpan {
        let _entered = self.span.is_enabled().then(|| self.span.span().enter());
        let parent = || {
            self.span.trace().map(Into::into).or_else(|| self.plan.call().request.options.current_parent())
        };
        let attempt = CallSpan::at_client("client", self.plan.call().request, Some(self.deadline()), parent);
        if attempt.is_enabled() {
            attempt.record_server(&endpoint.addr().into());
            attempt
                .span()
                .record("rpcnet.worker", &**endpoint.label())
                .record("rpcnet.attempt", i64::from(self.plan.attempt_count()))
                .record("rpcnet.is_hedge", is_hedge);
        }
        attempt
    }

    #[cold]
    fn finish_throttled(&mut self) -> Result<Response, Status> {
        metrics::record_throttled();
        let message = format!(
            "{}: throttled by this client, because workers reject most of its calls (`Resilience::throttle`)",
            self.plan.call().request.name
        );

        let mut result = Err(Status::new(Reason::Overloaded, Executed::No, message));
        self.settle(&mut result);
        self.span.finish(result.as_ref());
        result
    }

    #[inline]
    fn settle(&self, result: &mut Result<Response, Status>) {
        let Call { request, shared, .. } = self.plan.call();
        SentCall::of(request)
            .marked(self.plan.log().has_foreign_attempt)
            .settle(&*shared.request_ids, result);
    }

    fn finish(&mut self, mut result: Result<Response, Status>) -> Result<Response, Status> {
        // Only the errors of calls in plain JSON state whether the method has run, and a worker knows only its own attempt.
        if let Ok(response) = &mut result
            && response.kind != ResponseKind::Ok
            && self.plan.schedule().executed() != Executed::No
            && self.plan.call().request.payload.starts_with(plain_json::PREFIX)
        {
            response.payload = ErrorDetails::after_possible_run(std::mem::take(&mut response.payload));
        }

        self.settle(&mut result);
        let result = self.deadline_origin.explain_result(result);
        if self.span.is_enabled() {
            self.span.span().record("rpcnet.attempts", i64::from(self.plan.attempt_count()));
        }
        self.span.finish(result.as_ref());
        result
    }
}

async fn sleep_until_some(time: Option<std::time::Instant>) {
    match time {
        Some(time) => sleep_until(time.into()).await,
        None => pending().await,
    }
}

/// Waits until one of the attempts ends, and returns its index. The caller must remove it. Cancel-safe.
async fn next_ended(running: &mut [Racer<'_>]) -> (usize, Result<Response, Failure>) {
    poll_fn(|cx| {
        for (index, (_, response)) in running.iter_mut().enumerate() {
            if let Poll::Ready(result) = response.as_mut().poll(cx) {
                return Poll::Ready((index, result));
            }
        }
        Poll::Pending
    })
    .await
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
            pending::<()>().await;
        }
    };
    let _ = tokio::time::timeout_at(deadline, changed).await;
}

//! The plan of a call: decides which worker gets each attempt, when it starts, and which result ends the call.
//!
//! It sends nothing and never waits. The time and random numbers are arguments. ARCHITECTURE.md shows the states of a call.

mod accounting;
mod attempt;
mod errors;
mod load_shedding;
mod room;
mod route;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use rpcnet::{
    Executed, Reason, Response, ResponseKind, Status,
    workspace::{AttemptTerms, Failure, FailureKind, Handover, HandoverStep, ResumeMark, text::Printable},
};

pub(super) use self::attempt::Attempt;
use self::{
    room::RoomSearch,
    route::{AvailableWorkers, Route, Unavailable},
};
use super::{
    attempts::AttemptLog,
    call::Call,
    call_report::{AttemptEnd, CallReport},
    retry::{AttemptFailure, GiveUpReason, Parallel, RetryDecision, RetryPolicy, RetrySchedule},
    turn::{PastTurns, Release},
    verdict::{Cost, Retry, Verdict},
};
use crate::{endpoint::Endpoint, metrics, registry::Snapshot};

/// The state of one call. It allocates no memory if the first attempt succeeds.
pub(super) struct Plan<'a> {
    call: Call<'a>,
    schedule: RetrySchedule,
    room: RoomSearch,
    log: AttemptLog,
    /// The last failure that has decided about a retry.
    last_failure: Option<Status>,
    /// The last error that a method has marked as not executed. It is the result of the call if no later attempt runs.
    not_executed_error: Option<Box<Response>>,
    /// The turn in which a keyed call may run.
    handover: Option<Handover>,
    /// The longest burst that the first attempt can join.
    burst_length: u32,
    /// The number of attempts started.
    attempt_count: u32,
    /// Whether the first attempt is known to go to the first worker of its request id.
    pub(super) starts_at_owner: bool,
    pub(super) past_turns: PastTurns,
}

/// The next step of a call without a running attempt.
pub(super) enum Step {
    Send(Arc<Endpoint>),
    /// Ask for the next step at this time, or when the registry has changed.
    Wait {
        until: Instant,
    },
    Finish(Result<Response, Status>),
}

/// The meaning of an ended attempt for its call.
pub(super) enum Outcome {
    /// The result of the call. Its other attempts are cancelled.
    Final(Response),
    /// An error of the method. It is the result unless a running attempt succeeds.
    Error(Response),
    /// The call goes on with its running attempts, or with the next step.
    Open,
}

impl<'a> Plan<'a> {
    #[inline]
    pub(super) fn new(call: Call<'a>, is_reported: bool) -> Self {
        let policy = RetryPolicy {
            attempts_max: call.policy.attempts_max,
            wait_for_ready: call.policy.ready_timeout,
            backoff: call.shared.methods.settings.backoff,
        };
        Self {
            schedule: RetrySchedule::new(call.started_at, call.deadline, call.request.idempotency, policy),
            room: RoomSearch::default(),
            log: AttemptLog::new(call.started_at, is_reported),
            last_failure: None,
            not_executed_error: None,
            handover: None,
            burst_length: 0,
            attempt_count: 0,
            starts_at_owner: false,
            past_turns: PastTurns::default(),
            call,
        }
    }

    pub(super) fn call(&self) -> &Call<'a> {
        &self.call
    }

    pub(super) fn schedule(&self) -> &RetrySchedule {
        &self.schedule
    }

    pub(super) fn log(&self) -> &AttemptLog {
        &self.log
    }

    pub(super) fn attempt_count(&self) -> u32 {
        self.attempt_count
    }

    /// Returns whether the call has had neither an attempt nor a turn.
    pub(super) fn is_new(&self) -> bool {
        self.attempt_count == 0 && self.past_turns.last == 0
    }

    pub(super) fn into_report(self, now: Instant, failure: Option<&Status>) -> CallReport {
        self.log.into_report(now, self.call.request.name.to_string(), failure)
    }

    #[inline]
    pub(super) fn route(&self) -> Route<'_> {
        let Self { call, schedule, log, .. } = self;
        Route {
            call,
            schedule,
            log,
            is_searching: self.room.is_searching(),
            last_failure: self.last_failure.as_ref(),
        }
    }

    /// Returns false if the call is throttled.
    pub(super) fn admit(&mut self, now: Instant) -> bool {
        // A failed attempt sets this option too.
        self.log.has_foreign_attempt = self.call.request.options.get_first_sent_at().is_some();

        let admitted = accounting::admit(now, &self.route());
        (self.burst_length, self.room.waits) = admitted.unwrap_or_default();
        admitted.is_some()
    }

    /// Binds a keyed call to the worker that has got an earlier call with its request id.
    pub(super) fn follow_earlier_call(&mut self) {
        if let Some(instance) = self.call.first_target() {
            self.schedule.pin(instance);
        }
    }

    /// Decides how the call goes on while no attempt is running.
    pub(super) fn next_step(&mut self, now: Instant, snapshot: &Arc<Snapshot>) -> Step {
        if snapshot.is_loading
            && let Some(until) = self.route().wait_for_loading(now, snapshot, self.attempt_count == 0)
        {
            return Step::Wait { until };
        }
        if self.room.has_refusals()
            && let Some(endpoint) = self.continue_search(now, snapshot)
        {
            return Step::Send(endpoint);
        }

        self.room.waits |= snapshot.workers.len() < 2;
        if let Some(worker) = self.route().pick_first_worker(now, snapshot, self.burst_length) {
            return Step::Send(Arc::clone(worker.endpoint()));
        }
        if self.is_new()
            && let Some(owner) = self.route().pick_healthy_owner(now, snapshot)
        {
            self.starts_at_owner = true;
            return Step::Send(Arc::clone(owner.endpoint()));
        }

        let workers = match self.route().available_workers(now, snapshot) {
            Ok(workers) => workers,
            Err(Unavailable::Busy { worker_count, ejected_count }) => {
                return self.fail(errors::shed_error(&self.route(), worker_count, ejected_count));
            }
            Err(Unavailable::MissingMethod) => {
                self.schedule.prevent_retry(GiveUpReason::MissingMethod);
                AvailableWorkers::default()
            }
            Err(Unavailable::UnknownField(error)) => {
                self.last_failure = Some(error);
                self.schedule.prevent_retry(GiveUpReason::NotRetryable);
                AvailableWorkers::default()
            }
        };
        match self.schedule.next_decision(now, &workers.statuses) {
            RetryDecision::Attempt { indexes } => {
                let indexes = self.route().avoid_overload(now, &workers, indexes);
                Step::Send(self.route().pick_endpoint(now, &workers, &indexes))
            }
            RetryDecision::Wait { until } => Step::Wait { until },
            RetryDecision::GiveUp(reason) => {
                accounting::record_give_up(now, &self.route(), reason);
                self.fail(errors::give_up_error(now, &self.route(), reason, snapshot))
            }
        }
    }

    /// Selects the next worker of a running search. Returns `None` if the schedule must select one, at which the call then waits.
    fn continue_search(&mut self, now: Instant, snapshot: &Arc<Snapshot>) -> Option<Arc<Endpoint>> {
        let queue = if let Ok(available) = self.route().available_workers(now, snapshot)
            && let RetryDecision::Attempt { indexes } = self.schedule.next_decision(now, &available.statuses)
        {
            let untried = self.room.untried_workers(now, &self.route(), &available, &indexes);
            if !untried.is_empty() {
                self.room.waits = false;
                return Some(self.route().pick_endpoint(now, &available, &untried));
            }
            self.room.best_queue(now, &self.call, &available).map(|index| available.workers[index])
        } else {
            // The only worker can have announced its drain meanwhile. It still accepts calls during its notice.
            let last =
                snapshot.workers.iter().find(|worker| Some(worker.instance()) == self.room.last_full());
            last.filter(|worker| worker.is_draining() && worker.endpoint().has_connection())
        };

        self.room.end_search();
        queue.map(|worker| Arc::clone(worker.endpoint()))
    }

    fn fail(&mut self, status: Status) -> Step {
        let Some(error) = self.not_executed_error.take() else { return Step::Finish(Err(status)) };

        // The error would end a stream that another worker may accept later.
        let refusal = self.resumes_stream().then(|| self.log.failed_attempts().passing_refusal());
        Step::Finish(refusal.flatten().map_or(Ok(*error), Err))
    }

    fn resumes_stream(&self) -> bool {
        self.call.request.options.get_resume_mark().is_some_and(ResumeMark::is_repeat)
    }

    /// Records the duration of a [`Step::Wait`].
    pub(super) fn handle_waited(&mut self, time: Duration) {
        self.log.add_wait(time);
    }

    /// Returns whether the request id must be handed over before the attempt on this worker.
    pub(super) fn start_handover(&mut self, target: &Endpoint) -> bool {
        self.room.take_last_full() != Some(target.instance()) && self.call.is_keyed()
    }

    /// Sets the turn in which the next attempts may run.
    pub(super) fn handle_turn(&mut self, handover: Handover) {
        self.handover = Some(handover);
        self.past_turns.last = handover.turn;
    }

    /// Starts the attempt that the handover to `target` has permitted.
    pub(super) fn handle_released(&mut self, now: Instant, target: &Endpoint, release: &Release) -> Attempt {
        let step = HandoverStep::Run { has_searched: release.has_searched };
        self.handle_turn(Handover { turn: release.turn, step });

        let Call { request, shared, .. } = &self.call;
        if release.is_untraceable
            && let Some(id) = request.tracking_id()
        {
            shared.request_ids.mark_untraceable(id);
        }
        self.log.has_foreign_attempt |= release.has_found_record;
        self.log.has_new_note = false;
        self.past_turns.asked.extend(&release.asked);

        let is_only_worker =
            release.worker.instance() != target.instance() || self.schedule.pinned_to().is_some();
        self.start_attempt(now, Arc::clone(&release.worker), is_only_worker)
    }

    /// Records that the handover to `target` has failed at `worker`. It counts as an attempt there, although the call was not sent.
    pub(super) fn handle_handover_failed(
        &mut self,
        now: Instant,
        started_at: Instant,
        target: &Endpoint,
        worker: Arc<Endpoint>,
        status: Status,
    ) {
        self.schedule.handle_started(worker.instance());
        let attempt = self.count_attempt(started_at, worker, None);

        let failure = Failure::from(status);
        self.record_failure(now, &attempt, &failure);
        self.schedule_retry(now, &attempt, failure);
        if attempt.endpoint.instance() != target.instance() {
            // Each other target needs the same query.
            self.schedule.delay_untried_workers();
        }
    }

    /// Starts an attempt while no other one is running. `is_only_worker` is true if no other worker can have the record of a keyed call.
    pub(super) fn start_attempt(
        &mut self,
        now: Instant,
        endpoint: Arc<Endpoint>,
        is_only_worker: bool,
    ) -> Attempt {
        let is_first = self.schedule.handle_started(endpoint.instance());

        // Another worker may have capacity. But the query of a handover would wait for this connection too.
        let needs_query =
            self.handover.is_some() && endpoint.last_records().is_some_and(|records| !records.is_shared);
        self.call.request.wait_for_capacity =
            !is_first || is_only_worker || needs_query || self.call.placement().is_routed();
        self.new_attempt(now, endpoint, None)
    }

    fn new_attempt(&mut self, now: Instant, endpoint: Arc<Endpoint>, parallel: Option<Parallel>) -> Attempt {
        let Call { shared, request, .. } = &self.call;
        let prior = request.tracking_id().and_then(|id| {
            shared.request_ids.record_attempt(
                now,
                id,
                endpoint.instance(),
                request.options.get_first_sent_at(),
            )
        });

        let wait = self.room.wait_limit(now, &self.route(), parallel).filter(|_| prior.is_none());
        let terms = AttemptTerms { wait, handover: self.handover };
        Attempt { prior, terms, ..self.count_attempt(now, endpoint, parallel) }
    }

    /// Counts an attempt, without recording that its request id is sent to this worker.
    fn count_attempt(
        &mut self,
        now: Instant,
        endpoint: Arc<Endpoint>,
        parallel: Option<Parallel>,
    ) -> Attempt {
        self.attempt_count += 1;
        let is_retry = match parallel {
            Some(kind) => kind != Parallel::Hedge,
            None => self.attempt_count > 1 && !self.room.is_searching(),
        };
        if is_retry {
            metrics::record_retry();
        }

        endpoint.handle_picked(now.into());
        Attempt { endpoint, started_at: now, parallel, prior: None, terms: AttemptTerms::default() }
    }

    /// Starts an attempt beside the running ones, if there is a worker and a budget for it.
    pub(super) fn start_parallel(&mut self, now: Instant, kind: Parallel) -> Option<Attempt> {
        let is_held_back = self.call.with_record(now, |record| {
            kind == Parallel::Hedge
                && (!record.hedging.allows() || record.pressure.throttle.has_rejections(now))
                || record.pressure.throttle.reject_probability(now) > 0.0
        });
        // After a note, the request may have run elsewhere. Only a new handover can find out, and it waits for the running attempts.
        if is_held_back || self.log.has_new_note {
            return None;
        }

        let snapshot = self.call.shared.registry.snapshot();
        let workers = self.route().available_workers(now, &snapshot).ok()?;
        let mut candidates = self.schedule.parallel_candidates(now, kind, &workers.statuses)?;
        if let Parallel::Takeover { records } = kind {
            candidates.retain(|index| {
                workers.workers[*index].endpoint().last_records().is_some_and(|other| other.id == records)
            });
        }
        if candidates.is_empty() || !self.call.with_record(now, |record| record.budget.withdraw(now)) {
            return None;
        }

        let endpoint = self.route().pick_endpoint(now, &workers, &candidates);
        if kind == Parallel::Hedge {
            self.call.with_record(now, |record| record.hedging.handle_hedged());
            metrics::record_hedge();
            tracing::debug!(call = %Printable(&self.call.request.name), worker = %endpoint, "hedge sent to a second worker");
        }

        self.schedule.handle_parallel_started(endpoint.instance());
        Some(self.new_attempt(now, endpoint, Some(kind)))
    }

    /// Records the result of an attempt.
    ///
    /// An error does not end the call while another attempt can succeed. Only the failure of the oldest running attempt is decisive:
    /// the call then ends or is retried as it would be without the others, and the next one counts as its retry. A younger attempt
    /// can fail because of the older one, for example at a lock.
    pub(super) fn handle_ended(
        &mut self,
        now: Instant,
        attempt: &Attempt,
        result: Result<Response, Failure>,
        is_oldest: bool,
    ) -> Outcome {
        let is_decisive = is_oldest && !self.schedule.has_given_up();
        let response = match result {
            Ok(response) => response,
            Err(failure) => {
                self.handle_failed(now, attempt, failure, is_decisive);
                return Outcome::Open;
            }
        };

        self.record_attempt(now, attempt, AttemptEnd::Responded);
        accounting::record_response(now, &self.call, &self.room, attempt, response.kind);
        if response.kind == ResponseKind::Ok {
            Outcome::Final(response)
        } else if is_decisive {
            self.schedule.prevent_retry(GiveUpReason::NotRetryable);
            Outcome::Error(response)
        } else {
            self.schedule.handle_parallel_failure(Executed::Yes, true);
            Outcome::Open
        }
    }

    fn handle_failed(&mut self, now: Instant, attempt: &Attempt, failure: Failure, is_decisive: bool) {
        let executed = failure.status.executed();
        accounting::record_keyed_failure(&mut self.call, attempt, executed);
        if let FailureKind::Full = failure.kind {
            return self.handle_refused(now, attempt, &failure.status);
        }

        self.record_failure(now, attempt, &failure);
        self.log.runs_at_port |= matches!(failure.kind, FailureKind::RunsAtPort);
        match failure.kind {
            FailureKind::Note(note) => {
                let step = attempt.terms.handover.map(|handover| handover.step);
                if note.was_missed && step == Some(HandoverStep::Run { has_searched: false }) {
                    attempt.endpoint.handle_missed(now);
                }
                self.log.add_note(attempt.endpoint.instance().id, note);

                // A note shows nothing about the worker. A pinned call stays there, because no other worker runs its retry.
                self.schedule.take_back(attempt.endpoint.instance());
            }
            _ if is_decisive => self.schedule_retry(now, attempt, failure),
            _ => self.schedule.handle_parallel_failure(executed, Verdict::of_failure(&failure).was_sent()),
        }
    }

    /// Records that an attempt is cancelled because a parallel one has responded.
    pub(super) fn handle_lost_race(&mut self, now: Instant, loser: &Attempt, winner: &Attempt) {
        self.record_attempt(now, loser, AttemptEnd::LostRace);
        if let Some(hedge) = self.call.hedge_policy().filter(|_| winner.is_hedge()) {
            metrics::record_hedge_win();
            self.call
                .with_record(now, |record| record.hedging.record_latency(now, hedge, now - loser.started_at));
        }
    }

    /// Returns whether the call is a write whose retry could overlap with its failed attempt, if that worker is still reachable.
    pub(super) fn may_still_run(&self, now: Instant) -> bool {
        let is_unanswered = |status: &Status| {
            matches!(status.reason(), Reason::ConnectionLost | Reason::DeadlineExceeded)
                && status.executed() != Executed::No
        };

        // After a refusal, the last failure is that of another worker.
        !self.room.is_searching()
            && self.call.request.idempotency.is_idempotent()
            && !self.call.permits_overlap()
            && self.last_failure.as_ref().is_some_and(is_unanswered)
            && now < self.call.deadline
    }

    /// Prevents the retry of such a write.
    pub(super) fn handle_still_running(&mut self) {
        self.schedule.prevent_retry(GiveUpReason::StillRunning);
    }

    /// Takes back an attempt that a full worker has refused.
    fn handle_refused(&mut self, now: Instant, attempt: &Attempt, status: &Status) {
        self.schedule.take_back(attempt.endpoint.instance());
        self.attempt_count -= 1;

        if attempt.parallel.is_none() {
            self.log.add_wait(now - attempt.started_at);
            self.room.handle_full(now, &self.call, attempt.started_at, attempt.endpoint.instance(), status);
        }
    }

    fn record_failure(&mut self, now: Instant, attempt: &Attempt, failure: &Failure) {
        self.record_attempt(now, attempt, AttemptEnd::Failed(failure.status.clone()));
        accounting::record_failure(now, &self.call, &self.room, attempt, failure);
        if Verdict::of_failure(failure).cost == Cost::UnknownField {
            self.log.add_unknown_field(attempt.endpoint.instance(), &failure.status);
        }
    }

    /// Passes a decisive failure to the schedule. It is the result of the call unless a retry follows.
    fn schedule_retry(&mut self, now: Instant, attempt: &Attempt, ended: Failure) {
        let mut failure = AttemptFailure { verdict: Verdict::of_failure(&ended), ..(&ended.status).into() };
        failure.is_starting = attempt.endpoint.is_starting();
        self.room.handle_failure(attempt.started_at, failure.verdict);

        failure.stream_consumed =
            self.call.streaming.as_ref().is_some_and(|streams| !streams.request_body.reclaim());

        if let FailureKind::NotExecuted(error) = ended.kind {
            self.not_executed_error = Some(error);
            if self.call.is_keyed() && !self.call.can_move_keyed_call() {
                failure.verdict.retry = Retry::Never;
            }
        } else if failure.executed != Executed::No {
            self.not_executed_error = None;
        }
        self.last_failure = Some(ended.status);

        failure.is_retry_free = failure.verdict.is_overload
            && self.call.shared.methods.settings.permits_retries()
            && self.route().can_avoid_overload(now);

        let random = self.call.shared.selection.lock().picker.random.f64();
        let needs_second_worker = self.resumes_stream();
        self.call.with_record(now, |record| {
            failure.is_refusal_common =
                !needs_second_worker && record.refusals.contains(now, &self.call.request.options);
            self.schedule.handle_failure(
                now,
                attempt.endpoint.instance(),
                failure,
                &mut record.budget,
                random,
            );
        });

        if failure.verdict.cost == Cost::AtCapacity && self.call.has_capacity_wait_expired(now) {
            self.schedule.prevent_retry(GiveUpReason::NoWorkers);
        }
    }

    fn record_attempt(&mut self, now: Instant, attempt: &Attempt, end: AttemptEnd) {
        self.log.add_attempt(now, &attempt.endpoint, attempt.started_at, attempt.is_hedge(), end);
    }
}

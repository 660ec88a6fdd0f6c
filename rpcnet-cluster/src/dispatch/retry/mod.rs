//! The retry schedule of a call: decides when it is sent to which workers, and when it has failed.
//!
//! ```text
//!           ┌────────────────── handle_failure ◄─────────────────┐
//!           ▼                                                    │ it fails
//! new ─► next_decision ─► Attempt ─► handle_started ─► the attempt runs ─► the worker responds: the call ends
//!           │    ▲                                               │ it takes long
//!           │    │                                               └► parallel_candidates ─► handle_parallel_started
//!           ├─► Wait  until the time is over or the registry changes
//!           └─► GiveUp
//! ```
//!
//! A slow attempt gets a backup instead of a timeout. A timeout per attempt would shrink the deadline in each tier of a call.
//!
//! The status of the workers, the time and random numbers are arguments.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use rpcnet::{Executed, Idempotency};

use crate::{
    base::{Backoff, Instance, add_clamped, is_majority},
    dispatch::verdict::{Cost, Retry},
    endpoint::{AttemptCounts, EligibleEndpoints, EndpointStatus, eligible_after_attempts},
    health::UsualTimes,
};

mod budget;
mod decision;
mod failure;

#[cfg(test)]
mod tests;

pub(crate) use budget::Budget;
pub(crate) use decision::{GiveUpReason, Parallel, RetryDecision};
pub(crate) use failure::AttemptFailure;

/// The limits for the attempts of a call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RetryPolicy {
    /// The maximum number of attempts that reach a worker.
    pub(crate) attempts_max: u32,
    /// The maximum wait while there is no worker or none can be reached.
    pub(crate) wait_for_ready: Duration,
    pub(crate) backoff: Backoff,
}

/// The attempts of one call.
///
/// Execute the result of [`next_decision`](Self::next_decision). Report the selected worker with
/// [`handle_started`](Self::handle_started) and a failure with [`handle_failure`](Self::handle_failure). While an attempt
/// runs, [`parallel_candidates`](Self::parallel_candidates) may return workers for another one. If one of several parallel
/// attempts fails, wait for the others before the next decision.
///
/// One schedule decides about retries and hedges. Separate layers would multiply the attempts, because each retry would
/// send its own hedge. Neither layer would know all workers that were tried.
///
/// Invariants:
///
/// - After an attempt that may have run, there is another attempt only if that is safe.
/// - No worker is tried again before all other reachable workers, except the process that may have run a keyed call.
/// - No wait exceeds the deadline.
/// - Each attempt can run until the deadline of the call.
#[derive(Debug)]
pub(crate) struct RetrySchedule {
    policy: RetryPolicy,
    idempotency: Idempotency,
    deadline: Instant,
    /// The time from the start of the call until its deadline.
    timeout: Duration,
    attempt_counts: AttemptCounts,
    /// For a keyed call that may have run: the process that knows its result.
    pinned_to: Option<Instance>,
    /// The number of failed attempts that reached a worker.
    sent_failures: u32,
    /// The number of them that the worker has refused.
    refusals: u32,
    /// The number of running attempts.
    in_flight: u32,
    hedged: bool,
    executed: Executed,
    not_before: AttemptNotBefore,
    /// Whether the last attempt reached its worker, or another worker is known to be reachable.
    reached_worker: bool,
    /// The cost of the last failure on each worker.
    last_costs: BTreeMap<Instance, Cost>,
    /// Whether the last worker has refused the call.
    was_refused: bool,
    /// Whether the next retry is free, because it was meant for a worker that is not overloaded.
    is_retry_free: bool,
    /// Since when there is no worker, or none of the tried workers can be reached.
    unavailable_since: Option<Instant>,
    /// Whether there was no worker at the last decision. The first workers to appear then get the full waiting time.
    had_no_workers: bool,
    give_up_reason: Option<GiveUpReason>,
}

/// The earliest start of the next attempt.
#[derive(Debug, Clone, Copy)]
struct AttemptNotBefore {
    /// The earliest time at which the next attempt may start on a worker that this call has not tried.
    untried_worker: Instant,
    /// The earliest start on a worker that the call has tried.
    tried_worker: Instant,
}

impl RetrySchedule {
    pub(crate) fn new(
        now: Instant,
        deadline: Instant,
        idempotency: Idempotency,
        policy: RetryPolicy,
    ) -> Self {
        Self {
            policy,
            idempotency,
            deadline,
            timeout: deadline.saturating_duration_since(now),
            attempt_counts: AttemptCounts::default(),
            pinned_to: None,
            sent_failures: 0,
            refusals: 0,
            in_flight: 0,
            hedged: false,
            executed: Executed::No,
            not_before: AttemptNotBefore { untried_worker: now, tried_worker: now },
            reached_worker: false,
            last_costs: BTreeMap::new(),
            was_refused: false,
            is_retry_free: false,
            unavailable_since: None,
            had_no_workers: false,
            give_up_reason: None,
        }
    }

    /// Sends the further attempts to this process. It may have run an earlier call with the request id, or cannot release the id.
    pub(crate) fn pin(&mut self, instance: Instance) {
        self.pinned_to = Some(instance);
    }

    /// Applies the delay after the last failure to all workers.
    pub(crate) fn delay_untried_workers(&mut self) {
        self.not_before.untried_worker = self.not_before.tried_worker;
    }

    /// Forgets an attempt that has reached its worker, but has not run and does not count as a failure.
    pub(crate) fn take_back(&mut self, instance: Instance) {
        self.unavailable_since = None;
        self.in_flight = self.in_flight.saturating_sub(1);
        self.attempt_counts.remove(instance);
    }

    pub(crate) fn pinned_to(&self) -> Option<Instance> {
        self.pinned_to
    }

    /// Returns whether the call ran in any of its attempts.
    pub(crate) fn executed(&self) -> Executed {
        self.executed
    }

    /// Returns whether the call is new and has time left. It can then start on any healthy worker, without a decision.
    pub(crate) fn can_start_first_attempt(&self, now: Instant) -> bool {
        self.attempt_counts.is_empty() && !self.had_no_workers && now < self.deadline
    }

    /// Decides about the next step, given the current status of the workers.
    pub(crate) fn next_decision(&mut self, now: Instant, statuses: &[EndpointStatus]) -> RetryDecision {
        if let Some(reason) = self.give_up_reason {
            return RetryDecision::GiveUp(reason);
        }
        if now >= self.deadline {
            let has_no_workers = self.unavailable_since.is_some();
            return self.give_up(if has_no_workers {
                GiveUpReason::NoWorkers
            } else {
                GiveUpReason::DeadlineExceeded
            });
        }
        if let Some(index) = self.pinned_index(now, statuses) {
            return self.attempt_or_wait(now, self.not_before.tried_worker, vec![index]);
        }
        let eligible = eligible_after_attempts(statuses, &self.attempt_counts);
        let had_no_workers = std::mem::replace(&mut self.had_no_workers, eligible.indexes.is_empty());
        if had_no_workers && !self.had_no_workers {
            self.unavailable_since = None;
        }
        if eligible.indexes.is_empty() {
            self.wait_for_workers(now)
        } else if eligible.all_tried {
            self.retry_tried_workers(now, statuses, eligible.indexes)
        } else {
            self.attempt_or_wait(now, self.not_before.untried_worker, eligible.indexes)
        }
    }

    /// Returns the index of the process that may have run the keyed call, as long as it can be waited for.
    ///
    /// If it has left or cannot be reached for too long, the call goes to another worker. That worker returns the stored
    /// result if it shares the idempotency store, and otherwise rejects the call.
    fn pinned_index(&mut self, now: Instant, statuses: &[EndpointStatus]) -> Option<usize> {
        let instance = self.pinned_to?;
        let index = statuses.iter().position(|status| status.instance == instance);
        if index.is_none() || !self.reached_worker && now >= self.ready_deadline(now) {
            (self.pinned_to, self.unavailable_since) = (None, None);
            return None;
        }
        index
    }

    /// Records that an attempt starts on this worker. Returns whether it is the first one there.
    pub(crate) fn handle_started(&mut self, instance: Instance) -> bool {
        self.attempt_counts.add(instance);
        self.in_flight += 1;
        self.attempt_counts.get(instance) == 1
    }

    /// Returns whether an attempt has started on this worker.
    pub(crate) fn has_tried(&self, instance: Instance) -> bool {
        self.attempt_counts.get(instance) > 0
    }

    /// Returns whether a second attempt could not be sent to this worker. A single failure can be that of an idle connection.
    pub(crate) fn is_unreachable(&self, instance: Instance) -> bool {
        self.attempt_counts.get(instance) > 1 && self.last_costs.get(&instance) == Some(&Cost::Unsent)
    }

    /// Starts no further attempt. The running ones can still succeed, and an earlier reason stays.
    pub(crate) fn prevent_retry(&mut self, reason: GiveUpReason) {
        self.give_up_reason.get_or_insert(reason);
    }

    /// Retries on workers that were tried before: after a delay, and only for a limited time if none could be reached.
    fn retry_tried_workers(
        &mut self,
        now: Instant,
        statuses: &[EndpointStatus],
        indexes: Vec<usize>,
    ) -> RetryDecision {
        let last_cost = |status: &EndpointStatus| self.last_costs.get(&status.instance).copied();
        let may_accept = |index: &usize| match last_cost(&statuses[*index]) {
            Some(Cost::Refusal) => false,
            Some(Cost::Budget) => !(self.was_refused && self.is_retry_free),
            // After a refusal, a wait for a connection would only delay the error of a wrong call.
            _ => !self.was_refused,
        };

        let promising = Vec::from_iter(indexes.iter().copied().filter(may_accept));
        if promising.is_empty() && self.was_refused {
            return self.give_up(GiveUpReason::NotRetryable);
        }

        self.reached_worker |= statuses
            .iter()
            .any(|status| !status.is_disconnected() && last_cost(status) == Some(Cost::AtCapacity));
        if !self.reached_worker && now >= self.ready_deadline(now) {
            return self.give_up(GiveUpReason::NoWorkers);
        }

        let indexes = if promising.is_empty() { indexes } else { promising };
        self.attempt_or_wait(now, self.not_before.tried_worker, indexes)
    }

    fn wait_for_workers(&mut self, now: Instant) -> RetryDecision {
        let ready_deadline = self.ready_deadline(now);
        if now >= ready_deadline {
            return self.give_up(GiveUpReason::NoWorkers);
        }
        RetryDecision::Wait { until: ready_deadline.min(self.deadline) }
    }

    /// Returns when the wait for an available worker ends. The wait starts now if it has not started before.
    fn ready_deadline(&mut self, now: Instant) -> Instant {
        add_clamped(*self.unavailable_since.get_or_insert(now), self.policy.wait_for_ready)
    }

    fn attempt_or_wait(&mut self, now: Instant, not_before: Instant, indexes: Vec<usize>) -> RetryDecision {
        if now >= not_before {
            RetryDecision::Attempt { indexes }
        } else if not_before < self.deadline {
            RetryDecision::Wait { until: not_before }
        } else {
            self.give_up(GiveUpReason::DeadlineExceeded)
        }
    }

    fn give_up(&mut self, reason: GiveUpReason) -> RetryDecision {
        self.give_up_reason = Some(reason);
        RetryDecision::GiveUp(reason)
    }

    /// Returns whether the call has ended because each of several workers has refused it.
    pub(crate) fn was_refused_by_all(&self) -> bool {
        self.refusals > 1 && self.refusals == self.sent_failures
    }

    /// Records that the attempt on this worker failed. `random` is in `0.0..1.0`.
    pub(crate) fn handle_failure(
        &mut self,
        now: Instant,
        instance: Instance,
        failure: AttemptFailure,
        budget: &mut Budget,
        random: f64,
    ) {
        self.executed = combine_executed(self.executed, failure.executed);
        self.in_flight = self.in_flight.saturating_sub(1);
        self.last_costs.insert(instance, failure.verdict.cost);
        self.was_refused = failure.verdict.cost == Cost::Refusal;

        let is_keyed = self.idempotency == Idempotency::Keyed;
        match failure.verdict.retry {
            Retry::Always => {}
            Retry::Elsewhere => self.pinned_to = None,
            Retry::UnlessKeyed if !is_keyed => {}
            Retry::IfSafe if is_keyed => self.pinned_to = Some(instance),
            Retry::IfSafe | Retry::IfIdempotent if self.idempotency.is_idempotent() => {}
            Retry::IfSafe | Retry::IfIdempotent if !is_keyed => return self.stop(GiveUpReason::MayHaveRun),
            _ => return self.stop(GiveUpReason::NotRetryable),
        }

        match failure.verdict.cost {
            _ if failure.stream_consumed => self.stop(GiveUpReason::StreamConsumed),
            Cost::Refusal => {
                // The call can now return to the overloaded worker.
                self.is_retry_free = self.is_retry_free && !budget.withdraw(now);
                self.handle_refusal(now, failure.is_refusal_common);
            }
            Cost::UnknownField => {
                (self.reached_worker, self.unavailable_since) = (true, None);
                self.not_before.untried_worker = now;
            }
            Cost::Budget => self.handle_sent_failure(now, failure, budget, random),
            cost @ (Cost::Unsent | Cost::AtCapacity) => {
                self.handle_unsent_failure(now, instance, cost, random);
                // Only the second attempt waits for a starting worker. `wait_for_ready` follows that wait, as with a silent worker.
                self.reached_worker |= failure.is_starting && self.attempt_counts.get(instance) == 1;
            }
        }
    }

    /// Handles a failure that counts as an attempt and needs the retry budget.
    ///
    /// The first retry on another worker starts immediately: a failure of one worker does not mean that others fail as well.
    fn handle_sent_failure(
        &mut self,
        now: Instant,
        AttemptFailure { verdict, retry_after, is_retry_free, .. }: AttemptFailure,
        budget: &mut Budget,
        random: f64,
    ) {
        (self.reached_worker, self.unavailable_since) = (true, None);
        self.is_retry_free = is_retry_free;
        let delay = self.policy.backoff.delay(self.sent_failures, random);
        self.sent_failures += 1;
        self.not_before.untried_worker = if self.sent_failures == 1 { now } else { now + delay };
        self.not_before.tried_worker = match retry_after {
            Some(until_room) if verdict.lacks_records => add_clamped(now, until_room.max(delay)),
            _ => now + Backoff::apply_retry_after(delay, retry_after),
        };
        if self.sent_failures >= self.policy.attempts_max {
            self.stop(GiveUpReason::AttemptsExhausted);
        } else if self.in_flight == 0 && now < self.deadline && !is_retry_free && !budget.withdraw(now) {
            // While a parallel attempt runs, it is the retry and is already paid for.
            self.stop(GiveUpReason::BudgetExhausted);
        }
    }

    /// Handles a call that a worker has refused without running it. Another worker is tried immediately.
    fn handle_refusal(&mut self, now: Instant, is_common: bool) {
        (self.reached_worker, self.unavailable_since) = (true, None);
        self.sent_failures += 1;
        self.refusals += 1;
        self.not_before.untried_worker = now;

        if is_common || self.pinned_to.is_some() || self.sent_failures >= self.policy.attempts_max {
            self.stop(GiveUpReason::NotRetryable);
        }
    }

    /// Handles a failure that caused no load on a worker: the next worker is tried immediately. The delay before trying the
    /// same worker again grows with its number of attempts.
    fn handle_unsent_failure(&mut self, now: Instant, instance: Instance, cost: Cost, random: f64) {
        // The call can wait for capacity until its deadline, but only `wait_for_ready` for an unreachable worker.
        self.reached_worker = cost == Cost::AtCapacity;
        if self.reached_worker {
            self.unavailable_since = None;
        }
        let earlier_attempts = self.attempt_counts.get(instance).saturating_sub(1);
        self.not_before = AttemptNotBefore {
            untried_worker: now,
            tried_worker: now + self.policy.backoff.delay(earlier_attempts, random),
        };
    }

    fn stop(&mut self, reason: GiveUpReason) {
        self.give_up_reason = Some(reason);
    }

    /// The longest wait for the reply to a ping. A worker that needs longer could not be connected to either.
    const PING_TIMEOUT_MAX: Duration = Duration::from_secs(1);

    /// Returns when the worker of an attempt gets its next ping, and the need for a backup is checked: after each quarter of the
    /// call's time. Returns `None` if the attempt can get no backup.
    pub(crate) fn next_check(&self, now: Instant, started_at: Instant) -> Option<Instant> {
        let next = (1..4)
            .filter_map(|quarters| started_at.checked_add(self.timeout / 4 * quarters))
            .find(|at| *at > now)?;
        (next < self.deadline && self.allows_parallel(Parallel::Backup { is_silent: false })).then_some(next)
    }

    /// Returns the time after which a worker that has not replied to a ping counts as unreachable. It ends before the next check.
    pub(crate) fn ping_timeout(&self) -> Duration {
        (self.timeout / 5).min(Self::PING_TIMEOUT_MAX)
    }

    /// Returns whether an attempt that has run for `elapsed` needs a backup. `usual` has the method's times on all workers.
    ///
    /// A long time alone does not show a stuck worker: the method may need it on each worker. Neither does `wait_max`, for which the
    /// attempt has asked. Its backup would start at the end of another queue, and the call would lose its place.
    pub(crate) fn is_stuck(
        &self,
        now: Instant,
        elapsed: Duration,
        wait_max: Duration,
        is_silent: bool,
        usual: Option<UsualTimes>,
    ) -> bool {
        let run_time = elapsed.saturating_sub(wait_max);
        let is_overdue = usual.is_some_and(|usual| run_time > usual.slow_response().saturating_mul(2));
        let has_time = usual.is_none_or(|usual| now + usual.response() < self.deadline);

        elapsed >= self.timeout / 4 * 2 && has_time && (is_silent || is_overdue)
    }

    /// Returns whether an attempt of this kind may start beside the running ones.
    pub(crate) fn allows_parallel(&self, kind: Parallel) -> bool {
        (self.idempotency.is_idempotent() || matches!(kind, Parallel::Takeover { .. }))
            && self.give_up_reason.is_none()
            && self.in_flight > 0
            && self.sent_failures + self.in_flight < self.policy.attempts_max
            && (kind != Parallel::Hedge || !self.hedged && self.in_flight == 1)
    }

    /// Returns the workers for an attempt beside the running ones, or `None` if there is none.
    ///
    /// A hedge needs a healthy worker that was not tried, and at least half of the workers: fewer are busy enough. A backup can
    /// also go to a silent worker whose attempt is running, because a firewall may have dropped its connection.
    pub(crate) fn parallel_candidates(
        &self,
        now: Instant,
        kind: Parallel,
        statuses: &[EndpointStatus],
    ) -> Option<Vec<usize>> {
        if !self.allows_parallel(kind) || now >= self.deadline {
            return None;
        }

        let EligibleEndpoints { mut indexes, all_tried } =
            eligible_after_attempts(statuses, &self.attempt_counts);
        let is_permitted = match kind {
            Parallel::Hedge => {
                indexes.retain(|index| statuses[*index].is_healthy());
                let unavailable = statuses.iter().filter(|status| !status.is_available()).count();
                !all_tried && !is_majority(unavailable, statuses.len())
            }
            // The workers of its running attempts have failed, and are not candidates.
            Parallel::Takeover { .. } => true,
            Parallel::Backup { is_silent } => {
                !all_tried || is_silent && self.attempt_counts.total() == self.in_flight
            }
        };
        (is_permitted && !indexes.is_empty()).then_some(indexes)
    }

    /// Records that an attempt starts on this worker, beside the running ones.
    pub(crate) fn handle_parallel_started(&mut self, instance: Instance) {
        self.hedged = true;
        self.handle_started(instance);
    }

    /// Records a failure that does not decide how the call goes on, because an older attempt is running or has decided.
    pub(crate) fn handle_parallel_failure(&mut self, executed: Executed, was_sent: bool) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.sent_failures += u32::from(was_sent);

        // The caller does not get the result of this attempt.
        if executed != Executed::No {
            self.executed = combine_executed(self.executed, Executed::Unknown);
        }
    }

    pub(crate) fn has_given_up(&self) -> bool {
        self.give_up_reason.is_some()
    }
}

/// Returns whether the call ran in any of two attempts.
fn combine_executed(before: Executed, attempt: Executed) -> Executed {
    match (before, attempt) {
        (Executed::Yes, _) | (_, Executed::Yes) => Executed::Yes,
        (Executed::Unknown, _) | (_, Executed::Unknown) => Executed::Unknown,
        (Executed::No, Executed::No) => Executed::No,
    }
}

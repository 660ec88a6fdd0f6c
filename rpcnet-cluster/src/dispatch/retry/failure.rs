//! The effect of a failed attempt on the schedule: whether another one is allowed, on which worker, and after which delay.

use std::time::{Duration, Instant};

use rpcnet::{Executed, Idempotency, Status};

use super::{AttemptNotBefore, Budget, GiveUpReason, RetrySchedule};
use crate::{
    base::{Backoff, Instance},
    dispatch::verdict::{Cost, Retry, Verdict},
};

/// A failed attempt, as the schedule sees it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AttemptFailure {
    pub(crate) verdict: Verdict,
    pub(crate) executed: Executed,
    pub(crate) retry_after: Option<Duration>,
    /// Whether the attempt has read from the request stream.
    pub(crate) stream_consumed: bool,
    /// Whether all workers have recently refused a call of this method and caller.
    pub(crate) is_refusal_common: bool,
    /// Whether the worker is overloaded, and the retry goes to one that is not. It then needs no budget.
    pub(crate) is_retry_free: bool,
    /// Whether the worker does not serve yet.
    pub(crate) is_starting: bool,
}

impl From<&Status> for AttemptFailure {
    fn from(status: &Status) -> Self {
        Self {
            verdict: Verdict::of(status),
            executed: status.executed(),
            retry_after: status.retry_after(),
            stream_consumed: false,
            is_refusal_common: false,
            is_retry_free: false,
            is_starting: false,
        }
    }
}

impl RetrySchedule {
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
        self.at_capacity.remove(&instance);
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
            Cost::Refusal => self.handle_refusal(now, failure.is_refusal_common),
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
        AttemptFailure { retry_after, is_retry_free, .. }: AttemptFailure,
        budget: &mut Budget,
        random: f64,
    ) {
        (self.reached_worker, self.unavailable_since) = (true, None);
        let delay = self.policy.backoff.delay(self.sent_failures, random);
        self.sent_failures += 1;
        self.not_before.untried_worker = if self.sent_failures == 1 { now } else { now + delay };
        self.not_before.tried_worker = now + Backoff::apply_retry_after(delay, retry_after);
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
            self.at_capacity.insert(instance);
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
}

/// Returns whether the call ran in any of two attempts.
pub(super) fn combine_executed(before: Executed, attempt: Executed) -> Executed {
    match (before, attempt) {
        (Executed::Yes, _) | (_, Executed::Yes) => Executed::Yes,
        (Executed::Unknown, _) | (_, Executed::Unknown) => Executed::Unknown,
        (Executed::No, Executed::No) => Executed::No,
    }
}

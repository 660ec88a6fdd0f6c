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
//! This file selects the next step. `failure` records a failed attempt, `parallel` permits hedges and backups, and `budget`
//! limits the retries of all calls together.
//!
//! The status of the workers, the time and random numbers are arguments.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use rpcnet::{Executed, Idempotency};

use crate::{
    base::{Backoff, Instance, add_clamped},
    endpoint::{AttemptCounts, EndpointStatus, eligible_after_attempts},
};

mod budget;
mod decision;
mod failure;
mod parallel;
#[cfg(test)]
mod tests;

pub(crate) use budget::Budget;
pub(crate) use decision::{GiveUpReason, RetryDecision};
pub(crate) use failure::AttemptFailure;
pub(crate) use parallel::Parallel;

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
    /// The workers whose last attempt failed for lack of capacity. They are reachable.
    at_capacity: BTreeSet<Instance>,
    /// Whether the last worker has refused the call. Only an untried worker can then have another result.
    was_refused: bool,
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
            at_capacity: BTreeSet::new(),
            was_refused: false,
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

    /// Records that the worker has returned the note of a handover. This shows nothing about the worker, so it counts as untried.
    pub(crate) fn handle_note(&mut self, instance: Instance) {
        self.take_back(instance);
        self.pinned_to = None;
    }

    /// Forgets an attempt that has not run and does not count as a failure.
    pub(crate) fn take_back(&mut self, instance: Instance) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.attempt_counts.remove(instance);
    }

    pub(crate) fn pinned_to(&self) -> Option<Instance> {
        self.pinned_to
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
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
        } else if eligible.all_tried && self.was_refused {
            self.give_up(GiveUpReason::NotRetryable)
        } else if eligible.all_tried {
            self.reached_worker |= statuses
                .iter()
                .any(|status| !status.disconnected && self.at_capacity.contains(&status.instance));
            self.retry_tried_workers(now, eligible.indexes)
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

    /// Records that all workers lack the method. The call then fails without waiting.
    pub(crate) fn handle_method_missing(&mut self) {
        self.give_up_reason.get_or_insert(GiveUpReason::MissingMethod);
    }

    /// Records that a retry would overlap with the failed attempt. The call then fails.
    pub(crate) fn handle_still_running(&mut self) {
        self.give_up_reason.get_or_insert(GiveUpReason::StillRunning);
    }

    /// Records that the call has waited too long for capacity. It then fails.
    pub(crate) fn handle_capacity_timeout(&mut self) {
        self.give_up_reason.get_or_insert(GiveUpReason::NoWorkers);
    }

    /// Retries on workers that were tried before: after a delay, and only for a limited time if none could be reached.
    fn retry_tried_workers(&mut self, now: Instant, indexes: Vec<usize>) -> RetryDecision {
        if !self.reached_worker && now >= self.ready_deadline(now) {
            return self.give_up(GiveUpReason::NoWorkers);
        }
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
}

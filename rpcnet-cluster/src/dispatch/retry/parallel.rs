//! Hedges and backups: the attempts that start while another one runs.
//!
//! A slow attempt gets a backup instead of a timeout. A timeout per attempt would shrink the deadline in each tier of a call.

use std::time::{Duration, Instant};

use rpcnet::Executed;

use super::{GiveUpReason, RetrySchedule, failure::combine_executed};
use crate::{
    base::{Instance, is_majority},
    endpoint::{EligibleEndpoints, EndpointStatus, eligible_after_attempts},
    health::UsualTimes,
};

/// Why an attempt starts beside a running one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parallel {
    /// The response takes longer than most.
    Hedge,
    /// Each running attempt has used half of the call's time, and is stuck. `is_silent` is true if no worker of them replies to pings.
    Backup { is_silent: bool },
}

impl RetrySchedule {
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
    /// A long time alone does not show a stuck worker: the method may need it on each worker.
    pub(crate) fn is_stuck(
        &self,
        now: Instant,
        elapsed: Duration,
        is_silent: bool,
        usual: Option<UsualTimes>,
    ) -> bool {
        let is_overdue = usual.is_some_and(|usual| elapsed > usual.slow_response().saturating_mul(2));
        let has_time = usual.is_none_or(|usual| now + usual.response() < self.deadline);

        elapsed >= self.timeout / 4 * 2 && has_time && (is_silent || is_overdue)
    }

    /// Returns whether an attempt of this kind may start beside the running ones.
    pub(crate) fn allows_parallel(&self, kind: Parallel) -> bool {
        self.idempotency.is_idempotent()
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

    /// Records that the method has returned an error. No further attempt starts, but the running ones can still succeed.
    pub(crate) fn handle_error_returned(&mut self) {
        self.give_up_reason = Some(GiveUpReason::NotRetryable);
    }

    pub(crate) fn has_given_up(&self) -> bool {
        self.give_up_reason.is_some()
    }
}

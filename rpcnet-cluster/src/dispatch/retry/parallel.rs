//! Hedges and backups: the attempts that start while another one runs.
//!
//! A slow attempt gets a backup instead of a timeout. A timeout per attempt would shrink the deadline in each tier of a call.

use std::time::{Duration, Instant};

use rpcnet::Executed;

use super::{GiveUpReason, RetrySchedule, failure::combine_executed};
use crate::{
    base::{Instance, is_majority},
    endpoint::{EligibleEndpoints, EndpointStatus, eligible_after_attempts},
};

/// Why an attempt starts beside a running one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parallel {
    /// The response takes longer than most.
    Hedge,
    /// The last attempt has used half of the call's time. Its worker may hang.
    Backup,
}

impl RetrySchedule {
    pub(crate) fn backup_delay(&self) -> Duration {
        self.backup_delay
    }

    /// Returns whether an attempt of this kind may start beside the running ones.
    pub(crate) fn allows_parallel(&self, kind: Parallel) -> bool {
        self.idempotency.is_idempotent()
            && self.give_up_reason.is_none()
            && self.in_flight > 0
            && self.sent_failures + self.in_flight < self.policy.attempts_max
            && (kind == Parallel::Backup || !self.hedged && self.in_flight == 1)
    }

    /// Returns the workers for an attempt beside the running ones, or `None` if there is none.
    ///
    /// A hedge needs a healthy worker that was not tried, and at least half of the workers: fewer are busy enough. A backup can
    /// also go to a worker whose attempt is running, because a firewall may have dropped its connection.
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
            Parallel::Backup => !all_tried || self.attempt_counts.total() == self.in_flight,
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

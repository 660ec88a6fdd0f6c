//! Sends a call that overloaded workers reject to one that is not overloaded.
//!
//! The throttle and the retry budget limit an overload of all workers, and must not keep calls from such a worker. Otherwise the first
//! worker that sheds load would reject the excess of all, and calls would wait for seconds at the others.

use std::{collections::BTreeMap, time::Instant};

use super::{resilient_call::ResilientCall, select::AvailableWorkers};
use crate::base::Instance;

/// The workers that have recently rejected a call of one method as overloaded.
///
/// It counts responses, because a time would be too short for long calls.
#[derive(Debug, Default)]
pub(super) struct OverloadedWorkers {
    /// For how many more responses each one counts as overloaded.
    responses_left: BTreeMap<Instance, u8>,
}

impl OverloadedWorkers {
    const RESPONSES: u8 = 32;
    /// A worker that leaves never responds again.
    const WORKERS_MAX: usize = 1_024;

    pub(super) fn handle_rejected(&mut self, worker: Instance) {
        if self.responses_left.len() >= Self::WORKERS_MAX && !self.contains(worker) {
            self.responses_left.clear();
        }
        self.responses_left.insert(worker, Self::RESPONSES);
    }

    #[inline]
    pub(super) fn handle_responded(&mut self, worker: Instance) {
        match self.responses_left.get_mut(&worker) {
            Some(1) => _ = self.responses_left.remove(&worker),
            Some(left) => *left -= 1,
            None => {}
        }
    }

    fn contains(&self, worker: Instance) -> bool {
        self.responses_left.contains_key(&worker)
    }
}

impl ResilientCall<'_> {
    /// Returns whether the call can go to a healthy and untried worker that is not overloaded.
    pub(super) fn can_avoid_overload(&self, now: Instant) -> bool {
        let snapshot = self.shared.registry.snapshot();
        let Ok(AvailableWorkers { mut statuses, .. }) = self.available_workers(now, &snapshot) else {
            return false;
        };
        statuses.retain(|status| status.is_healthy() && !self.schedule.has_tried(status.instance));

        !self.is_bound()
            && self.with_record(now, |record| {
                statuses.iter().any(|status| !record.overloaded.contains(status.instance))
            })
    }

    /// Removes the overloaded workers from the candidates of a retry, unless none would remain.
    pub(super) fn avoid_overload(
        &self,
        now: Instant,
        available: &AvailableWorkers<'_>,
        indexes: &mut Vec<usize>,
    ) {
        // All clients must select the same worker for a request id.
        if self.last_failure.is_none() || self.needs_handover(available) {
            return;
        }

        self.with_record(now, |record| {
            let has_room = |index: &usize| !record.overloaded.contains(available.statuses[*index].instance);
            if indexes.iter().any(has_room) {
                indexes.retain(has_room);
            }
        });
    }
}

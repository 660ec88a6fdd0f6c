//! The log of the attempts of a call. [`FailedAttempts`] and [`CallReport`] are views of it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use rpcnet::{Status, workspace::HandoverNote};

use super::{
    call_report::{AttemptEnd, AttemptReport, CallReport},
    failed_attempts::{FailedAttempt, FailedAttempts},
    unknown_fields::FieldSearch,
};
use crate::{
    base::{Instance, NodeId},
    endpoint::Endpoint,
};

/// The attempts of a call that have ended, in the order of their end.
#[derive(Debug)]
pub(super) struct AttemptLog {
    started_at: Instant,
    /// Whether the call gets a report. Otherwise only failures are stored, so that a successful call allocates no memory.
    is_reported: bool,
    /// At most [`CallReport::ATTEMPTS_MAX`]. A further attempt replaces the last one.
    attempts: Vec<AttemptReport>,
    omitted_count: u32,
    failure_count: u32,
    wait_time: Duration,
    /// The workers that have replied to an attempt with a note, and their notes. It has the same limit as `attempts`.
    pub(super) notes: Vec<(NodeId, HandoverNote)>,
    /// Whether an attempt has met a note since the last handover.
    pub(super) has_new_note: bool,
    /// Whether a worker has left the call to the worker of this process.
    pub(super) runs_at_port: bool,
    /// Whether the program or a handover has shown that another client may have run the request id.
    pub(super) has_foreign_attempt: bool,
    /// `Some` after a worker has refused a field of the call.
    pub(super) field_search: Option<Box<FieldSearch>>,
}

impl AttemptLog {
    pub(super) fn new(started_at: Instant, is_reported: bool) -> Self {
        Self {
            started_at,
            is_reported,
            attempts: Vec::new(),
            omitted_count: 0,
            failure_count: 0,
            wait_time: Duration::ZERO,
            notes: Vec::new(),
            has_new_note: false,
            runs_at_port: false,
            has_foreign_attempt: false,
            field_search: None,
        }
    }

    /// Adds an attempt that started at `started_at` and ends now.
    #[inline]
    pub(super) fn add_attempt(
        &mut self,
        now: Instant,
        endpoint: &Endpoint,
        started_at: Instant,
        is_hedge: bool,
        end: AttemptEnd,
    ) {
        let has_failed = matches!(end, AttemptEnd::Failed(_));
        if !has_failed && !self.is_reported {
            return;
        }

        self.failure_count += u32::from(has_failed);
        if self.attempts.len() == CallReport::ATTEMPTS_MAX {
            self.attempts.pop();
            self.omitted_count += 1;
        }

        self.attempts.push(AttemptReport {
            worker: endpoint.instance().id,
            label: Arc::clone(endpoint.label()),
            addr: endpoint.addr(),
            started_after: started_at - self.started_at,
            elapsed: now - started_at,
            is_hedge,
            end,
        });
    }

    pub(super) fn add_note(&mut self, worker: NodeId, note: HandoverNote) {
        self.notes.truncate(CallReport::ATTEMPTS_MAX - 1);
        self.notes.push((worker, note));
        self.has_new_note = true;
    }

    pub(super) fn add_unknown_field(&mut self, worker: Instance, error: &Status) {
        let mut refusing = self.field_search.take().map(|search| search.refusing).unwrap_or_default();
        refusing.insert(worker);
        self.field_search = Some(Box::new(FieldSearch { refusing, error: error.clone() }));
    }

    /// Adds a time without a running attempt.
    pub(super) fn add_wait(&mut self, wait: Duration) {
        self.wait_time += wait;
    }

    /// Returns the worker and the status of each stored failure.
    pub(super) fn failures(&self) -> impl Iterator<Item = (NodeId, &Status)> {
        self.attempts.iter().filter_map(|attempt| match &attempt.end {
            AttemptEnd::Failed(status) => Some((attempt.worker, status)),
            _ => None,
        })
    }

    pub(super) fn failed_attempts(&self) -> FailedAttempts {
        let failed = |attempt: &AttemptReport| {
            let AttemptReport { worker, label, addr, elapsed, end, .. } = attempt.clone();
            let AttemptEnd::Failed(status) = end else { return None };
            Some(FailedAttempt { worker, label, addr, elapsed, status })
        };

        let attempts: Vec<_> = self.attempts.iter().filter_map(failed).collect();
        FailedAttempts { omitted: self.failure_count as usize - attempts.len(), attempts }
    }

    pub(super) fn into_report(
        mut self,
        now: Instant,
        method: String,
        failure: Option<&Status>,
    ) -> CallReport {
        self.attempts.sort_by_key(|attempt| attempt.started_after);
        CallReport {
            method,
            attempts: self.attempts,
            attempts_omitted: self.omitted_count as usize,
            elapsed: now - self.started_at,
            wait_time: self.wait_time,
            failure: failure.cloned(),
        }
    }
}

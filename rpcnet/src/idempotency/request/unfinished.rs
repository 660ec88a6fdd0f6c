//! The requests that a server has left without a result after a step with an effect.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{call::MethodName, idempotency::values::RecordId};

/// The time for which a request stays listed after its last run here. Another server can have finished it.
const LISTED_FOR: Duration = Duration::from_secs(600);

/// The maximum number of listed requests. The counter and the log include the further ones.
const LISTED_MAX: usize = 16_384;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct UnfinishedRequests(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    listed: BTreeMap<RecordId, LastRun>,
    swept_at: Option<Instant>,
    runs: u64,
}

#[derive(Debug)]
struct LastRun {
    method: MethodName,
    ended_at: Instant,
    state: Unfinished,
}

/// The state in which a run has left its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Unfinished {
    /// Whether a retry alone does not help.
    pub(crate) is_stuck: bool,
    /// Whether only its caller can continue it, because it is no open durable request.
    pub(crate) needs_caller: bool,
}

impl UnfinishedRequests {
    /// Counts a run that has left its request unfinished. Returns whether the request was not listed in this state.
    pub(crate) fn add(&self, now: Instant, record: RecordId, method: &MethodName, left: Unfinished) -> bool {
        let mut state = self.0.lock();
        state.sweep(now);
        state.runs += u64::from(left.needs_caller);

        let previous = state.listed.remove(&record);
        if state.listed.len() < LISTED_MAX {
            state.listed.insert(record, LastRun { method: method.clone(), ended_at: now, state: left });
        }
        previous.is_none_or(|previous| previous.state != left)
    }

    pub(crate) fn remove(&self, record: RecordId) {
        self.0.lock().listed.remove(&record);
    }

    pub(super) fn count(&self, now: Instant) -> usize {
        let mut state = self.0.lock();
        state.sweep(now);
        state.listed.len()
    }

    pub(super) fn runs(&self) -> u64 {
        self.0.lock().runs
    }

    /// Counts the requests that need their callers.
    pub(super) fn by_method(&self, now: Instant) -> BTreeMap<String, usize> {
        let mut state = self.0.lock();
        state.sweep(now);

        let mut counts = BTreeMap::new();
        for LastRun { method, .. } in state.listed.values().filter(|run| run.state.needs_caller) {
            *counts.entry(method.to_string()).or_default() += 1;
        }
        counts
    }
}

impl State {
    fn sweep(&mut self, now: Instant) {
        if self.swept_at.is_none_or(|time| now.saturating_duration_since(time) >= SWEEP_INTERVAL) {
            self.swept_at = Some(now);
            self.listed.retain(|_, run| now.saturating_duration_since(run.ended_at) < LISTED_FOR);
        }
    }
}

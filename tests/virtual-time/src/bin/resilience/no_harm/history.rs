//! The record of a run: what the handlers did, and what the callers got.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use super::plan::{Call, NEVER};

/// The number of the execution that has responded, or the text of an error.
pub(super) type Response = Result<usize, String>;

/// The error that a handler marks with `not_executed`.
pub(super) const REFUSAL: &str = "no connection to the database";
/// The error of a stream that has lost, repeated or reordered an item.
pub(super) const WRONG_ITEM: &str = "wrong item";

#[derive(Debug, Default)]
pub(super) struct History {
    /// In the order of their starts.
    pub(super) executions: Vec<Execution>,
    /// The numbers of the executions of each key.
    pub(super) numbers: BTreeMap<usize, Vec<usize>>,
    pub(super) calls: Vec<EndedCall>,
    /// The number of delivered items by key, for each stream that has opened.
    pub(super) items: BTreeMap<usize, usize>,
    /// The number of executions that ended with `not_executed`. They have no effect, and are not in `executions`.
    pub(super) refusals: usize,
    /// The number of attempts that the outage has rejected.
    pub(super) rejections: usize,
    /// The number of messages that the rate limits have counted.
    pub(super) metered: usize,
    /// The number of executions that had a slot, but found no free database connection.
    pub(super) beyond_slots: usize,
    /// The client process, the host of the worker and the kind of error of each observed ejection.
    pub(super) ejections: BTreeSet<(usize, usize, &'static str)>,
}

/// One run of a handler.
#[derive(Debug, Clone)]
pub(super) struct Execution {
    pub(super) key: usize,
    pub(super) worker: usize,
    pub(super) started_at: Duration,
    /// When the handler returns `response`, unless it is cancelled. `NEVER` if it was cancelled during its query.
    pub(super) due_at: Duration,
    /// Before `due_at` if the handler was cancelled.
    pub(super) ended_at: Duration,
    pub(super) response: Response,
}

#[derive(Debug, Clone)]
pub(super) struct EndedCall {
    pub(super) call: Call,
    pub(super) ended_at: Duration,
    pub(super) response: Response,
    /// The reason of a failure, in the tier in which it arose.
    pub(super) symptom: String,
    /// Whether the error states that the call has not run.
    pub(super) has_not_run: bool,
}

impl History {
    pub(super) fn failed_calls(&self) -> impl Iterator<Item = &EndedCall> {
        self.calls.iter().filter(|ended| ended.response.is_err())
    }

    /// Returns the executions of a key in all tiers.
    pub(super) fn executions_of(&self, key: usize) -> impl Iterator<Item = &Execution> {
        self.numbers.get(&key).into_iter().flatten().map(|number| &self.executions[*number])
    }

    pub(super) fn add_execution(&mut self, execution: Execution) {
        self.numbers.entry(execution.key).or_default().push(self.executions.len());
        self.executions.push(execution);
    }
}

impl fmt::Display for Execution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { worker, started_at, due_at, ended_at, response, .. } = self;
        write!(f, "{started_at:.3?} to {ended_at:.3?}: worker-{worker} runs it")?;
        if *due_at == NEVER {
            write!(f, ", and is cancelled")
        } else if ended_at < due_at {
            write!(f, ", and is cancelled before it returns {response:?} at {due_at:.3?}")
        } else {
            write!(f, ", and returns {response:?}")
        }
    }
}

impl fmt::Display for EndedCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { call: Call { method, process, at, is_hedged, selector, .. }, ended_at, response, .. } =
            self;
        let hedged = if *is_hedged { " with a hedge" } else { "" };
        let selected = selector.map(|selector| format!(" on {selector}")).unwrap_or_default();
        write!(f, "{at:.3?} to {ended_at:.3?}: caller-{process} calls {method:?}{hedged}{selected}")?;
        write!(f, ", and gets {response:?}")
    }
}

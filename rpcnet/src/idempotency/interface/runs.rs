//! The past and the next runs of a durable request. Not part of the API.

use std::time::Duration;

use crate::idempotency::values::Obstacle;

/// The ends of the earlier runs of a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RunHistory {
    /// The number of runs that have ended without a result.
    pub failures: u32,
    /// The number of runs in a row whose worker has stopped before it had stored a new value.
    pub crashes: u32,
    /// The time since it was stored. A store only returns it.
    pub age: Duration,
    /// The lane in which it waits.
    pub lane: Lane,
}

/// The requests of one method that wait for their runs together. A backlog in one lane does not delay the others.
///
/// With one lane, 10 000 requests that wait for a deployment would delay an order whose worker has just crashed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// No run has failed, so the request is due only after a crash. Stores keep these numbers.
    #[default]
    Unfailed = 0,
    /// Its runs have failed for a short time.
    Recent = 1,
    /// Its runs have failed for a long time.
    Lasting = 2,
}

impl Lane {
    /// In the order of their numbers.
    pub const ALL: [Self; 3] = [Self::Unfailed, Self::Recent, Self::Lasting];
}

/// The requests that a worker can start now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Demand {
    /// See [`DurableRequest::method_id`](super::DurableRequest::method_id).
    pub method_id: u64,
    /// The lane of the requests.
    pub lane: Lane,
    /// Their maximum number.
    pub room: usize,
}

/// The state of a request after a run without a result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NextRun {
    /// The time until the next run, or `None` if the request must wait for an operator.
    pub run_in: Option<Duration>,
    /// The runs so far.
    pub history: RunHistory,
    /// The step and the error at which the run has stopped.
    pub stop: Stop,
}

/// The end of a run without a result, for operators.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stop {
    /// The step at which the run has stopped, if that is known.
    pub step: Option<String>,
    /// The cause, in the form for logs.
    pub error: Option<String>,
    /// The reason why further runs alone do not help.
    pub obstacle: Option<Obstacle>,
}

impl Stop {
    /// Returns the step that a request waits for. A handler that does not fit stops at a step that it has not begun.
    pub(crate) fn current_step(&self, is_running: bool, last_step: Option<String>) -> Option<String> {
        if is_running || self.obstacle == Some(Obstacle::NewStep) {
            return last_step;
        }
        self.step.clone().or(last_step)
    }

    /// Returns the end of a run that no step has caused.
    pub(crate) fn without_step(error: String) -> Self {
        Self { error: Some(error), ..Self::default() }
    }
}

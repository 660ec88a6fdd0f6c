//! An open request of a durable method, and its runs. Not part of the API.

use std::{fmt, time::Duration};

use uuid::Uuid;

use crate::{base::TraceContext, idempotency::values::share_owner, transport::Identity};

/// All that each run of a durable request gets. It has no token and no metadata.
#[derive(Clone, PartialEq, Eq)]
pub struct DurableRequest {
    /// The name of the cluster whose workers run it.
    pub cluster: String,
    /// The name of the method, for operators.
    pub method: String,
    /// The id of the method in its records.
    pub method_id: u64,
    /// The id that the caller has sent.
    pub request_id: Uuid,
    /// The caller to which the request id belongs. It can contain control characters.
    pub owner: Option<Identity>,
    /// The identity that the handler sees.
    pub identity: Option<Identity>,
    /// The trace of the first call.
    pub trace: Option<TraceContext>,
    /// The arguments in JSON.
    pub arguments: String,
}

impl DurableRequest {
    /// Returns the name of the caller, for operators.
    pub fn caller(&self) -> Option<&str> {
        share_owner(self.owner.as_ref())
    }
}

/// Omits the arguments, because programs log their `Context`.
impl fmt::Debug for DurableRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableRequest")
            .field("method", &self.method)
            .field("request_id", &self.request_id)
            .finish_non_exhaustive()
    }
}

/// A request that has started a step, and has no result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenRequest {
    /// Its method, caller and arguments.
    pub request: DurableRequest,
    /// The fingerprint and the value fingerprint of its record.
    pub fingerprints: [u128; 2],
    /// The time until its next run, or `None` if it waits for an operator.
    pub run_in: Option<Duration>,
    /// See [`NextRun`].
    pub history: RunHistory,
    /// Whether [`take_due`](super::DurableStore::take_due) has just found that the claim of a run has expired, and has counted that crash.
    pub has_new_crash: bool,
}

/// A request that was open, and has its result.
#[derive(Clone)]
pub struct EndedRequest {
    /// See [`DurableRequest::arguments`].
    pub arguments: String,
    /// See [`OpenRequest::fingerprints`].
    pub fingerprints: [u128; 2],
}

/// The ends of the earlier runs of a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RunHistory {
    /// The number of runs that have ended without a result.
    pub failures: u32,
    /// The number of runs in a row whose worker has stopped.
    pub crashes: u32,
    /// The time since its first step. A store only returns it.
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
    /// See [`DurableRequest::method_id`].
    pub method_id: u64,
    /// The lane of the requests.
    pub lane: Lane,
    /// Their maximum number.
    pub room: usize,
}

impl Demand {
    /// Returns whether a request has this method and this lane.
    pub fn includes(&self, open: &OpenRequest) -> bool {
        (self.method_id, self.lane) == (open.request.method_id, open.history.lane)
    }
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
    /// Whether the service of that step has refused its call, because it may have run before.
    pub is_refused: bool,
}

impl Stop {
    /// Returns the end of a run that no step has caused.
    pub(crate) fn without_step(error: String) -> Self {
        Self { error: Some(error), ..Self::default() }
    }
}

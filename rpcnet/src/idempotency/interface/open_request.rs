//! A request of a durable method, as its store gets and returns it. Not part of the API.

use std::{fmt, time::Duration};

use uuid::Uuid;

use super::{
    runs::{RunHistory, Stop},
    step_rows::{RequestFacts, StepRow},
};
use crate::{
    base::{MethodId, TraceContext},
    idempotency::values::{RecordId, RequestKey, StoreError, StoredResponse, share_owner},
    transport::Identity,
};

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
    /// The id of its `Idempotency-Key`, if that differs from the request id.
    pub http_key: Option<Uuid>,
    /// Whether a cancel undoes it, or has undone it.
    pub has_undo: bool,
}

impl DurableRequest {
    /// Returns the name of the caller, for operators.
    pub fn caller(&self) -> Option<&str> {
        share_owner(self.owner.as_ref())
    }

    pub(crate) fn key(&self) -> RequestKey<'_> {
        let method = MethodId::from_bits(self.method_id);
        RequestKey { caller: self.owner.as_ref(), method, request_id: self.request_id }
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

/// The reply of a store to a new request.
#[derive(Debug, Clone)]
pub enum Opened {
    /// The request is stored, and this is the fence of its first run.
    Claimed(u64),
    /// The request id has a record or a request.
    Exists,
    /// There is no record, but the retry is so old that its record may have been removed.
    MaybeForgotten,
    /// The store has no room.
    Full,
    /// The store has failed, and has certainly not stored the request.
    NotStored(StoreError),
}

/// An open request with a new claim.
#[derive(Debug, Clone)]
pub struct ClaimedRequest {
    /// Its record.
    pub record: RecordId,
    /// The fence of the claim.
    pub fence: u64,
    /// Its method, caller and arguments.
    pub request: DurableRequest,
    /// Its runs so far.
    pub history: RunHistory,
    /// The end of its last failed run.
    pub stop: Stop,
    /// Whether the last run has not reported its end. `history` includes that crash.
    pub has_crashed: bool,
    /// Whether it is cancelled, and only its undo remains.
    pub is_cancelled: bool,
    /// See [`RequestFacts`].
    pub facts: RequestFacts,
    /// Its steps in their order, or `None` if they need a [read](super::DurableStore::read_steps) of their own.
    pub steps: Option<Vec<StepRow>>,
}

/// A request id that a store knows.
#[derive(Debug, Clone)]
pub struct FoundRequest {
    /// The fingerprint and the value fingerprint of its record, unless that was deleted.
    pub fingerprints: Option<[u128; 2]>,
    /// Its arguments in JSON, if the query has asked for them and they are stored.
    pub arguments: Option<String>,
    /// Whether a run has a valid claim.
    pub is_running: bool,
    /// Its state.
    pub state: FoundState,
}

/// The state of a request id.
#[derive(Debug, Clone)]
pub enum FoundState {
    /// The workers continue it.
    Open {
        /// The time until its next run, or `None` if it waits for an operator.
        run_in: Option<Duration>,
        /// See [`RunHistory::failures`].
        failures: u32,
        /// The end of its last failed run.
        stop: Stop,
        /// The step that it has begun last.
        last_step: Option<String>,
    },
    /// It has a result. The response is `None` if it is no longer stored.
    Responded(Option<StoredResponse>),
    /// A method without `durable` has left a record with this fence, and no response.
    Unfinished(u64),
}

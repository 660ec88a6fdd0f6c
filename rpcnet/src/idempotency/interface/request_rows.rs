//! The queries of an operator to a [`DurableStore`](super::DurableStore), and their results. Not part of the API.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    open_request::DurableRequest,
    runs::{RunHistory, Stop},
};
use crate::idempotency::values::{RecordId, RequestState, StoredResponse};

/// The time after which a due request that no worker has taken counts as delayed. Its method may have no ready worker.
pub const OVERDUE_AFTER: Duration = Duration::from_secs(60);

/// Selects requests. Each condition that is set must hold.
#[derive(Debug, Clone, Default)]
pub struct RequestQuery {
    /// The name of their cluster.
    pub cluster: String,
    /// The full names of methods, or the names of services.
    pub methods: Option<Vec<String>>,
    /// The services whose requests do not match.
    pub except: Vec<String>,
    /// A request id, the id of an HTTP key, or that of a record. With it, ended requests match too, and the rows have their details.
    pub id: Option<Uuid>,
    /// Their state. Without it and without `id`, cancelled requests do not match.
    pub state: Option<RequestState>,
    /// The name of their caller.
    pub caller: Option<String>,
    /// The step of their last failed run.
    pub step: Option<String>,
    /// Their least age.
    pub older_than: Duration,
    /// The position of the last row of the previous page.
    pub after: Option<ListPosition>,
    /// The maximum number of rows.
    pub limit: usize,
}

/// The place of a request in the order of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListPosition {
    /// The time at which it was stored in microseconds, by the clock of the store.
    pub opened_at: i64,
    /// Its record.
    pub record: RecordId,
}

/// A request that a [`RequestQuery`] has found.
#[derive(Debug, Clone)]
pub struct RequestRow {
    /// Its place in the list.
    pub position: ListPosition,
    /// Its method and caller. The arguments are a detail, and otherwise empty.
    pub request: DurableRequest,
    /// Its runs so far.
    pub history: RunHistory,
    /// The time until its next run, or `None` if it waits for an operator.
    pub run_in: Option<Duration>,
    /// The first that applies of: cancelled, finished, held, refused, running and waiting. It is cancelled only after its undo.
    pub state: RequestState,
    /// See [`NextRun`](super::NextRun).
    pub stop: Stop,
    /// The name of the operator.
    pub cancelled_by: Option<String>,
    /// The step that it has begun last.
    pub last_step: Option<String>,
    /// The response of a finished request. It is a detail, and a store can cut it after [`Self::RESPONSE_BYTES_MAX`] + 1 bytes.
    pub response: Option<StoredResponse>,
}

impl RequestRow {
    /// The size of the largest response that an operator gets.
    pub const RESPONSE_BYTES_MAX: usize = 1 << 20;
}

/// The open requests of one method. It travels in the report of a server, so a new field needs a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSummary {
    /// The full name of the method.
    pub method: String,
    /// Their number, including those in their first run.
    pub open: u64,
    /// The number of those that have failed or crashed, are held, or are [overdue](OVERDUE_AFTER).
    pub delayed: u64,
    /// The number of those that are held or refused.
    pub needing_operator: u64,
    /// The age of the oldest one.
    pub oldest_age: Duration,
    /// The step at which most of the delayed ones have stopped. `None` if they have no failed step.
    pub step: Option<String>,
    /// Their number.
    pub at_step: u64,
    /// The error of one of them.
    pub error: Option<String>,
}

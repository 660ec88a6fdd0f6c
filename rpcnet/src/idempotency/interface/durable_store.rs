//! The part of a store that keeps the requests of durable methods, and their steps. It is not part of the API.
//!
//! A request is *open* from its [first claim](DurableStore::open) until its record has a response.

use std::{collections::BTreeMap, time::Duration};

use super::{
    claim::Claim,
    open_request::{ClaimedRequest, DurableRequest, FoundRequest, Opened},
    request_rows::{OpenSummary, RequestQuery, RequestRow},
    runs::Demand,
    step_rows::{EarlierJournal, StepRow, StepWrite, Written},
};
use crate::idempotency::values::{RecordId, StoreFuture};

/// The least time for which the result of a durable request is kept. Its caller may have left, and returns later than others.
pub const DURABLE_RESULT_KEPT_MIN: Duration = Duration::from_secs(24 * 60 * 60);

/// Stores durable requests, their steps, and the times of their next runs.
///
/// The record of an open request must not expire, and [`RecordStore::claim`](super::RecordStore::claim) must not take it over. The
/// request, its steps and its response then stay for the window, and at least for [`DURABLE_RESULT_KEPT_MIN`].
pub trait DurableStore: Send + Sync {
    /// Creates the tables, if they are missing. A server without durable methods never calls it.
    fn prepare(&self) -> StoreFuture<'_, ()>;

    /// Stores a new request together with its claim. Without `flushes`, only the next write that waits for the disk covers this one.
    ///
    /// `adopts` is the fence of a record that a method without `durable` has left unfinished. The request then takes that record over.
    fn open<'a>(
        &'a self,
        claim: &'a Claim,
        request: &'a DurableRequest,
        adopts: Option<u64>,
        flushes: bool,
    ) -> StoreFuture<'a, Opened>;

    /// Returns the state of a request id, or `None` if it is unknown. An open request is on the disk afterwards. A cancelled one has
    /// its response at once, also while its undo runs.
    fn find(&self, record: RecordId, with_arguments: bool) -> StoreFuture<'_, Option<FoundRequest>>;

    /// Like [`find`](Self::find), in one query. It omits the arguments, and can omit a large response.
    fn find_all<'a>(&'a self, records: &'a [RecordId]) -> StoreFuture<'a, BTreeMap<RecordId, FoundRequest>>;

    /// Claims the open requests of `cluster` that are due, those with the earliest time first.
    ///
    /// Without `takes_expired`, it leaves each request whose last run has not reported its end.
    fn take_due<'a>(
        &'a self,
        cluster: &'a str,
        demands: &'a [Demand],
        takes_expired: bool,
    ) -> StoreFuture<'a, Vec<ClaimedRequest>>;

    /// Claims an open request, even if it is not due. Returns `None` if it runs or has ended.
    fn take(&self, record: RecordId) -> StoreFuture<'_, Option<ClaimedRequest>>;

    /// Writes steps in one transaction. A write can be repeated, and can arrive after a later one of its claim.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Fenced`](crate::store::StoreError::Fenced) if the claim was released, taken over or cancelled.
    fn write<'a>(&'a self, write: &'a StepWrite) -> StoreFuture<'a, Written>;

    /// Returns the steps of a request in their order, or `None` if they are in a [journal](Self::read_journal).
    fn read_steps(&self, record: RecordId) -> StoreFuture<'_, Option<Vec<StepRow>>>;

    /// Returns the journal in which an earlier release has kept the steps of a request.
    fn read_journal(&self, record: RecordId) -> StoreFuture<'_, EarlierJournal>;

    /// Removes the requests whose results have expired.
    fn sweep(&self) -> StoreFuture<'_, ()>;

    /// Counts the open requests of `cluster`, for each method that has any.
    fn summarize<'a>(&'a self, cluster: &'a str) -> StoreFuture<'a, Vec<OpenSummary>>;

    /// Returns the matching requests in the order of their positions. Returns none if the table is missing, and does not create it.
    fn list<'a>(&'a self, query: &'a RequestQuery) -> StoreFuture<'a, Vec<RequestRow>>;

    /// Puts an open request at the front of its lane, and clears its crashes and its obstacle. Returns false if it is not open.
    ///
    /// Like [`cancel`](Self::cancel), it returns [`StoreError::Locked`](crate::store::StoreError::Locked) instead of waiting long for a lock.
    fn make_due(&self, record: RecordId) -> StoreFuture<'_, bool>;

    /// Raises the fence of an open request, and marks it as cancelled. Returns false if that changes nothing.
    ///
    /// With an undo, the request stays open, and is due when its last claim has expired. Otherwise its record gets the response of a
    /// cancellation. With `None` for `undo`, [`DurableRequest::has_undo`] of this request, or of any uncancelled one of its method,
    /// gives it an undo.
    fn cancel<'a>(&'a self, record: RecordId, operator: &'a str, undo: Option<bool>)
    -> StoreFuture<'a, bool>;
}

//! The part of a store that keeps the open requests of durable methods. It is not part of the API.
//!
//! A request is *open* from the [write](super::JournalEntry::opens) before its first step until its record has a response.

use std::time::Duration;

use super::{
    open_request::{Demand, EndedRequest, NextRun, OpenRequest},
    request_rows::{OpenSummary, RequestQuery, RequestRow},
};
use crate::idempotency::values::{RecordId, StoreFuture};

/// The least time for which the result of a durable request is kept. Its caller may have left, and returns later than others.
pub const DURABLE_RESULT_KEPT_MIN: Duration = Duration::from_secs(24 * 60 * 60);

/// Stores open requests, and the times of their next runs.
///
/// The record of an open request must not expire. It then has its response for the window, and at least for
/// [`DURABLE_RESULT_KEPT_MIN`].
pub trait DurableStore: Send + Sync {
    /// Creates the table of the requests, if it is missing. A server without durable methods never calls it.
    fn prepare(&self) -> StoreFuture<'_, ()>;

    /// Returns the request of a record, if it is open.
    fn find_open(&self, record: RecordId) -> StoreFuture<'_, Option<OpenRequest>>;

    /// Returns the arguments of a request that was open, as long as its record has its response. A retry with another version of them
    /// is compared with these.
    fn find_ended(&self, record: RecordId) -> StoreFuture<'_, Option<EndedRequest>>;

    /// Returns the open requests of `cluster` that are due and have no valid claim, those with the earliest time first.
    ///
    /// They are due again after one lease, so other workers get other ones meanwhile. Only the claim of a request excludes these.
    fn take_due<'a>(&'a self, cluster: &'a str, demands: &'a [Demand]) -> StoreFuture<'a, Vec<OpenRequest>>;

    /// Sets the next run of a request. Changes nothing if the request waits for an operator.
    fn schedule<'a>(&'a self, record: RecordId, next: &'a NextRun) -> StoreFuture<'a, ()>;

    /// Counts the open requests of `cluster`, for each method that has any.
    fn summarize<'a>(&'a self, cluster: &'a str) -> StoreFuture<'a, Vec<OpenSummary>>;

    /// Returns the matching requests in the order of their positions. Returns none if the table is missing, and does not create it.
    fn list<'a>(&'a self, query: &'a RequestQuery) -> StoreFuture<'a, Vec<RequestRow>>;

    /// Puts an open request at the front of its lane, and clears its crashes and its refusal. Returns false if it is not open.
    fn make_due(&self, record: RecordId) -> StoreFuture<'_, bool>;

    /// Raises the fence of an open request, and gives its record the response of a cancellation. Returns false if it is not open.
    ///
    /// The request stays listed with the entries of its journal, for as long as a result is kept.
    fn cancel<'a>(&'a self, record: RecordId, operator: &'a str) -> StoreFuture<'a, bool>;
}

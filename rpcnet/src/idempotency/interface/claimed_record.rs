//! The record of a running request, for a store that completes it in the transaction of the handler.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;

use super::record_store::RecordStore;
use crate::{
    call::{Context, KeyedExecution},
    idempotency::values::{RecordId, RequestOutcome, StoreError},
};

/// The record of the request that a handler runs. A store needs it to write the response in the handler's own transaction.
///
/// Get it from [`ClaimedRecord::from_context`]. Clones refer to the same execution.
#[derive(Clone)]
#[non_exhaustive]
pub struct ClaimedRecord {
    /// The id of the record.
    pub record: RecordId,
    /// The fence that the store has returned for this execution.
    pub fence: u64,
    /// Identifies the store that holds the record.
    store_secret: [u8; 16],
    reported: Arc<Mutex<Option<RequestOutcome>>>,
    /// Whether the handler has got the record, and so may have committed it.
    is_taken: Arc<AtomicBool>,
}

impl ClaimedRecord {
    pub(crate) fn new(record: RecordId, fence: u64, store_secret: [u8; 16]) -> Self {
        Self { record, fence, store_secret, reported: Arc::default(), is_taken: Arc::default() }
    }

    /// Returns the record of the request that the handler with this context runs.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::ForeignContext`] if the call is not keyed, or if its record is not in `store`. Returns
    /// [`StoreError::Unavailable`] while a [step](crate::Context::run_step) has no response, and before a rerun has come as far as the
    /// effects of earlier runs. An `Err` that is committed there would refuse a paid order for good.
    pub fn from_context(context: &Context, store: &dyn RecordStore) -> Result<Self, StoreError> {
        context
            .running_request()
            .map_or(Ok(()), KeyedExecution::check_error_is_final)
            .map_err(StoreError::unavailable)?;
        Self::take(context, store)
    }

    /// Returns the record for the commit of an `Ok`, also if the handler no longer has the last steps of an earlier run.
    ///
    /// # Errors
    ///
    /// Otherwise the same as for [`from_context`](Self::from_context).
    pub fn for_success(context: &Context, store: &dyn RecordStore) -> Result<Self, StoreError> {
        context
            .running_request()
            .map_or(Ok(()), KeyedExecution::check_complete)
            .map_err(StoreError::unavailable)?;
        Self::take(context, store)
    }

    fn take(context: &Context, store: &dyn RecordStore) -> Result<Self, StoreError> {
        let record = Self::of_handler(context).filter(|record| record.store_secret == store.secret());
        record.inspect(|record| record.mark_taken()).cloned().ok_or(StoreError::ForeignContext)
    }

    pub(crate) fn of_handler(context: &Context) -> Option<&Self> {
        context.running_request()?.store_record()?.downcast_ref()
    }

    /// Tells the server how the handler's transaction has ended.
    ///
    /// | outcome | meaning | effect when the handler ends |
    /// |---|---|---|
    /// | `Responded` | committed, with this response in the record | the caller gets this response, and the server does not call `finish` |
    /// | `NotExecuted` | rolled back | an error of the handler counts as [not executed](crate::Context::not_executed) |
    /// | `Unknown` | it may have committed, or another execution has taken over | the caller gets `StoreUnavailable` with an unknown outcome |
    ///
    /// `Responded` is final. A later report replaces the other two, so that a handler can retry its transaction. Without a report,
    /// the server [asks the store](RecordStore::committed_outcome).
    pub fn report(&self, outcome: RequestOutcome) {
        let mut reported = self.reported.lock();
        if !matches!(*reported, Some(RequestOutcome::Responded(_))) {
            *reported = Some(outcome);
        }
    }

    fn mark_taken(&self) {
        self.is_taken.store(true, Ordering::Release);
    }

    pub(crate) fn is_taken(&self) -> bool {
        self.is_taken.load(Ordering::Acquire)
    }

    pub(crate) fn reported_outcome(&self) -> Option<RequestOutcome> {
        self.reported.lock().clone()
    }
}

impl fmt::Debug for ClaimedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClaimedRecord")
            .field("record", &self.record)
            .field("fence", &self.fence)
            .finish_non_exhaustive()
    }
}

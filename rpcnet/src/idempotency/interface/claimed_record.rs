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
    call::Context,
    idempotency::values::{RecordId, RequestOutcome, StoreError, StoredResponse},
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
    is_durable: bool,
    is_undo: bool,
}

impl ClaimedRecord {
    pub(crate) fn new(record: RecordId, fence: u64, store_secret: [u8; 16]) -> Self {
        Self {
            record,
            fence,
            store_secret,
            reported: Arc::default(),
            is_taken: Arc::default(),
            is_durable: false,
            is_undo: false,
        }
    }

    /// Returns the record of the request that the handler with this context runs.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::ForeignContext`] if the call is not keyed, or if its record is not in `store`. Returns
    /// [`StoreError::Unavailable`] while a [step](crate::Context::run_step) has no value, and before a rerun has reached the steps of
    /// earlier runs. An `Err` that is committed there would refuse a paid order for good.
    pub fn from_context(context: &Context, store: &dyn RecordStore) -> Result<Self, StoreError> {
        let record = Self::of_handler(context).filter(|record| record.store_secret == store.secret());
        let (Some(record), Some(request)) = (record, context.running_request()) else {
            return Err(StoreError::ForeignContext);
        };

        request.check_may_end().map_err(StoreError::unavailable)?;
        record.mark_taken();
        Ok(record.clone())
    }

    /// Returns whether the method is durable, so that its response must be stored at any size. For `rpcnet-postgres`.
    #[doc(hidden)]
    pub fn is_durable(&self) -> bool {
        self.is_durable
    }

    /// Returns the response with which a result of the handler ends the request. After an undo, it stays cancelled. For the stores of
    /// RpcNet.
    ///
    /// # Errors
    ///
    /// Returns an error for the `Err` of an undo, which would look like its success.
    #[doc(hidden)]
    pub fn response_for(&self, result: StoredResponse) -> Result<StoredResponse, StoreError> {
        match self.is_undo {
            true if result.is_error() => Err(StoreError::EncodingFailed(
                "an undo can commit only `Ok`; return its error, or pass it through `Context::final_error` for an operator".to_owned(),
            )),
            true => Ok(StoredResponse::cancellation()),
            false => Ok(result),
        }
    }

    pub(crate) fn of_durable_method(self, is_undo: bool) -> Self {
        Self { is_durable: true, is_undo, ..self }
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

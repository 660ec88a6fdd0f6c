//! The request of a keyed call while its handler runs, and the repeated calls that wait for its result.

use std::{
    any::Any,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use tokio::sync::{
    Notify,
    futures::Notified,
    oneshot::{self, error::RecvError},
};

use super::{
    cache::{AttachedResult, IdempotencyCache},
    claimed_record::ClaimedRecord,
    key::RecordId,
    steps::Steps,
    store::{RecordStore, StoreError},
};
use crate::call::KeyedExecution;

/// The request that a handler runs, for its [`Context`](crate::Context).
#[derive(Debug)]
pub(crate) struct RunningRequest {
    /// Weak, because tasks of the handler can keep its context after the server has stopped, and the store must be closed then.
    pub(super) cache: Weak<IdempotencyCache>,
    pub(super) attached_call_ended: Arc<Notify>,
    pub(super) record: RecordId,
    /// Whether the request may have run before.
    pub(crate) is_rerun: bool,
    /// The record in the store, if it is there.
    pub(crate) store_record: Option<ClaimedRecord>,
    /// `Some` if the method can run again.
    pub(super) steps: Option<Box<Steps>>,
}

impl RunningRequest {
    pub(super) fn of_handler(context: &crate::Context) -> Option<&Self> {
        let request: &dyn Any = context.running_request()?;
        request.downcast_ref()
    }
}

impl ClaimedRecord {
    /// Returns the record of the request that the handler with this context runs.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::ForeignContext`] if the call is not keyed, or if its record is not in `store`. Returns
    /// [`StoreError::Unavailable`] while a [step](crate::Context::step) has no response.
    pub fn from_context(context: &crate::Context, store: &dyn RecordStore) -> Result<Self, StoreError> {
        let steps = RunningRequest::of_handler(context).and_then(|request| request.steps.as_deref());
        steps.map_or(Ok(()), Steps::check_complete).map_err(StoreError::unavailable)?;

        let record = Self::of_handler(context).filter(|record| record.store_secret == store.secret());
        record.inspect(|record| record.mark_taken()).cloned().ok_or(StoreError::ForeignContext)
    }

    pub(super) fn of_handler(context: &crate::Context) -> Option<&Self> {
        RunningRequest::of_handler(context)?.store_record.as_ref()
    }
}

impl KeyedExecution for RunningRequest {
    fn is_rerun(&self) -> bool {
        self.is_rerun
    }

    fn has_attached_calls(&self) -> bool {
        self.cache.upgrade().is_some_and(|cache| cache.state.lock().has_waiters(self.record))
    }

    fn attached_call_ended(&self) -> Notified<'_> {
        self.attached_call_ended.notified()
    }
}

/// A repeated call that waits for the result of the running request. Fails if the request is aborted.
#[derive(Debug)]
pub(crate) struct AttachedCall {
    pub(super) result: oneshot::Receiver<AttachedResult>,
    pub(super) ended: Arc<Notify>,
}

impl Future for AttachedCall {
    type Output = Result<AttachedResult, RecvError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.result).poll(cx)
    }
}

impl Drop for AttachedCall {
    /// Wakes the handlers that wait for their cancellation: this can have been the last call that needs the result.
    fn drop(&mut self) {
        self.result.close();
        self.ended.notify_waiters();
    }
}

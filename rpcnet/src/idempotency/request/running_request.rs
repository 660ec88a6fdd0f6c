//! The request of a keyed call while its handler runs, and the repeated calls that wait for its result.

use std::{
    any::Any,
    pin::Pin,
    sync::{Arc, OnceLock, Weak},
    task::{Context, Poll},
};

use parking_lot::Mutex;
use tokio::sync::{
    Notify,
    futures::Notified,
    oneshot::{self, error::RecvError},
};

use super::{call::AttachedResult, records::Records};
use crate::{
    base::Status,
    call::{FinalErrors, KeyedExecution, missing_results::MissingResults},
    idempotency::{interface::ClaimedRecord, values::RecordId},
};

/// The request that a handler runs, for its [`Context`](crate::Context).
#[derive(Debug)]
pub(crate) struct RunningRequest {
    /// Weak, because tasks of the handler can keep its context after the server has stopped, and the store must be closed then.
    pub(crate) records: Weak<Records>,
    pub(super) attached_call_ended: Arc<Notify>,
    pub(crate) record: RecordId,
    /// Whether the request may have run before.
    pub(crate) is_rerun: bool,
    /// The record in the store, if it is there.
    pub(crate) store_record: Option<ClaimedRecord>,
    pub(super) missing_results: Mutex<MissingResults>,
    pub(super) final_errors: FinalErrors,
    /// The error of the first step that the handler has tried to run.
    pub(super) misplaced_step: OnceLock<Box<Status>>,
}

impl KeyedExecution for RunningRequest {
    fn is_rerun(&self) -> bool {
        self.is_rerun
    }

    fn has_attached_calls(&self) -> bool {
        self.records.upgrade().is_some_and(|records| records.state.lock().has_waiters(self.record))
    }

    fn attached_call_ended(&self) -> Option<Notified<'_>> {
        Some(self.attached_call_ended.notified())
    }

    fn store_record(&self) -> Option<&dyn Any> {
        Some(self.store_record.as_ref()?)
    }

    fn missing_results(&self) -> &Mutex<MissingResults> {
        &self.missing_results
    }

    fn final_errors(&self) -> &FinalErrors {
        &self.final_errors
    }

    fn handle_misplaced_step(&self, error: &Status) {
        self.misplaced_step.get_or_init(|| Box::new(error.clone()));
    }

    fn check_may_end(&self) -> Result<(), Status> {
        self.misplaced_step.get().map_or(Ok(()), |error| Err(Status::clone(error)))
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

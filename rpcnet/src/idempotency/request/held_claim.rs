//! The claim of a running request in an external store: it is renewed until the outcome is recorded.

use std::{sync::Arc, time::Duration};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use uuid::Uuid;

use super::records::Records;
use crate::{
    base::log_limit::error_due,
    idempotency::{
        interface::{RecordStore, StoreFuture},
        values::{RecordId, RequestOutcome, StoreError},
    },
};

/// The pause before a failed operation is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The time for which an outcome is offered to a shared store after its caller has stopped waiting. It covers a failover. No
/// request starts meanwhile, so the outcomes do not accumulate.
const LATE_FINISH_TIMEOUT: Duration = Duration::from_secs(60);

/// A claim that the store has granted, for operations that can outlive the call.
pub(super) struct HeldClaim {
    pub(super) store: Arc<dyn RecordStore>,
    pub(super) records: Arc<Records>,
    pub(super) record: RecordId,
    pub(super) fence: u64,
    pub(super) id: Uuid,
}

impl HeldClaim {
    pub(super) async fn renew_periodically(self, interval: Duration) {
        let mut pause = interval;

        loop {
            sleep(pause).await;

            let started_at = Instant::now();
            let renewed = self.store.renew(self.record, self.fence).await;
            self.records.store_health.record_write(&renewed);

            match &renewed {
                Err(StoreError::Fenced) => {
                    return tracing::error!(id = %self.id, "the claim of a running keyed call has expired: repeats get `OutcomeUnknown` or run again, unless an operator has cancelled it");
                }
                Err(error) if let Some(due) = error_due("failed renewal", "", error) => {
                    tracing::warn!(id = %self.id, %error, suppressed = due.suppressed, "cannot renew the claim of a running keyed call");
                }
                _ => {}
            }

            pause = if renewed.is_err() {
                RETRY_DELAY.min(interval)
            } else {
                interval.saturating_sub(started_at.elapsed())
            };
        }
    }

    /// Returns what the transaction of the handler has committed. `None` means that the result of the handler stands.
    ///
    /// An error of the handler proves nothing, because the reply to its commit can be lost. A success stands unless the record
    /// contradicts it.
    pub(super) async fn read_commit(&self, has_succeeded: bool) -> Option<RequestOutcome> {
        let started_at = Instant::now();
        loop {
            let committed = self.store.committed_outcome(self.record, self.fence).await;
            if let Err(error) = &committed
                && !matches!(error, StoreError::Fenced)
            {
                self.records.store_health.report_error(error);
            }

            match committed {
                Err(StoreError::Fenced) => return Some(RequestOutcome::Unknown),
                Ok(Some(RequestOutcome::Unknown)) | Err(_) if has_succeeded => return None,
                Ok(outcome) => return outcome,
                Err(_) if started_at.elapsed() < self.store.finish_timeout() => sleep(RETRY_DELAY).await,
                Err(_) => return Some(RequestOutcome::Unknown),
            }
        }
    }

    /// Writes the outcome to the store, and repeats this for a limited time while the store is unavailable.
    pub(super) async fn record_outcome(
        &self,
        outcome: &RequestOutcome,
        timeout: Duration,
    ) -> Result<(), StoreError> {
        repeat_while_unavailable(&self.records, timeout, || {
            self.store.finish(self.record, self.fence, outcome)
        })
        .await
    }

    pub(super) async fn record_late(self, outcome: RequestOutcome, _renewal: JoinSet<()>) {
        if let Err(error) = self.record_outcome(&outcome, LATE_FINISH_TIMEOUT).await {
            self.log_unrecorded(&error);
        }
    }

    pub(super) fn log_unrecorded(&self, error: &StoreError) {
        tracing::error!(id = %self.id, %error, "cannot record the result of a keyed call: its repeats get `OutcomeUnknown` or run again");
    }
}

/// Makes a write, and repeats it for up to `timeout`.
pub(crate) async fn repeat_while_unavailable<'a>(
    records: &Records,
    timeout: Duration,
    write: impl Fn() -> StoreFuture<'a, ()>,
) -> Result<(), StoreError> {
    let started_at = Instant::now();
    loop {
        let result = write().await;
        records.store_health.record_write(&result);

        if !result.as_ref().is_err_and(is_temporary) || started_at.elapsed() >= timeout {
            return result;
        }
        sleep(RETRY_DELAY).await;
    }
}

pub(super) fn is_temporary(error: &StoreError) -> bool {
    matches!(error, StoreError::Unavailable(_) | StoreError::QueueFull(_))
}

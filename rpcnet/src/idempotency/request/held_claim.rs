//! The claim of a running request in an external store: it is renewed until the outcome is recorded.

use std::{sync::Arc, time::Duration};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tracing::Instrument;
use uuid::Uuid;

use super::records::Records;
use crate::{
    base::{log_limit::error_due, task},
    idempotency::{
        interface::{ClaimedRecord, RecordStore},
        values::{RecordId, RequestOutcome, StoreError},
    },
};

/// The pause before a failed operation is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The time for which an outcome is offered to a shared store after its caller has stopped waiting. It covers a failover. No
/// request starts meanwhile, so the outcomes do not accumulate.
const LATE_FINISH_TIMEOUT: Duration = Duration::from_secs(60);

/// A claim that the store has granted.
#[derive(Debug)]
pub(crate) struct HeldClaim {
    pub(crate) store: Arc<dyn RecordStore>,
    pub(crate) records: Arc<Records>,
    pub(crate) record: RecordId,
    pub(crate) fence: u64,
    id: Uuid,
    /// The task that renews the claim. It ends when the set is dropped, or when the claim is lost.
    renewal: JoinSet<()>,
}

impl HeldClaim {
    pub(crate) fn new(records: &Arc<Records>, record: RecordId, fence: u64, id: Uuid) -> Self {
        let store = records.store.clone().expect("only a store grants claims");
        Self { store, records: Arc::clone(records), record, fence, id, renewal: JoinSet::new() }
    }

    /// Renews the claim until it is dropped, and calls `on_loss` if another execution takes over. The renewal has its own task, so that
    /// a handler that blocks its thread keeps its claim.
    pub(crate) fn start_renewal(&mut self, interval: Duration, on_loss: impl FnOnce() + Send + 'static) {
        let claim = Self::new(&self.records, self.record, self.fence, self.id);
        let renewal = async move {
            claim.renew_until_lost(interval).await;
            on_loss();
        };
        task::spawn_in(&mut self.renewal, renewal.in_current_span());
    }

    /// Returns the record for a handler that completes it itself.
    pub(crate) fn for_handler(&self) -> ClaimedRecord {
        ClaimedRecord::new(self.record, self.fence, self.store.secret())
    }

    async fn renew_until_lost(&self, interval: Duration) {
        let mut pause = interval;

        loop {
            sleep(pause).await;

            let started_at = Instant::now();
            let renewed = self.store.renew(self.record, self.fence).await;
            self.records.store_health.record_write(&renewed);

            match &renewed {
                Err(StoreError::Fenced) => return,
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

    /// Writes the outcome to the store. If that is unavailable for too long, a task continues for as long as it renews the claim.
    pub(super) async fn record(&mut self, outcome: RequestOutcome) {
        let Err(error) = self.repeat_finish(&outcome, self.store.finish_timeout()).await else { return };
        if !is_temporary(&error) || self.renewal.is_empty() {
            return self.log_unrecorded(&error);
        }

        let renewal = std::mem::take(&mut self.renewal);
        let claim = Self { renewal, ..Self::new(&self.records, self.record, self.fence, self.id) };
        let record_late = async move {
            if let Err(error) = claim.repeat_finish(&outcome, LATE_FINISH_TIMEOUT).await {
                claim.log_unrecorded(&error);
            }
        };
        task::spawn(record_late.in_current_span());
    }

    /// Records the outcome as unknown, if a runtime is available. Otherwise the store finds out when the claim expires or the store is
    /// opened again.
    pub(super) fn abandon(self) {
        let Self { store, record, fence, .. } = self;
        if tokio::runtime::Handle::try_current().is_err() {
            return;
        }

        task::spawn(async move {
            if let Err(error) = store.finish(record, fence, &RequestOutcome::Unknown).await
                && let Some(due) = error_due("unrecorded abort", "", &error)
            {
                tracing::warn!(%error, suppressed = due.suppressed, "cannot record that a keyed call was aborted");
            }
        });
    }

    /// Writes the outcome, and repeats this for up to `timeout` while the store is unavailable.
    async fn repeat_finish(&self, outcome: &RequestOutcome, timeout: Duration) -> Result<(), StoreError> {
        let started_at = Instant::now();
        loop {
            let result = self.store.finish(self.record, self.fence, outcome).await;
            self.records.store_health.record_write(&result);

            if !result.as_ref().is_err_and(is_temporary) || started_at.elapsed() >= timeout {
                return result;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    fn log_unrecorded(&self, error: &StoreError) {
        tracing::error!(id = %self.id, %error, "cannot record the result of a keyed call: its repeats get `OutcomeUnknown` or run again");
    }
}

fn is_temporary(error: &StoreError) -> bool {
    matches!(error, StoreError::Unavailable(_) | StoreError::QueueFull(_))
}

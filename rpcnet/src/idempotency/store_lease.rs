//! The claim of a running request in an external store: it is renewed until the outcome is recorded.

use std::{sync::Arc, time::Duration};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tracing::Instrument;
use uuid::Uuid;

use super::{
    cache::{ExecutionLease, IdempotencyCache},
    claimed_record::ClaimedRecord,
    key::RecordId,
    outcome::{RequestOutcome, StoredResponse},
    pending_claim::now,
    statuses,
    store::{RecordStore, StoreError},
};
use crate::{
    base::{ResponseKind, Status, log_limit::warning_due},
    call::{Context, Response},
};

/// The pause before a failed operation is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The time for which an outcome is offered to a shared store after its caller has stopped waiting. It covers a failover. No
/// request starts meanwhile, so the outcomes do not accumulate.
const LATE_FINISH_TIMEOUT: Duration = Duration::from_secs(60);

/// A request's claim in the store.
#[derive(Debug)]
pub(super) struct StoreLease {
    pub(super) store: Arc<dyn RecordStore>,
    /// The fence of the claim, or `None` until the store has granted the claim and after the handler has committed the record.
    pub(super) fence: Option<u64>,
    /// The task that renews the claim. It ends when the set is dropped.
    renewal: Option<JoinSet<()>>,
}

impl StoreLease {
    pub(super) fn new(store: Arc<dyn RecordStore>) -> Self {
        Self { store, fence: None, renewal: None }
    }
}

impl ExecutionLease {
    /// Returns the record for a handler that completes it itself, or `None` if it is not in a store.
    pub(super) fn store_record(&self) -> Option<ClaimedRecord> {
        let store_lease = self.store_lease.as_ref()?;
        Some(ClaimedRecord::new(self.record, store_lease.fence?, store_lease.store.secret()))
    }

    /// Renews the claim until the outcome is recorded. The renewal has its own task, so that a handler that blocks its thread keeps
    /// its claim.
    pub(crate) fn start_renewal(&mut self) {
        let (Some(claim), Some(store_lease)) = (self.held_claim(), &mut self.store_lease) else { return };
        let Some(interval) = claim.store.renew_interval() else { return };

        store_lease
            .renewal
            .insert(JoinSet::new())
            .spawn(claim.renew_periodically(interval).in_current_span());
    }

    /// Returns the result of the call, given that of its handler and the end of its transaction.
    pub(crate) async fn apply_report(
        &mut self,
        context: &Context,
        result: Result<Response, Status>,
    ) -> Result<Response, Status> {
        let taken = ClaimedRecord::of_handler(context).filter(|claimed| claimed.is_taken());
        let Some((claimed, claim)) = taken.and_then(|claimed| Some((claimed, self.held_claim()?))) else {
            return result;
        };

        let has_succeeded = matches!(&result, Ok(response) if response.kind == ResponseKind::Ok);
        let outcome = match claimed.reported_outcome() {
            // Boxed, so that the rare case does not enlarge the future of each call.
            None => Box::pin(claim.read_commit(has_succeeded)).await,
            reported => reported,
        };

        match outcome {
            None => result,
            Some(RequestOutcome::Responded(response)) => {
                // The claim has ended with the commit.
                self.store_lease = Some(StoreLease::new(claim.store));
                context.response_extras().is_not_executed = false;
                Ok(response.to_response())
            }
            Some(RequestOutcome::NotExecuted) => {
                context.response_extras().is_not_executed = true;
                result
            }
            Some(RequestOutcome::Unknown) => Err(statuses::commit_unresolved(self.request_id)),
        }
    }

    /// Records how the request ended. This is done before the caller gets its response, so that a repeat gets the same one.
    ///
    /// If the store keeps failing, the caller still gets its response. Unless a later attempt succeeds, a repeat then gets
    /// `OutcomeUnknown`, or runs again if the method has `on_unknown = "rerun"`.
    pub(crate) async fn finish(mut self, result: Result<StoredResponse, &Status>) {
        if let Some(claim) = self.held_claim() {
            let outcome = self.outcome_for(&result);
            let recorded = claim.record_outcome(&outcome, claim.store.finish_timeout()).await;
            let renewal = self.store_lease.as_mut().and_then(|store_lease| store_lease.renewal.take());

            match (recorded, renewal) {
                (Ok(()), _) => {}
                (Err(error), Some(renewal)) if is_temporary(&error) => {
                    tokio::spawn(claim.record_late(outcome, renewal).in_current_span());
                }
                (Err(error), _) => claim.log_unrecorded(&error),
            }
        }
        self.complete(now(), result);
    }

    /// Records the outcome as unknown, if a runtime is available. Otherwise the store finds out when the claim expires
    /// or the store is opened again.
    pub(super) fn abandon_in_store(&mut self) {
        let Some(StoreLease { store, fence: Some(fence), .. }) = self.store_lease.take() else { return };
        let record = self.record;
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                if let Err(error) = store.finish(record, fence, &RequestOutcome::Unknown).await
                    && let Some(suppressed) = warning_due("unrecorded abort", "")
                {
                    tracing::warn!(%error, suppressed, "cannot record that a keyed call was aborted");
                }
            });
        }
    }

    fn held_claim(&self) -> Option<HeldClaim> {
        let store_lease = self.store_lease.as_ref()?;
        Some(HeldClaim {
            fence: store_lease.fence?,
            store: Arc::clone(&store_lease.store),
            cache: Arc::clone(&self.cache),
            record: self.record,
            id: self.request_id,
        })
    }
}

/// A claim that the store has granted, for operations that can outlive the call.
struct HeldClaim {
    store: Arc<dyn RecordStore>,
    cache: Arc<IdempotencyCache>,
    record: RecordId,
    fence: u64,
    id: Uuid,
}

impl HeldClaim {
    async fn renew_periodically(self, interval: Duration) {
        let mut pause = interval;

        loop {
            sleep(pause).await;

            let started_at = Instant::now();
            let renewed = self.store.renew(self.record, self.fence).await;
            self.cache.store_health.record_write(&renewed);

            match &renewed {
                Err(StoreError::Fenced) => {
                    return tracing::error!(id = %self.id, "the claim of a running keyed call has expired: repeats get `OutcomeUnknown` or run again");
                }
                Err(error) if let Some(suppressed) = warning_due("failed renewal", "") => {
                    tracing::warn!(id = %self.id, %error, suppressed, "cannot renew the claim of a running keyed call");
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
    async fn read_commit(&self, has_succeeded: bool) -> Option<RequestOutcome> {
        let started_at = Instant::now();
        loop {
            let committed = self.store.committed_outcome(self.record, self.fence).await;
            if let Err(error) = &committed
                && !matches!(error, StoreError::Fenced)
            {
                self.cache.store_health.report_error(error);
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
    async fn record_outcome(&self, outcome: &RequestOutcome, timeout: Duration) -> Result<(), StoreError> {
        let started_at = Instant::now();
        loop {
            let result = self.store.finish(self.record, self.fence, outcome).await;
            self.cache.store_health.record_write(&result);

            if !result.as_ref().is_err_and(is_temporary) || started_at.elapsed() >= timeout {
                return result;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn record_late(self, outcome: RequestOutcome, _renewal: JoinSet<()>) {
        if let Err(error) = self.record_outcome(&outcome, LATE_FINISH_TIMEOUT).await {
            self.log_unrecorded(&error);
        }
    }

    fn log_unrecorded(&self, error: &StoreError) {
        tracing::error!(id = %self.id, %error, "cannot record the result of a keyed call: its repeats get `OutcomeUnknown` or run again");
    }
}

fn is_temporary(error: &StoreError) -> bool {
    matches!(error, StoreError::Unavailable(_) | StoreError::QueueFull(_))
}

//! The right to run a request, from its claim to its recorded outcome.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tracing::Instrument;
use uuid::Uuid;

use super::{
    call::{AttachedResult, SharedResult},
    held_claim::{HeldClaim, is_temporary},
    records::{Records, now},
    running_request::RunningRequest,
    statuses::{self, LostClaim},
};
use crate::{
    base::{Executed, Reason, ResponseKind, Status, log_limit::error_due, task},
    call::{Context, FinalErrors, Response},
    idempotency::{
        interface::{Claim, ClaimedRecord, RecordStore},
        values::{RecordId, RequestOutcome, StoreError, StoredResponse},
    },
};

/// The exclusive right to run a request. Its holder must report how the request ended.
///
/// If it is dropped without a result (the task was aborted, or a panic was not caught), the outcome is recorded as
/// unknown: the request may have run partially, and running it again could repeat its effects.
#[derive(Debug)]
pub(crate) struct ExecutionLease {
    pub(super) records: Arc<Records>,
    pub(super) record: RecordId,
    pub(super) request_id: Uuid,
    pub(crate) is_rerun: bool,
    pub(crate) end: RunEnd,
    /// The claim in the store, if the record is there.
    store_lease: Option<StoreLease>,
    /// Whether the outcome has not been reported yet.
    outcome_pending: bool,
}

/// The meaning of the result of a run for its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RunEnd {
    /// A response is recorded, and each retry gets it. A status shows itself whether the method has run.
    Decided,
    /// The handler has failed, and has changed nothing. A retry runs as a new request.
    NotExecuted,
    /// The handler has run, and the request has no result. A retry runs only with `on_unknown = "rerun"`.
    Undecided,
}

/// A request's claim in the store.
#[derive(Debug)]
struct StoreLease {
    store: Arc<dyn RecordStore>,
    /// The fence of the claim, or `None` until the store has granted the claim and after the handler has committed the record.
    fence: Option<u64>,
    /// The task that renews the claim. It ends when the set is dropped.
    renewal: Option<JoinSet<()>>,
}

impl ExecutionLease {
    /// Creates the lease of a request that `records` has as running. A store must still [grant](Self::granted) it.
    pub(super) fn new(records: &Arc<Records>, record: RecordId, request_id: Uuid, is_rerun: bool) -> Self {
        Self {
            records: Arc::clone(records),
            record,
            request_id,
            is_rerun,
            end: RunEnd::Decided,
            store_lease: records.store.clone().map(|store| StoreLease { store, fence: None, renewal: None }),
            outcome_pending: true,
        }
    }

    pub(crate) fn is_in_store(&self) -> bool {
        self.store_lease.is_some()
    }

    pub(super) async fn wait_for_holder(&self, claim: &mut Claim, pause: Duration) {
        // The call is now known to be a retry. It must not run if the store loses the record meanwhile.
        claim.age_at_arrival.get_or_insert_default();
        self.records.state.lock().waiting_for_lease.insert(self.record);
        tokio::time::sleep(pause).await;
    }

    /// Records that the store has granted the claim.
    pub(super) fn granted(mut self, fence: u64, is_rerun: bool) -> Self {
        self.records.state.lock().waiting_for_lease.remove(&self.record);
        self.is_rerun = is_rerun;
        self.store_lease.iter_mut().for_each(|store_lease| store_lease.fence = Some(fence));
        self
    }

    /// Sends the result to the waiting callers, and returns it for this one.
    pub(super) fn finish_without_running(mut self, result: SharedResult) -> SharedResult {
        self.close(
            now(),
            RequestOutcome::NotExecuted,
            &result.clone().map(|recorded| (recorded, Executed::Yes)),
        );
        result
    }

    /// Returns the request for the context of its handler.
    pub(crate) fn running_request(&self) -> RunningRequest {
        RunningRequest {
            records: Arc::downgrade(&self.records),
            attached_call_ended: Arc::clone(&self.records.attached_call_ended),
            record: self.record,
            is_rerun: self.is_rerun,
            store_record: self.store_record(),
            missing_results: Mutex::default(),
            final_errors: FinalErrors::default(),
        }
    }

    /// Returns the status for the caller of a request that was rejected before its handler started. If an earlier
    /// execution may have run, the caller must not conclude that nothing did.
    pub(crate) fn rejected_status(&self, status: Status) -> Status {
        let may_have_run = self.is_rerun && status.executed() == Executed::No;
        if may_have_run { status.with_executed(Executed::Unknown) } else { status }
    }

    /// Records the result in memory. If the request did not run, its record is removed and the next call with its id
    /// counts as the first.
    pub(crate) fn complete(mut self, now: Instant, result: Result<StoredResponse, &Status>) {
        let outcome = self.outcome_for(&result);
        let shared_result = match result {
            Ok(response) if self.end == RunEnd::Undecided => Ok((response, Executed::Yes)),
            // Also in a rerun: a step would take an error without the mark for the recorded result.
            Ok(response) => Ok((response, outcome.executed())),
            Err(status) if status.executed() == Executed::No => Err(statuses::original_rejected()),
            // A retry can still find the response in the store, or continue the request. The status names the cause.
            Err(status)
                if matches!(
                    status.reason(),
                    Reason::StoreUnavailable | Reason::StepIncomplete | Reason::OutcomeUnknown
                ) =>
            {
                Err(status.clone())
            }
            Err(_) => Err(statuses::outcome_unknown(self.request_id)),
        };
        self.close(now, outcome, &shared_result);
    }

    /// Derives the outcome of the request from the result of its handler.
    fn outcome_for(&self, result: &Result<StoredResponse, &Status>) -> RequestOutcome {
        let outcome = match self.end {
            RunEnd::Decided => RequestOutcome::from_result(result),
            RunEnd::NotExecuted => RequestOutcome::NotExecuted,
            RunEnd::Undecided => RequestOutcome::Unknown,
        };
        match outcome {
            // It did not run this time, but the outcome of the earlier run is still unknown.
            RequestOutcome::NotExecuted if self.is_rerun => RequestOutcome::Unknown,
            outcome => outcome,
        }
    }

    fn close(&mut self, now: Instant, outcome: RequestOutcome, result: &AttachedResult) {
        self.outcome_pending = false;
        self.records.finish_record(now, self.record, outcome, result);
    }

    /// Returns the record for a handler that completes it itself, or `None` if it is not in a store.
    fn store_record(&self) -> Option<ClaimedRecord> {
        let store_lease = self.store_lease.as_ref()?;
        Some(ClaimedRecord::new(self.record, store_lease.fence?, store_lease.store.secret()))
    }

    /// Renews the claim until the outcome is recorded. The renewal has its own task, so that a handler that blocks its thread keeps
    /// its claim.
    pub(crate) fn start_renewal(&mut self) {
        let (Some(claim), Some(store_lease)) = (self.held_claim(), &mut self.store_lease) else { return };
        let Some(interval) = claim.store.renew_interval() else { return };

        let renewal = store_lease.renewal.insert(JoinSet::new());
        task::spawn_in(renewal, claim.renew_periodically(interval).in_current_span());
    }

    /// Corrects the result of a handler by the end of its transaction. Returns `Some` if that has committed the result.
    pub(crate) async fn apply_report(
        &mut self,
        context: &Context,
        result: &mut Result<Response, Status>,
    ) -> Option<RunEnd> {
        let claimed = ClaimedRecord::of_handler(context).filter(|claimed| claimed.is_taken())?;
        let claim = self.held_claim()?;

        let has_succeeded = matches!(result, Ok(response) if response.kind == ResponseKind::Ok);
        let outcome = match claimed.reported_outcome() {
            // Boxed, so that the rare case does not enlarge the future of each call.
            None => Box::pin(claim.read_commit(has_succeeded)).await,
            reported => reported,
        };

        match outcome? {
            RequestOutcome::Responded(response) => {
                // The claim has ended with the commit.
                self.store_lease = Some(StoreLease { store: claim.store, fence: None, renewal: None });
                *result = Ok(response.to_response());
                return Some(RunEnd::Decided);
            }
            RequestOutcome::NotExecuted => context.response_extras().is_not_executed = true,
            RequestOutcome::Unknown => *result = Err(statuses::commit_unresolved(self.request_id)),
        }
        None
    }

    /// Records how the request ended. This is done before the caller gets its response, so that a repeat gets the same one.
    ///
    /// If the store keeps failing, the caller still gets its response. Unless a later attempt succeeds, a repeat then gets
    /// `OutcomeUnknown`, or runs again if the method has `on_unknown = "rerun"`.
    pub(crate) async fn finish(mut self, result: Result<StoredResponse, &Status>) {
        if let (Err(error), Some(claim)) = (self.record_in_store(&result).await, self.held_claim())
            && !self.is_recorded_late(&error)
        {
            claim.log_unrecorded(&error);
        }
        self.complete(now(), result);
    }

    /// Like [`finish`](Self::finish), for a run of an open durable request. Returns the error that replaces a result which is not
    /// recorded: the next run could end with another one, and an operator could cancel the request.
    pub(crate) async fn finish_open(mut self, result: Result<StoredResponse, &Status>) -> Result<(), Status> {
        let replacement = match self.record_in_store(&result).await {
            Err(StoreError::Fenced) => statuses::continued_by_workers().caused_by(LostClaim),
            Err(_) if result.is_ok() => statuses::continued_by_workers(),
            _ => {
                self.complete(now(), result);
                return Ok(());
            }
        };

        self.complete(now(), Err(&replacement));
        Err(replacement)
    }

    async fn record_in_store(&mut self, result: &Result<StoredResponse, &Status>) -> Result<(), StoreError> {
        let Some(claim) = self.held_claim() else { return Ok(()) };
        let outcome = self.outcome_for(result);

        let recorded = claim.record_outcome(&outcome, claim.store.finish_timeout()).await;
        let renewal = self.store_lease.as_mut().and_then(|store_lease| store_lease.renewal.take());

        if let (Err(error), Some(renewal)) = (&recorded, renewal)
            && is_temporary(error)
        {
            task::spawn(claim.record_late(outcome, renewal).in_current_span());
        }
        recorded
    }

    /// Returns whether a task still offers the outcome to the store after this error. It does so while it renews the claim.
    fn is_recorded_late(&self, error: &StoreError) -> bool {
        is_temporary(error) && self.records.is_shared()
    }

    /// Records the outcome as unknown, if a runtime is available. Otherwise the store finds out when the claim expires
    /// or the store is opened again.
    fn abandon_in_store(&mut self) {
        let Some(StoreLease { store, fence: Some(fence), .. }) = self.store_lease.take() else { return };
        let record = self.record;
        if tokio::runtime::Handle::try_current().is_ok() {
            task::spawn(async move {
                if let Err(error) = store.finish(record, fence, &RequestOutcome::Unknown).await
                    && let Some(due) = error_due("unrecorded abort", "", &error)
                {
                    tracing::warn!(%error, suppressed = due.suppressed, "cannot record that a keyed call was aborted");
                }
            });
        }
    }

    /// Ends the request without notifying its store, as a crash of the process does.
    #[cfg(all(test, any(feature = "redb", feature = "redis")))]
    pub(crate) fn simulate_crash(mut self) {
        self.store_lease = None;
    }

    fn held_claim(&self) -> Option<HeldClaim> {
        let store_lease = self.store_lease.as_ref()?;
        Some(HeldClaim {
            fence: store_lease.fence?,
            store: Arc::clone(&store_lease.store),
            records: Arc::clone(&self.records),
            record: self.record,
            id: self.request_id,
        })
    }
}

impl Drop for ExecutionLease {
    fn drop(&mut self) {
        if self.outcome_pending {
            self.abandon_in_store();
            let now = tokio::time::Instant::now().into_std();
            self.close(now, RequestOutcome::Unknown, &Err(statuses::outcome_unknown(self.request_id)));
        }
    }
}

//! The right to run a request, from its claim to its recorded outcome.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use uuid::Uuid;

use super::{
    call::{AttachedResult, SharedResult},
    held_claim::HeldClaim,
    records::{Records, now},
    running_request::RunningRequest,
    statuses,
};
use crate::{
    base::{Executed, Reason, ResponseKind, Status},
    call::{Context, FinalErrors, Response},
    idempotency::{
        interface::{Claim, ClaimedRecord},
        values::{RecordId, RequestOutcome, StoredResponse},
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
    /// The claim in the store, from its grant until the handler has committed the record.
    claim: Option<Box<HeldClaim>>,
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

impl ExecutionLease {
    /// Creates the lease of a request that `records` has as running. A store must still [grant](Self::granted) it.
    pub(super) fn new(records: &Arc<Records>, record: RecordId, request_id: Uuid, is_rerun: bool) -> Self {
        Self {
            records: Arc::clone(records),
            record,
            request_id,
            is_rerun,
            end: RunEnd::Decided,
            claim: None,
            outcome_pending: true,
        }
    }

    pub(crate) fn is_in_store(&self) -> bool {
        self.records.has_store()
    }

    pub(super) async fn wait_for_holder(&self, claim: &mut Claim, pause: Duration) {
        claim.handle_record_found();
        self.records.state.lock().waiting_for_lease.insert(self.record);
        tokio::time::sleep(pause).await;
    }

    /// Records that the store has granted the claim.
    pub(super) fn granted(mut self, fence: u64, is_rerun: bool) -> Self {
        self.records.state.lock().waiting_for_lease.remove(&self.record);
        self.is_rerun = is_rerun;
        self.claim = Some(Box::new(HeldClaim::new(&self.records, self.record, fence, self.request_id)));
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
            store_record: self.claim.as_deref().map(HeldClaim::for_handler),
            missing_results: Mutex::default(),
            final_errors: FinalErrors::default(),
            misplaced_step: OnceLock::new(),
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

    /// Renews the claim in the store until the outcome is recorded.
    pub(crate) fn start_renewal(&mut self) {
        let (Some(claim), id) = (&mut self.claim, self.request_id) else { return };

        claim.start_renewal(move || {
            tracing::error!(%id, "the claim of a running keyed call has expired: repeats get `OutcomeUnknown` or run again");
        });
    }

    /// Corrects the result of a handler by the end of its transaction. Returns true if that has committed the result.
    pub(crate) async fn apply_report(
        &mut self,
        context: &Context,
        result: &mut Result<Response, Status>,
    ) -> bool {
        let claimed = ClaimedRecord::of_handler(context).filter(|claimed| claimed.is_taken());
        let (Some(claimed), Some(claim)) = (claimed, &self.claim) else { return false };

        let has_succeeded = matches!(result, Ok(response) if response.kind == ResponseKind::Ok);
        let outcome = match claimed.reported_outcome() {
            // Boxed, so that the rare case does not enlarge the future of each call.
            None => Box::pin(claim.read_commit(has_succeeded)).await,
            reported => reported,
        };

        match outcome {
            Some(RequestOutcome::Responded(response)) => {
                // The claim has ended with the commit.
                self.claim = None;
                *result = Ok(response.to_response());
                return true;
            }
            Some(RequestOutcome::NotExecuted) => context.response_extras().is_not_executed = true,
            Some(RequestOutcome::Unknown) => *result = Err(statuses::commit_unresolved(self.request_id)),
            None => {}
        }
        false
    }

    /// Records how the request ended. This is done before the caller gets its response, so that a repeat gets the same one.
    ///
    /// If the store keeps failing, the caller still gets its response. Unless a later attempt succeeds, a repeat then gets
    /// `OutcomeUnknown`, or runs again if the method has `on_unknown = "rerun"`.
    pub(crate) async fn finish(mut self, result: Result<StoredResponse, &Status>) {
        let outcome = self.outcome_for(&result);
        if let Some(claim) = &mut self.claim {
            claim.record(outcome).await;
        }
        self.complete(now(), result);
    }

    /// Ends the request without notifying its store, as a crash of the process does.
    #[cfg(all(test, any(feature = "redb", feature = "redis")))]
    pub(crate) fn simulate_crash(mut self) {
        self.claim = None;
    }
}

impl Drop for ExecutionLease {
    fn drop(&mut self) {
        if self.outcome_pending {
            if let Some(claim) = self.claim.take() {
                claim.abandon();
            }
            let now = tokio::time::Instant::now().into_std();
            self.close(now, RequestOutcome::Unknown, &Err(statuses::outcome_unknown(self.request_id)));
        }
    }
}

//! The right to run a request, from its claim to its recorded outcome.

use std::{
    sync::{Arc, OnceLock},
    time::Instant,
};

use parking_lot::Mutex;
use uuid::Uuid;

use super::{
    held_claim::HeldClaim, local_entry::LocalEntry, records::now, run_end::RunEnd,
    running_request::RunningRequest,
};
use crate::{
    call::{Context, FinalErrors},
    idempotency::{interface::ClaimedRecord, values::RequestOutcome},
};

/// The exclusive right to run a request. Its holder must report how the request ended.
///
/// If it is dropped without a result (the task was aborted, or a panic was not caught), the outcome is recorded as
/// unknown: the request may have run partially, and running it again could repeat its effects.
#[derive(Debug)]
pub(crate) struct ExecutionLease {
    entry: LocalEntry,
    /// The claim in the store, until the outcome is recorded there.
    claim: Option<Box<HeldClaim>>,
    pub(crate) is_rerun: bool,
}

impl ExecutionLease {
    pub(super) fn in_memory(entry: LocalEntry, is_rerun: bool) -> Self {
        Self { entry, claim: None, is_rerun }
    }

    /// Returns the lease for a claim that the store has granted.
    pub(super) fn in_store(entry: LocalEntry, fence: u64, is_rerun: bool) -> Self {
        entry.records.state.lock().waiting_for_lease.remove(&entry.record);

        let claim = HeldClaim::new(&entry.records, entry.record, fence, entry.request_id);
        Self { entry, claim: Some(Box::new(claim)), is_rerun }
    }

    pub(crate) fn is_in_store(&self) -> bool {
        self.claim.is_some()
    }

    pub(crate) fn request_id(&self) -> Uuid {
        self.entry.request_id
    }

    /// Returns the request for the context of its handler.
    pub(crate) fn running_request(&self) -> RunningRequest {
        let LocalEntry { records, record, .. } = &self.entry;

        RunningRequest {
            records: Arc::downgrade(records),
            attached_call_ended: Arc::clone(&records.attached_call_ended),
            record: *record,
            is_rerun: self.is_rerun,
            store_record: self.claim.as_deref().map(HeldClaim::for_handler),
            missing_results: Mutex::default(),
            final_errors: FinalErrors::default(),
            misplaced_step: OnceLock::new(),
        }
    }

    /// Renews the claim in the store until the outcome is recorded.
    pub(crate) fn start_renewal(&mut self) {
        let (Some(claim), id) = (&mut self.claim, self.entry.request_id) else { return };
        let Some(interval) = claim.store.renew_interval() else { return };

        claim.start_renewal(interval, move || {
            tracing::error!(%id, "the claim of a running keyed call has expired: repeats get `OutcomeUnknown` or run again");
        });
    }

    /// Returns the end of the transaction in which the handler has completed its record. `None` means that its result stands.
    pub(crate) async fn read_commit(&self, context: &Context, has_succeeded: bool) -> Option<RequestOutcome> {
        let claimed = ClaimedRecord::of_handler(context).filter(|claimed| claimed.is_taken())?;

        match claimed.reported_outcome() {
            // Boxed, so that the rare case does not enlarge the future of each call.
            None => Box::pin(self.claim.as_ref()?.read_commit(has_succeeded)).await,
            reported => reported,
        }
    }

    /// Records how a request in memory has ended.
    pub(crate) fn complete(mut self, now: Instant, end: &RunEnd) {
        let (outcome, for_repeats) = end.to_record(self.entry.request_id, self.is_rerun);
        self.entry.close(now, outcome, &for_repeats);
    }

    /// Records how the request has ended. This is done before the caller gets its response, so that a repeat gets the same one.
    ///
    /// If the store keeps failing, the caller still gets its response. Unless a later attempt succeeds, a repeat then gets
    /// `OutcomeUnknown`, or runs again if the method has `on_unknown = "rerun"`.
    pub(crate) fn finish(mut self, end: &RunEnd) -> impl Future<Output = ()> + use<> {
        let (outcome, for_repeats) = end.to_record(self.entry.request_id, self.is_rerun);
        if matches!(end, RunEnd::Committed(_)) {
            self.claim = None;
        }

        async move {
            if let Some(claim) = &mut self.claim {
                claim.record(outcome.clone()).await;
            }
            self.claim = None;
            self.entry.close(now(), outcome, &for_repeats);
        }
    }

    /// Ends the request without notifying its store, as a crash of the process does.
    #[cfg(all(test, any(feature = "redb", feature = "redis")))]
    pub(crate) fn simulate_crash(mut self) {
        self.claim = None;
    }
}

impl Drop for ExecutionLease {
    fn drop(&mut self) {
        if let Some(claim) = self.claim.take() {
            claim.abandon();
        }
    }
}

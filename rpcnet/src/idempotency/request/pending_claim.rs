//! Keyed calls whose records are in an external store: the first call looks up the store, and repeats in this process
//! wait for it.

use std::time::Duration;

use bytes::Bytes;

use super::{
    call::{MovedRequest, SharedResult},
    former_records::{self, FormerRecordReader},
    lease::ExecutionLease,
    local_entry::LocalEntry,
    statuses,
    value_forms::ValueForms,
};
use crate::{
    base::Executed,
    descriptor::MethodLayout,
    idempotency::{
        interface::{Claim, ClaimResult},
        values::RequestKey,
    },
    transport::Identity,
};

/// The pause between two looks at a lease that has expired during a stall of the store.
const RENEWAL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A request that is not running in this process and must be looked up in the store. Repeats that arrive meanwhile wait
/// for its result.
#[derive(Debug)]
pub(crate) struct PendingClaim {
    entry: LocalEntry,
    claim: Claim,
    reader: Option<FormerRecordReader>,
    forms: Option<ValueForms>,
    moved: Option<MovedRequest>,
    /// The setting of the method.
    may_rerun: bool,
    /// Whether the client has marked the call as a retry.
    is_retry: bool,
}

impl PendingClaim {
    pub(super) fn new(
        entry: LocalEntry,
        claim: Claim,
        moved: Option<MovedRequest>,
        may_rerun: bool,
        is_retry: bool,
    ) -> Self {
        Self { entry, claim, reader: None, forms: None, moved, may_rerun, is_retry }
    }

    /// Extends the look-up to the records that earlier releases have stored. `message` contains the arguments of the call.
    pub(crate) fn include_former_records(
        &mut self,
        key: RequestKey<'_>,
        connection_identity: Option<&Identity>,
        method: &'static MethodLayout,
        message: &Bytes,
    ) {
        self.forms = Some(ValueForms::new(&method.arguments, message.clone()));
        if self.entry.records.store.as_ref().is_some_and(|store| !store.may_have_former_records()) {
            return;
        }

        self.claim.former_records =
            former_records::record_ids(self.claim.secret, key, method, connection_identity);

        let has_same_identity = key.caller == connection_identity;
        self.reader = Some(FormerRecordReader { method, message: message.clone(), has_same_identity });
    }

    /// Returns the claim, for a durable method, which stores it together with its request.
    pub(crate) fn claim(&self) -> &Claim {
        &self.claim
    }

    /// See [`Claim::handle_record_found`].
    pub(crate) fn handle_record_found(&mut self) {
        self.claim.handle_record_found();
    }

    /// Returns whether a record with these fingerprints has the arguments of the call.
    pub(crate) fn matches(&mut self, [message, value]: [u128; 2]) -> bool {
        let mut claim = self.claim.clone();

        while claim.fingerprint.to_bits() != message && claim.value_fingerprint.to_bits() != value {
            if !self.forms.as_mut().is_some_and(|forms| forms.advance(&mut claim)) {
                return false;
            }
        }
        true
    }

    /// Ends the claim of a request that does not run, because of this reply of the store.
    pub(crate) fn refuse(self, found: ClaimResult) -> SharedResult {
        finish_without_running(self.entry, self.moved, found)
    }

    /// Passes the result of a durable method to the repeats that wait in this process, and returns it.
    pub(crate) fn finish(self, result: SharedResult) -> SharedResult {
        self.entry.share(result)
    }

    /// Claims the request in the store. Returns the right to run it, or else the result of the call.
    ///
    /// If the request is running in another process, polls until it has ended there or its lease has expired.
    #[cfg(any(test, feature = "conformance"))]
    pub(crate) async fn resolve(self) -> Result<ExecutionLease, SharedResult> {
        self.resolve_with(|| {}).await
    }

    /// Like `resolve`, and calls `before_wait` each time that the request is running in another process.
    pub(crate) async fn resolve_with(
        self,
        mut before_wait: impl FnMut(),
    ) -> Result<ExecutionLease, SharedResult> {
        let Self { entry, mut claim, reader, mut forms, moved, may_rerun, is_retry } = self;
        let (mut expired_at, mut has_record) = (None, false);

        // No attempt need have followed the query that has left a note, and a step marks each call that is in doubt. The note would
        // only make a step that has never run an unanswered one.
        let is_old_only_by_note = claim.is_step && moved.is_some() && !is_retry;

        // Each takeover first finds the record without changing it.
        let defers_takeover = entry.records.is_shared();
        claim.defers_takeover = defers_takeover;

        loop {
            let store = entry.records.store.as_deref().expect("a pending claim has a store");
            let health = &entry.records.store_health;

            let started_at = tokio::time::Instant::now();
            let result = match &reader {
                Some(reader) => reader.claim(store, &mut claim).await,
                None => store.claim(&claim).await,
            };
            health.record_duration(store, started_at);
            has_record |= matches!(
                result,
                Ok(ClaimResult::InFlight { .. }
                    | ClaimResult::OutcomeUnknown
                    | ClaimResult::ArgumentsMismatch)
            );

            if let Some(forms) = &mut forms {
                if matches!(result, Ok(ClaimResult::ArgumentsMismatch)) && forms.advance(&mut claim) {
                    continue;
                }
                // The record can be removed before the next claim, which must then store the present form.
                forms.rewind(&mut claim);
            }

            match result {
                Ok(ClaimResult::InFlight { retry_after }) => {
                    (expired_at, claim.defers_takeover) = (None, defers_takeover);
                    before_wait();
                    claim.handle_record_found();
                    entry.wait_for_holder(retry_after).await;
                }
                Ok(ClaimResult::OutcomeUnknown) if claim.defers_takeover => {
                    let found_at = *expired_at.get_or_insert_with(tokio::time::Instant::now);
                    if entry.records.may_have_delayed_renewals(found_at) {
                        before_wait();
                        claim.handle_record_found();
                        entry.wait_for_holder(RENEWAL_POLL_INTERVAL).await;
                    } else {
                        claim.defers_takeover = false;
                    }
                }
                Ok(ClaimResult::Run { fence, is_rerun }) => {
                    return Ok(ExecutionLease::in_store(entry, fence, is_rerun));
                }
                // The request has started here, and has not ended, so also a moved request or a step runs again.
                Ok(ClaimResult::OutcomeUnknown) if may_rerun && !claim.rerun_on_unknown => {
                    claim.rerun_on_unknown = true;
                }
                Ok(found) => return Err(finish_without_running(entry, moved, found)),
                Err(error) => {
                    let may_have_run =
                        has_record || claim.first_attempt_age().is_some() && !is_old_only_by_note;
                    let executed = if may_have_run { Executed::Unknown } else { Executed::No };
                    let status = entry.records.handle_store_error(&error, executed);
                    return Err(entry.share(Err(status)));
                }
            }
        }
    }
}

fn finish_without_running(
    entry: LocalEntry,
    moved: Option<MovedRequest>,
    found: ClaimResult,
) -> SharedResult {
    if let (ClaimResult::MaybeForgotten, Some(note)) = (&found, moved.and_then(|moved| moved.note)) {
        // The waiting calls can have another turn.
        drop(entry.share(Err(statuses::original_rejected())));
        return Err(note.into());
    }

    let result = statuses::without_running(found, entry.request_id, None);
    entry.share(result)
}

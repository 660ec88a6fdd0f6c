//! Keyed calls whose records are in an external store: the first call looks up the store, and repeats in this process
//! wait for it.

use std::time::Duration;

use bytes::Bytes;

use super::{
    call::{MovedRequest, SharedResult},
    former_records::{self, FormerRecordReader},
    lease::ExecutionLease,
    statuses::{self, StillOpen},
    value_forms::ValueForms,
};
use crate::{
    base::Executed,
    descriptor::MethodLayout,
    idempotency::{
        interface::{Claim, ClaimResult, RecordStore},
        values::{RequestKey, StoreError},
    },
    transport::Identity,
};

/// The pause between two looks at a lease that has expired during a stall of the store.
const RENEWAL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A request that is not running in this process and must be looked up in the store. Repeats that arrive meanwhile wait
/// for its result.
#[derive(Debug)]
pub(crate) struct PendingClaim {
    lease: ExecutionLease,
    claim: Claim,
    reader: Option<FormerRecordReader>,
    forms: Option<ValueForms>,
    moved: Option<MovedRequest>,
    /// The setting of the method.
    may_rerun: bool,
    /// Whether the client has marked the call as a retry.
    is_retry: bool,
    /// `Some` for a durable method.
    claimant: Option<Claimant>,
}

/// The party that claims a durable request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Claimant {
    /// A call, which runs the request only if it is not open.
    Caller,
    /// The runner of a worker, which does not wait while another one has the request.
    Runner,
}

impl PendingClaim {
    pub(super) fn new(
        lease: ExecutionLease,
        claim: Claim,
        moved: Option<MovedRequest>,
        may_rerun: bool,
        is_retry: bool,
    ) -> Self {
        Self { lease, claim, reader: None, forms: None, moved, may_rerun, is_retry, claimant: None }
    }

    /// Makes this the claim of a durable request.
    pub(crate) fn set_claimant(&mut self, claimant: Claimant) {
        self.claimant = Some(claimant);
        self.claim.is_durable = true;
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
        if self.lease.records.store.as_ref().is_some_and(|store| !store.may_have_former_records()) {
            return;
        }

        self.claim.former_records =
            former_records::record_ids(self.claim.secret, key, method, connection_identity);

        let has_same_identity = key.caller == connection_identity;
        self.reader = Some(FormerRecordReader { method, message: message.clone(), has_same_identity });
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
        let Self { lease, mut claim, reader, mut forms, mut moved, may_rerun, is_retry, claimant } = self;
        let (mut expired_at, mut has_record) = (None, false);

        // No attempt need have followed the query that has left a note, and the journal of a step has all its attempts. The note would
        // only make a step that has never run an unanswered one.
        let is_old_only_by_note = claim.is_step && moved.is_some() && !is_retry;

        // Each takeover first finds the record without changing it.
        let defers_takeover = lease.records.is_shared() || claimant.is_some();
        claim.defers_takeover = defers_takeover;

        loop {
            let store = lease.records.store.as_deref().expect("a pending claim has a store");
            let health = &lease.records.store_health;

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

            let result = match still_open(store, &claim, claimant, &result).await {
                Ok(Some(open)) => return Err(lease.finish_without_running(Err(open.into_status()))),
                Ok(None) => result,
                Err(error) => Err(error),
            };

            match result {
                Ok(ClaimResult::InFlight { retry_after }) => {
                    (expired_at, claim.defers_takeover) = (None, defers_takeover);
                    before_wait();
                    lease.wait_for_holder(&mut claim, retry_after).await;
                }
                Ok(ClaimResult::OutcomeUnknown) if claim.defers_takeover => {
                    let found_at = *expired_at.get_or_insert_with(tokio::time::Instant::now);
                    if health.may_have_delayed_renewals(store, found_at) {
                        before_wait();
                        lease.wait_for_holder(&mut claim, RENEWAL_POLL_INTERVAL).await;
                    } else {
                        claim.defers_takeover = false;
                    }
                }
                Ok(ClaimResult::Run { fence, is_rerun }) => {
                    return leave_open_request(lease.granted(fence, is_rerun), claimant).await;
                }
                // The request has started here, and has not ended, so also a moved request or a step runs again.
                Ok(ClaimResult::OutcomeUnknown) if may_rerun && !claim.rerun_on_unknown => {
                    claim.rerun_on_unknown = true;
                }
                Ok(ClaimResult::MaybeForgotten)
                    if let Some(note) = moved.take().and_then(|moved| moved.note) =>
                {
                    // The waiting calls can have another turn.
                    drop(lease.finish_without_running(Err(statuses::original_rejected())));
                    return Err(Err(note.into()));
                }
                Ok(found) => {
                    let result = statuses::without_running(found, lease.request_id, None);
                    return Err(lease.finish_without_running(result));
                }
                Err(error) => {
                    let may_have_run =
                        has_record || claim.first_attempt_age().is_some() && !is_old_only_by_note;
                    let executed = if may_have_run { Executed::Unknown } else { Executed::No };
                    let status = lease.records.handle_store_error(&error, executed);
                    return Err(lease.finish_without_running(Err(status)));
                }
            }
        }
    }
}

/// Releases the claim of a caller if another worker has opened its request just before the takeover.
async fn leave_open_request(
    lease: ExecutionLease,
    claimant: Option<Claimant>,
) -> Result<ExecutionLease, SharedResult> {
    let (Some(Claimant::Caller), true, Some(requests)) =
        (claimant, lease.is_rerun, lease.records.durable_store())
    else {
        return Ok(lease);
    };

    let status = match requests.find_open(lease.record).await {
        Ok(None) => return Ok(lease),
        Ok(Some(open)) => StillOpen { fingerprints: open.fingerprints, run_in: open.run_in }.into_status(),
        Err(error) => lease.records.handle_store_error(&error, Executed::Unknown),
    };
    Box::pin(lease.finish(Err(&status))).await;
    Err(Err(status))
}

/// Returns `Some` if the claim of a durable request must end after `result`, because another run will finish the request.
async fn still_open(
    store: &dyn RecordStore,
    claim: &Claim,
    claimant: Option<Claimant>,
    result: &Result<ClaimResult, StoreError>,
) -> Result<Option<StillOpen>, StoreError> {
    match (claimant, result) {
        (Some(Claimant::Runner), Ok(ClaimResult::InFlight { .. })) => {
            let fingerprints = [claim.fingerprint.to_bits(), claim.value_fingerprint.to_bits()];
            Ok(Some(StillOpen { fingerprints, run_in: Some(Duration::ZERO) }))
        }
        (Some(Claimant::Caller), Ok(ClaimResult::OutcomeUnknown))
            if let Some(requests) = store.durable_requests() =>
        {
            let open = requests.find_open(claim.record).await?;
            Ok(open.map(|open| StillOpen { fingerprints: open.fingerprints, run_in: open.run_in }))
        }
        _ => Ok(None),
    }
}

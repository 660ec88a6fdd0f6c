//! Keyed calls whose records are in an external store: the first call looks up the store, and repeats in this process
//! wait for it.

use std::{
    collections::hash_map::Entry,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tokio::task::JoinSet;
use tracing::Instrument;

use super::{
    cache::{ExecutionLease, IdempotencyCache, KeyedCall, KeyedCallAction, SharedResult},
    claimed_record::ClaimedRecord,
    handover::MovedRequest,
    key::RequestKey,
    legacy::{self, LegacyLookup},
    outcome::{RequestOutcome, StoredResponse},
    statuses,
    store::{Claim, ClaimResult, RecordStore, StoreError},
};
use crate::{
    base::{Executed, Status},
    call::{Context, Response},
    descriptor::MethodLayout,
    transport::Identity,
};

/// The pause before a failed `finish` is repeated.
const FINISH_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The maximum time before its deadline at which a call stops waiting for a lease. The error must reach the client in time.
const DEADLINE_MARGIN_MAX: Duration = Duration::from_millis(250);

/// A request's claim in the store.
#[derive(Debug, Clone)]
pub(super) struct StoreLease {
    store: Arc<dyn RecordStore>,
    /// The fence of the claim, or `None` until the store has granted the claim and after the handler has committed the record.
    fence: Option<u64>,
}

/// A request that is not running in this process and must be looked up in the store. Repeats that arrive meanwhile wait
/// for its result.
#[derive(Debug)]
pub(crate) struct PendingClaim {
    lease: ExecutionLease,
    claim: Claim,
    legacy: Option<LegacyLookup>,
    moved: Option<MovedRequest>,
}

impl IdempotencyCache {
    /// Looks up a keyed call among those that are running in this process. If it is not there, the caller must claim it from
    /// the store.
    pub(super) fn begin_with_store(
        self: &Arc<Self>,
        now: Instant,
        store: &Arc<dyn RecordStore>,
        call: &KeyedCall<'_>,
    ) -> KeyedCallAction {
        let mut claim = self.store_claim(now, call);
        let mut state = self.state.lock();

        let moved = state.find_moved(now, claim.record, call);
        if let Some(moved) = &moved {
            (claim.age_at_arrival, claim.may_have_run_elsewhere) = (Some(Duration::MAX), true);
            claim.rerun_on_unknown = moved.reruns_without_record();
        }

        match state.running_with_store.entry(claim.record) {
            Entry::Occupied(running) if !running.get().matches(claim.fingerprints()) => {
                KeyedCallAction::Return(Err(statuses::request_id_reused(call.key.request_id)))
            }
            Entry::Occupied(_) => self.attach(&mut state, claim.record),
            Entry::Vacant(vacant) => {
                vacant.insert(claim.fingerprints());
                let store_lease = StoreLease { store: Arc::clone(store), fence: None };
                let lease = self.create_lease(claim.record, call, false, Some(store_lease));
                KeyedCallAction::ClaimFromStore(Box::new(PendingClaim { lease, claim, legacy: None, moved }))
            }
        }
    }

    /// Returns a future that completes shortly before `deadline` if the call then waits for the lease of another process. Its
    /// status names the cause, which the client's own timeout cannot.
    pub(crate) fn lease_timeout(
        self: &Arc<Self>,
        key: RequestKey<'_>,
        deadline: Instant,
    ) -> impl Future<Output = Status> + Send + use<> {
        let (record, id) = (self.secret().record_id(key), key.request_id);
        let margin = (deadline.saturating_duration_since(now()) / 10).min(DEADLINE_MARGIN_MAX);
        let cache = Arc::downgrade(self);

        async move {
            tokio::time::sleep_until((deadline - margin).into()).await;

            if !cache.upgrade().is_some_and(|cache| cache.state.lock().waiting_for_lease.contains(&record)) {
                std::future::pending::<()>().await;
            }
            statuses::lease_timeout(id)
        }
    }
}

impl PendingClaim {
    /// Extends the look-up to the records of release `2b7d8f3`. `message` contains the arguments of the call.
    pub(crate) fn include_legacy_records(
        &mut self,
        key: RequestKey<'_>,
        connection_identity: Option<&Identity>,
        method: &'static MethodLayout,
        message: &Bytes,
    ) {
        self.claim.former_records =
            legacy::former_records(self.claim.secret, key, method, connection_identity);

        let has_same_identity = key.caller == connection_identity;
        self.legacy = Some(LegacyLookup { method, message: message.clone(), has_same_identity });
    }

    /// Claims the request in the store. Returns the right to run it, or else the result of the call.
    ///
    /// If the request is running in another process, polls until it has ended there or its lease has expired.
    pub(crate) async fn resolve(self) -> Result<ExecutionLease, SharedResult> {
        let Self { lease, mut claim, legacy, mut moved } = self;
        loop {
            let store_lease = lease.store_lease.as_ref().expect("a pending claim has a store");
            let result = match &legacy {
                Some(legacy) => legacy.claim(&*store_lease.store, &mut claim).await,
                None => store_lease.store.claim(&claim).await,
            };
            match result {
                Ok(ClaimResult::InFlight { retry_after }) => {
                    // The call is now known to be a retry. It must not run if the store loses the record meanwhile.
                    claim.age_at_arrival.get_or_insert_default();
                    lease.cache.state.lock().waiting_for_lease.insert(lease.record);
                    tokio::time::sleep(retry_after).await;
                }
                Ok(ClaimResult::Run { fence, is_rerun }) => return Ok(lease.granted(fence, is_rerun)),
                // The request has started here, so no note keeps it from running again.
                Ok(ClaimResult::OutcomeUnknown)
                    if moved.take().is_some_and(|moved| moved.rerun_on_unknown) =>
                {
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
                    tracing::warn!(%error, "keyed call rejected: cannot look up its record");
                    lease.cache.store_health.record_failure(&error);

                    let may_have_run = claim.first_attempt_age().is_some();
                    let executed = if may_have_run { Executed::Unknown } else { Executed::No };
                    let status = statuses::records_unavailable(&error, executed, lease.cache.is_shared());
                    return Err(lease.finish_without_running(Err(status)));
                }
            }
        }
    }
}

impl ExecutionLease {
    pub(crate) fn is_in_store(&self) -> bool {
        self.store_lease.is_some()
    }

    /// Records that the store has granted the claim.
    fn granted(mut self, fence: u64, is_rerun: bool) -> Self {
        self.cache.state.lock().waiting_for_lease.remove(&self.record);
        self.is_rerun = is_rerun;
        self.store_lease.iter_mut().for_each(|store_lease| store_lease.fence = Some(fence));
        self
    }

    /// Sends the result to the waiting callers, and returns it for this one.
    fn finish_without_running(mut self, result: SharedResult) -> SharedResult {
        self.close(now(), RequestOutcome::NotExecuted, &result);
        result
    }

    /// Returns the record for a handler that completes it itself, or `None` if it is not in a store.
    pub(super) fn store_record(&self) -> Option<ClaimedRecord> {
        let store_lease = self.store_lease.as_ref()?;
        Some(ClaimedRecord::new(self.record, store_lease.fence?, store_lease.store.secret()))
    }

    /// Returns the result of the call, given that of its handler and what the store has reported about its transaction.
    pub(crate) fn apply_report(
        &mut self,
        context: &Context,
        result: Result<Response, Status>,
    ) -> Result<Response, Status> {
        let Some(StoreLease { store, fence }) = &mut self.store_lease else { return result };
        let claimed = ClaimedRecord::from_context(context, &**store);

        match claimed.ok().and_then(|claimed| claimed.reported_outcome()) {
            None => result,
            Some(RequestOutcome::Responded(response)) => {
                // The claim has ended with the commit.
                *fence = None;
                context.set_not_executed(false);
                Ok(response.to_response())
            }
            Some(RequestOutcome::NotExecuted) => {
                context.set_not_executed(true);
                result
            }
            Some(RequestOutcome::Unknown) => Err(statuses::commit_unresolved(self.request_id)),
        }
    }

    /// Records how the request ended. This is done before the caller gets its response, so that a repeat gets the same
    /// one.
    ///
    /// If the store keeps failing, the caller still gets its response. A repeat then gets `OutcomeUnknown`, or runs again if
    /// the method has `on_unknown = "rerun"`.
    pub(crate) async fn finish(self, result: Result<StoredResponse, &Status>) {
        if let Some(StoreLease { store, fence: Some(fence) }) = &self.store_lease {
            let recorded = self.record_outcome(&**store, *fence, &self.outcome_for(&result)).await;
            if let Err(error) = recorded {
                tracing::error!(id = %self.request_id, %error, "cannot record the result of a keyed call: its repeats get `OutcomeUnknown` or run again");
            }
        }
        self.complete(now(), result);
    }

    /// Writes the outcome to the store, and repeats this for a limited time while the store is unavailable.
    async fn record_outcome(
        &self,
        store: &dyn RecordStore,
        fence: u64,
        outcome: &RequestOutcome,
    ) -> Result<(), StoreError> {
        let started_at = tokio::time::Instant::now();
        loop {
            let result = store.finish(self.record, fence, outcome).await;
            self.cache.store_health.record_write(&result);

            let is_temporary = matches!(result, Err(StoreError::Unavailable(_) | StoreError::QueueFull(_)));
            if !is_temporary || started_at.elapsed() >= store.finish_timeout() {
                return result;
            }
            tokio::time::sleep(FINISH_RETRY_DELAY).await;
        }
    }

    /// Renews the claim until the returned set is dropped. The renewal has its own task, so that a handler that blocks its thread
    /// keeps its claim.
    pub(crate) fn start_renewal(&self) -> Option<JoinSet<()>> {
        let StoreLease { store, fence } = self.store_lease.clone()?;
        let (interval, fence) = (store.renew_interval()?, fence?);
        let (cache, record, id) = (Arc::clone(&self.cache), self.record, self.request_id);

        let renew_periodically = async move {
            loop {
                tokio::time::sleep(interval).await;

                let renewed = store.renew(record, fence).await;
                cache.store_health.record_write(&renewed);
                match renewed {
                    Ok(()) => {}
                    Err(StoreError::Fenced) => {
                        return tracing::error!(%id, "the claim of a running keyed call has expired: repeats get `OutcomeUnknown` or run again");
                    }
                    Err(error) => {
                        tracing::warn!(%id, %error, "cannot renew the claim of a running keyed call");
                    }
                }
            }
        };

        let mut renewal = JoinSet::new();
        renewal.spawn(renew_periodically.in_current_span());
        Some(renewal)
    }

    /// Records the outcome as unknown, if a runtime is available. Otherwise the store finds out when the claim expires
    /// or the store is opened again.
    pub(super) fn abandon_in_store(&mut self) {
        let Some(StoreLease { store, fence: Some(fence) }) = self.store_lease.take() else { return };
        let record = self.record;
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                if let Err(error) = store.finish(record, fence, &RequestOutcome::Unknown).await {
                    tracing::warn!(%error, "cannot record that a keyed call was aborted");
                }
            });
        }
    }
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

//! Keyed calls whose records are in an external store: the first call looks up the store, and repeats in this process
//! wait for it.

use std::{
    collections::hash_map::Entry,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;

use super::{
    cache::{ExecutionLease, IdempotencyCache, KeyedCall, KeyedCallAction, SharedResult},
    compat::{self, LegacyLookup},
    handover::MovedRequest,
    key::RequestKey,
    outcome::RequestOutcome,
    statuses,
    store::{Claim, ClaimResult, RecordStore, StoreError},
    store_lease::StoreLease,
};
use crate::{
    base::{Executed, Status, log_limit::warning_due},
    descriptor::MethodLayout,
    transport::Identity,
};

/// The pause between two looks at a lease that has expired during a stall of the store.
const RENEWAL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The maximum time before its deadline at which a call stops waiting for a lease. The error must reach the client in time.
const DEADLINE_MARGIN_MAX: Duration = Duration::from_millis(250);

/// A request that is not running in this process and must be looked up in the store. Repeats that arrive meanwhile wait
/// for its result.
#[derive(Debug)]
pub(crate) struct PendingClaim {
    lease: ExecutionLease,
    claim: Claim,
    legacy: Option<LegacyLookup>,
    moved: Option<MovedRequest>,
    /// The setting of the method.
    may_rerun: bool,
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
            // A client that can follow the note looks for the record instead.
            claim.rerun_on_unknown &= moved.note.is_none();
        }

        match state.running_with_store.entry(claim.record) {
            Entry::Occupied(running) if !running.get().matches(claim.fingerprints()) => {
                KeyedCallAction::Return(Err(statuses::request_id_reused(call.key.request_id)))
            }
            Entry::Occupied(_) => self.attach(&mut state, claim.record),
            Entry::Vacant(vacant) => {
                vacant.insert(claim.fingerprints());
                let store_lease = StoreLease::new(Arc::clone(store));
                let lease = self.create_lease(claim.record, call, false, Some(store_lease));
                let may_rerun = call.rerun_on_unknown;
                let pending = PendingClaim { lease, claim, legacy: None, moved, may_rerun };
                KeyedCallAction::ClaimFromStore(Box::new(pending))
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

    /// Logs and counts an error of the store that rejects a call, and returns the status for that call.
    fn handle_store_error(&self, error: &StoreError, executed: Executed) -> Status {
        if let Some(suppressed) = warning_due("failed look-up", "") {
            tracing::warn!(%error, suppressed, "keyed call rejected: cannot look up its record");
        }
        self.store_health.record_write(&Err(error.clone()));

        statuses::records_unavailable(error, executed, self.is_shared())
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
        if self.lease.store_lease.as_ref().is_some_and(|lease| !lease.store.may_have_legacy_records()) {
            return;
        }

        self.claim.former_records =
            compat::former_records(self.claim.secret, key, method, connection_identity);

        let has_same_identity = key.caller == connection_identity;
        self.legacy = Some(LegacyLookup { method, message: message.clone(), has_same_identity });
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
        let Self { lease, mut claim, legacy, mut moved, may_rerun } = self;
        let mut expired_at = None;
        claim.defers_takeover = lease.cache.is_shared();

        loop {
            let store = &*lease.store_lease.as_ref().expect("a pending claim has a store").store;
            let health = &lease.cache.store_health;

            let started_at = tokio::time::Instant::now();
            let result = match &legacy {
                Some(legacy) => legacy.claim(store, &mut claim).await,
                None => store.claim(&claim).await,
            };
            health.record_duration(store, started_at);

            match result {
                Ok(ClaimResult::InFlight { retry_after }) => {
                    (expired_at, claim.defers_takeover) = (None, lease.cache.is_shared());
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
                Ok(ClaimResult::Run { fence, is_rerun }) => return Ok(lease.granted(fence, is_rerun)),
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
                    let may_have_run = claim.first_attempt_age().is_some();
                    let executed = if may_have_run { Executed::Unknown } else { Executed::No };
                    let status = lease.cache.handle_store_error(&error, executed);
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

    async fn wait_for_holder(&self, claim: &mut Claim, pause: Duration) {
        // The call is now known to be a retry. It must not run if the store loses the record meanwhile.
        claim.age_at_arrival.get_or_insert_default();
        self.cache.state.lock().waiting_for_lease.insert(self.record);
        tokio::time::sleep(pause).await;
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
        self.close(now(), RequestOutcome::NotExecuted, &result.clone().map(|recorded| (recorded, false)));
        result
    }
}

pub(super) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

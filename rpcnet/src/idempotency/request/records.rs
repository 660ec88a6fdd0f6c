//! The records of a server's keyed calls, and the callers that wait for running requests.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use uuid::Uuid;

use super::{
    call::{AttachedResult, KeyedCall},
    open_summaries::OpenSummaries,
    room_forecast::{RoomForecast, Shortage},
    statuses,
    store_health::{HealthTracker, StoreHealth},
};
use crate::{
    base::{Executed, Status, log_limit::error_due},
    call::RetryHistory,
    idempotency::{
        backends::table::{KeyedLookup, RecordTable},
        interface::{Claim, ClaimResult, DurableStore, IfMissing, RecordState, RecordStore},
        values::{
            CacheLimits, Fingerprints, HashSecret, KeyedCallStats, RecordId, RequestKey, RequestOutcome,
            StoreError, WhenFull,
        },
    },
};

/// The maximum time before its deadline at which a call stops waiting for a lease. The error must reach the client in time.
const DEADLINE_MARGIN_MAX: Duration = Duration::from_millis(250);

/// The number of concurrent reads for rejected calls. A caller beyond its quota must leave most connections of a store to the others.
#[cfg(feature = "tower")]
const REJECTION_READS_MAX: usize = 2;

/// The records of a server's keyed calls, in memory or in a store.
#[derive(Debug)]
pub(crate) struct Records {
    /// One lock, because the limits, the shares of the callers and the order of removal apply to all records together. The default
    /// limits permit a few thousand calls per second, so it is rarely held.
    pub(super) state: Mutex<RecordsState>,
    /// The external store, if one is configured. The table in memory is then unused.
    pub(crate) store: Option<Arc<dyn RecordStore>>,
    pub(crate) store_health: HealthTracker,
    pub(crate) open_summaries: OpenSummaries,
    /// Notified when a repeated call stops waiting for a running request.
    pub(super) attached_call_ended: Arc<Notify>,
    /// The key for the records in memory.
    secret: HashSecret,
    pub(crate) limits: CacheLimits,
    pub(crate) started_at: Instant,
    forecast: Mutex<RoomForecast>,
    #[cfg(feature = "tower")]
    rejection_reads: Arc<tokio::sync::Semaphore>,
}

#[derive(Debug)]
pub(super) struct RecordsState {
    pub(super) table: RecordTable,
    /// The requests that are running in this process and have their record in the store.
    pub(super) running_with_store: HashMap<RecordId, Fingerprints>,
    /// The requests of `running_with_store` that wait for the lease of another process.
    pub(super) waiting_for_lease: HashSet<RecordId>,
    /// The callers that wait for a running request. It is mostly empty, and a hash map would still hash each id under the lock.
    waiters: BTreeMap<RecordId, Vec<oneshot::Sender<AttachedResult>>>,
}

impl Records {
    pub(crate) fn new(limits: CacheLimits, store: Option<Arc<dyn RecordStore>>, now: Instant) -> Arc<Self> {
        let state = RecordsState {
            table: RecordTable::new(limits, now),
            running_with_store: HashMap::new(),
            waiting_for_lease: HashSet::new(),
            waiters: BTreeMap::new(),
        };
        let (state, attached_call_ended) = (Mutex::new(state), Arc::default());
        Arc::new(Self {
            state,
            store,
            store_health: HealthTracker::default(),
            open_summaries: OpenSummaries::default(),
            attached_call_ended,
            secret: HashSecret::random(),
            limits,
            started_at: now,
            forecast: Mutex::default(),
            #[cfg(feature = "tower")]
            rejection_reads: Arc::new(tokio::sync::Semaphore::new(REJECTION_READS_MAX)),
        })
    }

    /// Returns whether the records are in a store, where other processes can read them.
    pub(crate) fn has_store(&self) -> bool {
        self.store.is_some()
    }

    pub(crate) fn durable_store(&self) -> Option<&dyn DurableStore> {
        self.store.as_ref()?.durable_requests()
    }

    /// Returns whether other running processes can answer retries. Only a store for several processes renews claims.
    pub(crate) fn is_shared(&self) -> bool {
        self.store.as_ref().is_some_and(|store| store.renew_interval().is_some())
    }

    pub(crate) fn store_health(&self) -> Option<StoreHealth> {
        Some(self.store_health.health(self.store.as_deref()?))
    }

    /// Returns whether the holder of a claim that was found expired at `found_at` may still renew it, because the store has stalled.
    pub(crate) fn may_have_delayed_renewals(&self, found_at: tokio::time::Instant) -> bool {
        let has_stalled = |store| self.store_health.may_have_delayed_renewals(store, found_at);
        self.is_shared() && self.store.as_deref().is_some_and(has_stalled)
    }

    /// Records the end of a query that has no part in the health of the store, but can show a stall.
    pub(crate) fn handle_query_end(&self, started_at: tokio::time::Instant, has_succeeded: bool) {
        match self.store.as_deref() {
            Some(store) if has_succeeded => self.store_health.record_duration(store, started_at),
            _ => self.store_health.record_stall(),
        }
    }

    /// Checks the health and the room of the store while the future is polled.
    pub(crate) async fn monitor_store(&self) -> std::convert::Infallible {
        let Some(store) = &self.store else { return std::future::pending().await };

        // The numbers of a custom store have no limits, and can be costly.
        let has_limits = matches!(store.kind(), "redb" | "redis");
        loop {
            self.store_health.check_when_due(store).await;
            if has_limits && let Some(stats) = store.stats() {
                self.check_room(now(), &stats);
            }
        }
    }

    pub(crate) fn secret(&self) -> HashSecret {
        self.store.as_ref().map_or(self.secret, |store| HashSecret::from_store(store.secret()))
    }

    /// Returns the id of the records. Servers that share a store have the same id, also after a restart.
    pub(crate) fn records_id(&self) -> Uuid {
        self.secret().records_id()
    }

    pub(crate) fn stats(&self, now: Instant) -> Option<KeyedCallStats> {
        match &self.store {
            Some(store) => store.stats(),
            None => Some(self.state.lock().table.stats(now)),
        }
    }

    /// Logs each limit that the recent calls will reach.
    fn check_room(&self, now: Instant, stats: &KeyedCallStats) {
        let [entries, bytes] = self.forecast.lock().handle_stats(now, stats);
        let Some(limits) = stats.limits() else { return };

        let without_records = match limits.when_full {
            WhenFull::Strict => "new keyed calls are rejected",
            WhenFull::BestEffort => "records are removed early, and their requests can run twice",
        };
        let without_bytes = "retries get `AlreadyCompleted` instead of their response";

        for (shortage, consequence) in [(entries, without_records), (bytes, without_bytes)] {
            let Some(Shortage { setting, limit, needed, per_second }) = shortage else { continue };
            tracing::warn!(
                limit,
                per_second,
                window = ?limits.window,
                caller_percent = limits.has_fixed_shares().then_some(limits.caller_percent),
                "the records of keyed calls are running out of room; at the limit, {consequence}: set `{setting}={needed}` in the URL of \
                 the store or in `CacheLimits`"
            );
        }
    }

    pub(crate) fn keyed_lookup(&self, call: &KeyedCall<'_>) -> KeyedLookup {
        // An attempt that may have run in another process has no record here. It counts as older than this process, so
        // that the retry is rejected.
        let first_attempt_at =
            call.retry.map(|RetryHistory { first_attempt_at, may_have_run_elsewhere, .. }| {
                if may_have_run_elsewhere { self.started_at.min(first_attempt_at) } else { first_attempt_at }
            });
        KeyedLookup {
            record: self.secret.record_id(call.key),
            caller: self.secret.caller_id(call.key.caller),
            fingerprints: self.secret.fingerprints(call.arguments, call.canonical_arguments),
            first_attempt_at,
            rerun_on_unknown: call.reruns_without_record(),
        }
    }

    pub(crate) fn store_claim(&self, now: Instant, call: &KeyedCall<'_>) -> Claim {
        let secret = self.secret();
        let fingerprints = secret.fingerprints(call.arguments, call.canonical_arguments);
        Claim {
            secret,
            record: secret.record_id(call.key),
            caller: secret.caller_id(call.key.caller),
            fingerprint: fingerprints.message,
            value_fingerprint: fingerprints.value,
            former_records: Vec::new(),
            former_fingerprint: None,
            received_at: now.into(),
            if_missing: match call.retry {
                None => IfMissing::Create,
                Some(retry) if retry.is_older_than_clock => IfMissing::Refuse,
                Some(retry) => {
                    IfMissing::CreateIfKnownFor(now.saturating_duration_since(retry.first_attempt_at))
                }
            },
            may_have_run_elsewhere: call.retry.is_some_and(|retry| retry.may_have_run_elsewhere),
            rerun_on_unknown: call.reruns_without_record(),
            defers_takeover: false,
            is_step: call.key.is_step(),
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
        let records = Arc::downgrade(self);

        async move {
            tokio::time::sleep_until((deadline - margin).into()).await;

            if !records
                .upgrade()
                .is_some_and(|records| records.state.lock().waiting_for_lease.contains(&record))
            {
                std::future::pending::<()>().await;
            }
            statuses::lease_timeout(id)
        }
    }

    /// Logs and counts an error of the store that rejects a call, and returns the status for that call.
    pub(crate) fn handle_store_error(&self, error: &StoreError, executed: Executed) -> Status {
        if let Some(due) = error_due("failed look-up", "", error) {
            tracing::warn!(%error, suppressed = due.suppressed, "keyed call rejected: cannot look up its record");
        }
        self.store_health.record_write(&Err(error.clone()));

        statuses::records_unavailable(error, executed, self.is_shared())
    }

    /// Returns the claim of a record that no call runs, or of a request whose arguments this server lacks.
    pub(crate) fn side_claim(&self, key: RequestKey<'_>, arguments: &[u8]) -> Claim {
        let call = KeyedCall {
            key,
            arguments,
            canonical_arguments: None,
            retry: None,
            rerun_on_unknown: false,
            turn: None,
        };
        self.store_claim(now(), &call)
    }

    /// Reads a record from the store.
    pub(crate) async fn read_record(&self, claim: &Claim) -> Result<RecordState, Status> {
        let Some(store) = &self.store else { return Ok(RecordState::Missing) };
        store.read(claim).await.map_err(|error| self.handle_side_error(&error))
    }

    /// Reads the record of a rejected call. Returns `None` after an error.
    #[cfg(feature = "tower")]
    pub(crate) async fn read_for_rejection(self: &Arc<Self>, claim: Claim) -> Option<RecordState> {
        let permit = Arc::clone(&self.rejection_reads).acquire_owned().await.ok()?;
        let records = Arc::clone(self);

        // In a task, because the default of `RecordStore::read` must release its claim even if the call gives up.
        let read = crate::base::task::spawn(async move {
            let _permit = permit;
            records.read_record(&claim).await.ok()
        });
        read.await.ok()?
    }

    pub(crate) fn handle_side_error(&self, error: &StoreError) -> Status {
        self.store_health.report_error(error);
        statuses::records_unavailable(error, Executed::No, self.is_shared())
    }

    /// Claims a record, and ends it at once. Returns the reply of a store that does not grant the claim.
    pub(crate) async fn write_record(
        &self,
        claim: &Claim,
        outcome: &RequestOutcome,
    ) -> Result<Option<ClaimResult>, Status> {
        let Some(store) = &self.store else { return Ok(None) };

        let found = match store.claim(claim).await {
            Ok(ClaimResult::Run { fence, .. }) => {
                store.finish(claim.record, fence, outcome).await.map(|()| None)
            }
            found => found.map(Some),
        };
        found.map_err(|error| self.handle_side_error(&error))
    }

    /// Returns how often a waiting call looks for its record.
    pub(crate) fn recheck_interval(&self) -> Duration {
        (self.limits.window / 2).clamp(Duration::from_millis(100), Duration::from_secs(5))
    }

    /// Returns whether this process has the request in memory.
    pub(crate) fn has_record(&self, record: RecordId) -> bool {
        self.state.lock().has_record(record)
    }

    /// Records how a request ended, and sends the result to the callers that wait for it.
    pub(super) fn finish_record(
        &self,
        now: Instant,
        record: RecordId,
        outcome: RequestOutcome,
        result: &AttachedResult,
    ) {
        let mut state = self.state.lock();
        if self.store.is_some() {
            state.running_with_store.remove(&record);
            state.waiting_for_lease.remove(&record);
        } else {
            state.table.finish(now, record, outcome);
        }
        let waiters = state.waiters.remove(&record).unwrap_or_default();
        let stats = state.table.needs_forecast().then(|| state.table.stats(now));
        drop(state);

        if let Some(stats) = stats {
            self.check_room(now, &stats);
        }
        for waiter in waiters {
            // Sending fails if the caller has disconnected.
            let _ = waiter.send(result.clone());
        }
    }
}

impl RecordsState {
    pub(super) fn has_record(&self, record: RecordId) -> bool {
        self.table.contains(record) || self.running_with_store.contains_key(&record)
    }

    pub(super) fn has_waiters(&self, record: RecordId) -> bool {
        self.waiters.get(&record).is_some_and(|waiters| waiters.iter().any(|waiter| !waiter.is_closed()))
    }

    pub(super) fn add_waiter(&mut self, record: RecordId) -> oneshot::Receiver<AttachedResult> {
        let waiters = self.waiters.entry(record).or_default();
        // Removes callers that have disconnected, so that a client that retries forever does not accumulate waiters.
        // Doing so only when the length is a power of two keeps the average cost constant.
        if waiters.len().is_power_of_two() {
            waiters.retain(|waiter| !waiter.is_closed());
        }
        let (sender, receiver) = oneshot::channel();
        waiters.push(sender);
        receiver
    }
}

pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

//! The health of a server's store, from periodic checks and from the results of its operations.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    base::{lasting::LastingFault, log_limit::error_due},
    idempotency::{interface::RecordStore, values::StoreError},
};

/// The pause between two checks of a store, unless its claims are renewed more often.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The number of check intervals after a stall in which other servers can reconnect and renew their claims: one default lease.
const RECOVERY_INTERVALS: u32 = 3;

/// The time after which a check without a result has failed.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The time for which a failed operation makes a store unhealthy, unless a later write succeeds. A check can miss a fault.
const FAILURE_DURATION: Duration = Duration::from_secs(5);

/// The health of the store of a server. See [`KeyedCallMonitor::store_health`](crate::KeyedCallMonitor::store_health).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct StoreHealth {
    /// The [kind](RecordStore::kind) of the store.
    pub kind: &'static str,
    /// Why the store is unusable, or `None` if it is healthy. The text is for operators, and can contain internal addresses.
    pub error: Option<StoreError>,
    /// The number of operations that have failed since the server started, without the checks.
    pub failed_operations: u64,
}

/// Tracks the health of a store.
#[derive(Debug, Default)]
pub(crate) struct HealthTracker(Mutex<TrackerState>);

#[derive(Debug, Default)]
struct TrackerState {
    failed_check: Option<StoreError>,
    outage: LastingFault,
    failed_operation: Option<(Instant, StoreError)>,
    failed_operations: u64,
    /// The time at which the running or next check is due.
    check_due_at: Option<Instant>,
    /// The last time at which an operation or a check has failed or was slow.
    stalled_at: Option<Instant>,
}

impl HealthTracker {
    pub(crate) fn health(&self, store: &dyn RecordStore) -> StoreHealth {
        let state = self.0.lock();
        let recent = state.failed_operation.as_ref().filter(|(at, _)| at.elapsed() < FAILURE_DURATION);
        let error = state.failed_check.as_ref().or(recent.map(|(_, error)| error));

        StoreHealth { kind: store.kind(), error: error.cloned(), failed_operations: state.failed_operations }
    }

    /// Records the result of an operation that writes to the store.
    pub(crate) fn record_write(&self, result: &Result<(), StoreError>) {
        match result {
            // A store that refuses an expired claim works correctly.
            Ok(()) | Err(StoreError::Fenced) => self.0.lock().failed_operation = None,
            Err(error) => self.record_failure(error),
        }
    }

    /// Logs and records the error of an operation that has no warning of its own.
    pub(crate) fn report_error(&self, error: &StoreError) {
        if let Some(due) = error_due("failed store operation", "", error) {
            tracing::warn!(%error, suppressed = due.suppressed, "an operation of the request store has failed");
        }
        self.record_write(&Err(error.clone()));
    }

    fn record_failure(&self, error: &StoreError) {
        let mut state = self.0.lock();
        state.failed_operation = Some((Instant::now(), error.clone()));
        state.failed_operations += 1;
        state.stalled_at = Some(Instant::now());
    }

    /// Records the end of an operation, which reveals a stall if it was slow.
    pub(crate) fn record_duration(&self, store: &dyn RecordStore, started_at: Instant) {
        if is_slow(store, started_at) {
            self.record_stall();
        }
    }

    pub(crate) fn record_stall(&self) {
        self.0.lock().stalled_at = Some(Instant::now());
    }

    /// Returns whether the holder of a lease that was found expired at `found_at` may still renew it, because the store has stalled
    /// or failed recently. An expired lease proves only that no renewal has arrived.
    ///
    /// The wait has a limit, so that a store that is always slow does not block takeovers.
    pub(crate) fn may_have_delayed_renewals(&self, store: &dyn RecordStore, found_at: Instant) -> bool {
        let recovery = RECOVERY_INTERVALS * check_interval(store);
        let state = self.0.lock();

        let is_stalling = state.check_due_at.is_some_and(|due_at| is_slow(store, due_at));
        let has_stalled = state.stalled_at.is_some_and(|at| at.elapsed() < recovery);
        (is_stalling || has_stalled) && found_at.elapsed() < 2 * recovery
    }

    /// Waits for the next check of the store, makes it, and logs a change of the result.
    pub(crate) async fn check_when_due(&self, store: &Arc<dyn RecordStore>) {
        let due_at = Instant::now() + check_interval(&**store);
        self.0.lock().check_due_at = Some(due_at);
        tokio::time::sleep_until(due_at).await;

        let checked = tokio::time::timeout(CHECK_TIMEOUT, store.check_health()).await;
        let error = checked.unwrap_or_else(|elapsed| Err(StoreError::unavailable(elapsed))).err();
        if error.is_some() || is_slow(&**store, due_at) {
            self.0.lock().stalled_at = Some(Instant::now());
        }

        let (now, mut state) = (Instant::now().into_std(), self.0.lock());
        state.failed_check.clone_from(&error);
        let due =
            if error.is_some() { state.outage.handle_failure(now) } else { state.outage.handle_success(now) };
        drop(state);

        match (due, error) {
            (Some(seconds), Some(error)) => {
                tracing::warn!(store = store.kind(), %error, seconds, "the request store is unhealthy; keyed calls need it, so repair it");
            }
            (Some(seconds), None) => {
                tracing::info!(store = store.kind(), seconds, "the request store has recovered");
            }
            (None, _) => {}
        }
    }
}

/// A stall that lets a lease expire lasts for two renewal intervals, and so delays a check by at least one.
fn check_interval(store: &dyn RecordStore) -> Duration {
    store.renew_interval().unwrap_or(CHECK_INTERVAL).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL)
}

fn is_slow(store: &dyn RecordStore, started_at: Instant) -> bool {
    started_at.elapsed() >= check_interval(store) / 2
}

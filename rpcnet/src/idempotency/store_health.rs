//! The health of a server's store, from periodic checks and from the results of its operations.

use std::{convert::Infallible, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::store::{RecordStore, StoreError};

/// The pause between two checks of a store.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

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
pub(super) struct HealthTracker(Mutex<TrackerState>);

#[derive(Debug, Default)]
struct TrackerState {
    failed_check: Option<StoreError>,
    failed_operation: Option<(Instant, StoreError)>,
    failed_operations: u64,
}

impl HealthTracker {
    pub(super) fn health(&self, store: &dyn RecordStore) -> StoreHealth {
        let state = self.0.lock();
        let recent = state.failed_operation.as_ref().filter(|(at, _)| at.elapsed() < FAILURE_DURATION);
        let error = state.failed_check.as_ref().or(recent.map(|(_, error)| error));

        StoreHealth { kind: store.kind(), error: error.cloned(), failed_operations: state.failed_operations }
    }

    /// Records the result of an operation that writes to the store.
    pub(super) fn record_write(&self, result: &Result<(), StoreError>) {
        match result {
            // A store that refuses an expired claim works correctly.
            Ok(()) | Err(StoreError::Fenced) => self.0.lock().failed_operation = None,
            Err(error) => self.record_failure(error),
        }
    }

    pub(super) fn record_failure(&self, error: &StoreError) {
        let mut state = self.0.lock();
        state.failed_operation = Some((Instant::now(), error.clone()));
        state.failed_operations += 1;
    }

    /// Checks the store while the future is polled, and logs each change of the result.
    pub(super) async fn check_periodically(&self, store: &Arc<dyn RecordStore>) -> Infallible {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;

            let checked = tokio::time::timeout(CHECK_TIMEOUT, store.check_health()).await;
            let error = checked.unwrap_or_else(|elapsed| Err(StoreError::unavailable(elapsed))).err();
            let previous = std::mem::replace(&mut self.0.lock().failed_check, error.clone());

            match (previous, error) {
                (None, Some(error)) => {
                    tracing::warn!(store = store.kind(), %error, "the request store is unhealthy");
                }
                (Some(_), None) => tracing::info!(store = store.kind(), "the request store has recovered"),
                _ => {}
            }
        }
    }
}

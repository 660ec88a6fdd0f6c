//! Releases claims whose reply from Redis was lost. Redis may have recorded such a request as running, although no server runs it.
//! Its retry would wait for the lease, and then get `OutcomeUnknown`.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::{RecordId, RedisInner, StoreError, reply::check_not_fenced};

/// The maximum number of lost claims. The outcome of further ones becomes unknown.
const LOST_CLAIMS_MAX: usize = 16_384;

/// The pause between two attempts to release a claim.
const RELEASE_INTERVAL: Duration = Duration::from_millis(100);

/// The records and tokens of the claims that are not released yet.
#[derive(Debug, Default)]
pub(super) struct LostClaims(Mutex<BTreeSet<(RecordId, Uuid)>>);

impl RedisInner {
    /// Starts a task that tries to release a claim, at most until its record would have expired.
    pub(super) fn release_later(self: &Arc<Self>, record: RecordId, token: Uuid) {
        let mut lost = self.lost_claims.0.lock();
        if lost.len() >= LOST_CLAIMS_MAX {
            tracing::warn!(
                "more than {LOST_CLAIMS_MAX} claims have no reply from Redis: retries of further ones can get `OutcomeUnknown`"
            );
            return;
        }
        lost.insert((record, token));

        let (store, started_at) = (Arc::downgrade(self), Instant::now());
        tokio::spawn(async move {
            while let Some(store) = store.upgrade() {
                let is_released = store.release_lost_claims(record).await.is_ok();
                if is_released
                    || started_at.elapsed()
                        > store.settings.limits.window.saturating_add(store.settings.lease)
                {
                    store.lost_claims.0.lock().remove(&(record, token));
                    return;
                }

                drop(store);
                tokio::time::sleep(RELEASE_INTERVAL).await;
            }
        });
    }

    /// Releases the lost claims of a record. A new claim does this first, because it can be faster than the task.
    pub(super) async fn release_lost_claims(&self, record: RecordId) -> Result<(), StoreError> {
        let lost: Vec<_> =
            self.lost_claims.0.lock().range((record, Uuid::nil())..=(record, Uuid::max())).copied().collect();

        for (record, token) in lost {
            let token_text = token.simple().to_string();
            check_not_fenced(&self.script.invoke("release", Some(record), &[token_text.as_bytes()]).await?)?;
            self.lost_claims.0.lock().remove(&(record, token));
        }
        Ok(())
    }
}

//! Releases claims whose reply from Redis was lost. Redis may have recorded such a request as running, although no server runs it.
//! Its retry would wait for the lease, and then get `OutcomeUnknown`.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::{reply::check_not_fenced, script::RecordScript};
use crate::idempotency::values::{RecordId, StoreError};

/// The maximum number of lost claims. The outcome of further ones becomes unknown.
const LOST_CLAIMS_MAX: usize = 16_384;

/// The pause between two attempts to release a claim.
const RELEASE_INTERVAL: Duration = Duration::from_millis(100);

/// The records and tokens of the claims that are not released yet.
#[derive(Debug, Default)]
pub(super) struct LostClaims(Mutex<BTreeSet<(RecordId, Uuid)>>);

impl LostClaims {
    /// Starts a task that tries to release a claim, at most until its record would have expired.
    pub(super) fn release_later(self: &Arc<Self>, script: &Arc<RecordScript>, record: RecordId, token: Uuid) {
        let mut lost = self.0.lock();
        if lost.len() >= LOST_CLAIMS_MAX {
            tracing::warn!(
                "more than {LOST_CLAIMS_MAX} claims have no reply from Redis: retries of further ones can get `OutcomeUnknown`"
            );
            return;
        }
        lost.insert((record, token));

        let lifetime = script.settings.limits.window.saturating_add(script.settings.lease);
        let (claims, script, started_at) = (Arc::clone(self), Arc::downgrade(script), Instant::now());
        tokio::spawn(async move {
            while let Some(script) = script.upgrade() {
                let is_released = claims.release(&script, record).await.is_ok();
                if is_released || started_at.elapsed() > lifetime {
                    claims.0.lock().remove(&(record, token));
                    return;
                }

                drop(script);
                tokio::time::sleep(RELEASE_INTERVAL).await;
            }
        });
    }

    /// Releases the lost claims of a record. A new claim does this first, because it can be faster than the task.
    pub(super) async fn release(&self, script: &RecordScript, record: RecordId) -> Result<(), StoreError> {
        let lost: Vec<_> =
            self.0.lock().range((record, Uuid::nil())..=(record, Uuid::max())).copied().collect();

        for (record, token) in lost {
            let token_text = token.simple().to_string();
            check_not_fenced(&script.invoke("release", Some(record), &[token_text.as_bytes()]).await?)?;
            self.0.lock().remove(&(record, token));
        }
        Ok(())
    }
}

//! Claims whose response from Redis was lost. Redis may have recorded such a request as running, although no server
//! runs it.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use uuid::Uuid;

use super::RecordId;

/// The tokens of claims whose response was lost. The next claim for the same record reuses the token, so that Redis
/// grants it immediately. Otherwise it would have to wait until the lease expires.
#[derive(Debug, Default)]
pub(super) struct LostClaims(Mutex<BTreeMap<RecordId, String>>);

impl LostClaims {
    /// The maximum number of tokens. Above it, a new token replaces another one, whose request becomes
    /// `OutcomeUnknown` when the lease expires.
    const TOKENS_MAX: usize = 16_384;

    /// Returns the token for a claim. A stored token is returned only once, so that only one of two concurrent claims
    /// can take over the lost one.
    pub(super) fn take_or_create_token(&self, record: RecordId) -> String {
        self.0.lock().remove(&record).unwrap_or_else(|| Uuid::new_v4().simple().to_string())
    }

    pub(super) fn remember_token(&self, record: RecordId, token: String) {
        let mut lost = self.0.lock();
        // The tokens of requests that are never retried would otherwise fill the table permanently.
        if lost.len() >= Self::TOKENS_MAX {
            let next = lost.range(record..).chain(&*lost).next().map(|(next, _)| *next);
            next.map(|next| lost.remove(&next));
        }
        lost.insert(record, token);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_table_accepts_a_new_token() {
        let (lost, max) = (LostClaims::default(), LostClaims::TOKENS_MAX);
        (0..=max as u64).for_each(|id| lost.remember_token(RecordId([id, 0]), "lost".to_owned()));
        assert_eq!(lost.0.lock().len(), max);
        assert_eq!(lost.take_or_create_token(RecordId([max as u64, 0])), "lost");
    }
}

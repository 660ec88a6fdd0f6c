//! Undoes claims whose result did not arrive. Otherwise their requests would count as started, although nothing ran.

use std::time::Duration;

use parking_lot::Mutex;
use rpcnet::store::RecordId;
use tokio::time::Instant;

use super::database::Database;
use crate::{
    error::DatabaseError,
    sql::{array, random_bigint, uuids},
};

/// Later ones are not remembered. In an outage, only the first claims are sent.
const LOST_CLAIMS_MAX: usize = 1024;
/// The time for which a release is repeated, because a delayed claim can arrive after it.
const RELEASE_PERIOD: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct LostClaims(Mutex<Vec<LostClaim>>);

#[derive(Debug, Clone, Copy)]
struct LostClaim {
    record: RecordId,
    token: i64,
    lost_at: Instant,
}

impl LostClaims {
    /// Creates the token of a claim.
    pub(super) fn track(&self, record: RecordId) -> SentClaim<'_> {
        SentClaim { lost_claims: self, record, token: random_bigint(), is_in_doubt: false }
    }

    /// Releases the lost claims of one record, or of all.
    pub(super) async fn release(
        &self,
        database: &Database,
        only: Option<RecordId>,
    ) -> Result<(), DatabaseError> {
        let is_selected = |claim: &LostClaim| only.is_none_or(|record| record == claim.record);
        let claims: Vec<_> = self.0.lock().iter().copied().filter(is_selected).collect();
        if claims.is_empty() {
            return Ok(());
        }

        // A claim that waits for a standby is invisible until that is back, however long this takes.
        let may_arrive_later = database.connections.has_overdue();
        let started_at = Instant::now();

        let ids = uuids(claims.iter().map(|claim| claim.record.to_bits()));
        let tokens = array(claims.iter().map(|claim| claim.token), "bigint");
        database.call(&format!("release({ids}, {tokens})")).await?;

        self.0.lock().retain(|claim| {
            may_arrive_later || !is_selected(claim) || started_at < claim.lost_at + RELEASE_PERIOD
        });
        Ok(())
    }
}

/// A claim whose result has not arrived yet.
pub(super) struct SentClaim<'a> {
    lost_claims: &'a LostClaims,
    record: RecordId,
    pub(super) token: i64,
    /// Whether PostgreSQL may have recorded the claim. It counts as lost if this is true at the drop.
    pub(super) is_in_doubt: bool,
}

impl Drop for SentClaim<'_> {
    fn drop(&mut self) {
        if !self.is_in_doubt {
            return;
        }

        let mut claims = self.lost_claims.0.lock();
        if claims.len() < LOST_CLAIMS_MAX {
            claims.push(LostClaim { record: self.record, token: self.token, lost_at: Instant::now() });
        }
    }
}

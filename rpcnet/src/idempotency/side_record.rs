//! Records that a server reads or writes in its store without running a request.

use super::{
    cache::{IdempotencyCache, KeyedCall},
    key::RequestKey,
    outcome::RequestOutcome,
    pending_claim::now,
    statuses,
    store::{Claim, ClaimResult},
};
use crate::base::{Executed, Status};

impl IdempotencyCache {
    pub(super) fn side_claim(&self, key: RequestKey<'_>, arguments: &[u8]) -> Claim {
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

    /// Returns the state of a record, or `None` if it is missing. The claim is that of a retry that is older than all records.
    pub(super) async fn read_record(&self, claim: Claim) -> Result<Option<ClaimResult>, Status> {
        let age_at_arrival = Some(std::time::Duration::MAX);
        let probe = Claim { age_at_arrival, may_have_run_elsewhere: true, rerun_on_unknown: false, ..claim };

        // A store that keeps its records forever has no reason to reject an old retry.
        let found = self.write_record(&probe, &RequestOutcome::NotExecuted).await?;
        Ok(found.filter(|found| *found != ClaimResult::MaybeForgotten))
    }

    /// Claims a record, and ends it at once. Returns the reply of a store that does not grant the claim.
    pub(super) async fn write_record(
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
        found.map_err(|error| {
            self.store_health.report_error(&error);
            statuses::records_unavailable(&error, Executed::No, self.is_shared())
        })
    }
}

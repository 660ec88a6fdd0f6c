//! The claims of an open durable request. Only a runner starts its runs, and a call waits for them.
//!
//! A caller could otherwise defeat the backoff: an outbox with 10 000 open orders would run them all with each of its rounds.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use super::{
    begin::{KeyedCallAction, begin_with_store},
    call::KeyedCall,
    pending_claim::{Claimant, PendingClaim},
    records::{Records, now},
    statuses::{self, StillOpen},
};
use crate::{
    base::Status,
    idempotency::{
        interface::{Claim, ClaimResult, OpenRequest, RecordState},
        values::{Fingerprint, RequestKey, StoredResponse},
    },
};

/// The time between two reads of the record by a call that waits for a run.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The time within which a runner with room starts a request that is due.
const START_DELAY_MAX: Duration = Duration::from_secs(2);

/// Returns the claim with which a runner takes an open request, or `None` if this process runs or claims it already.
pub(crate) fn resume(
    records: &Arc<Records>,
    key: RequestKey<'_>,
    open: &OpenRequest,
) -> Option<Box<PendingClaim>> {
    // This worker can have been paused until the request has ended and expired. As a retry that is older than all records, the claim
    // then starts nothing.
    let claim = Claim {
        age_at_arrival: Some(Duration::MAX),
        may_have_run_elsewhere: true,
        ..claim_of(records, key, open.fingerprints)
    };

    let call = KeyedCall {
        key,
        arguments: &[],
        canonical_arguments: None,
        retry: None,
        rerun_on_unknown: true,
        turn: None,
    };
    let KeyedCallAction::ClaimFromStore(mut pending) = begin_with_store(records, &call, claim, None) else {
        return None;
    };

    pending.set_claimant(Claimant::Runner);
    Some(pending)
}

/// Waits for the next run of an open request, if it starts before `give_up_at`. Returns its response, or an error if it has none.
pub(crate) async fn wait_for_run(
    records: &Records,
    key: RequestKey<'_>,
    open: StillOpen,
    give_up_at: Instant,
) -> Result<StoredResponse, Status> {
    let Some(run_in) = open.run_in else { return Err(statuses::waits_for_operator()) };
    let claim = claim_of(records, key, open.fingerprints);

    if run_in > give_up_at.saturating_duration_since(now()) {
        return Err(statuses::continued_by_workers());
    }

    let due_at = now() + run_in;
    let mut has_run = false;
    loop {
        let read_at = match records.read_record(&claim).await {
            Ok(RecordState::Responded(response)) => return Ok(response),
            Ok(RecordState::ResponseDiscarded) => {
                return statuses::without_running(ClaimResult::ResponseDiscarded, key.request_id, None);
            }
            Ok(RecordState::Running) => {
                has_run = true;
                now() + POLL_INTERVAL
            }
            Ok(_) if !has_run && now() < due_at + START_DELAY_MAX => due_at.max(now()) + POLL_INTERVAL,
            _ => break,
        };

        if read_at >= give_up_at {
            break;
        }
        tokio::time::sleep_until(read_at.into()).await;
    }
    Err(statuses::continued_by_workers())
}

fn claim_of(records: &Records, key: RequestKey<'_>, [message, value]: [u128; 2]) -> Claim {
    Claim {
        fingerprint: Fingerprint::from_bits(message),
        value_fingerprint: Fingerprint::from_bits(value),
        ..records.side_claim(key, &[])
    }
}

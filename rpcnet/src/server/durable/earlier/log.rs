//! The log of steps, which release 0.2.3 and the stores without journals have kept in further records. It lacks names and values.
//!
//! The response of its first *entry* starts with the time of the first run, as a big-endian number of 16 bytes. Releases with journals
//! write that entry too. Only a server without them has also left a *mark*, which outlasts the entry.

use super::journal::UnixTime;
use crate::{
    base::Status,
    idempotency::{Records, RequestKey, store::RecordState},
    transport::Identity,
};

/// The owner of the records. No client has this name, because it has a control character.
const OWNER: &str = "\0log of steps";

#[derive(Debug)]
pub(super) struct StepLog {
    /// Zero if it is no longer known.
    pub(super) first_run_at: UnixTime,
    /// Whether a server without journals has run the request.
    pub(super) has_mark: bool,
}

/// Returns `None` if the request has no log.
pub(super) async fn read(records: &Records, request: RequestKey<'_>) -> Result<Option<StepLog>, Status> {
    let owner = Identity::new(OWNER);
    let claim_of = |name| {
        let key = RequestKey { caller: Some(&owner), request_id: request.step_id(name), ..request };
        records.side_claim(key, &[])
    };

    // A mark has its name as its arguments.
    let has_mark = records.read_record(&claim_of("mark")).await? == RecordState::OtherArguments;

    let first_run_at = match records.read_record(&claim_of("0")).await? {
        RecordState::Responded(entry) => {
            entry.to_response().payload.first_chunk().map_or(0, |time| u128::from_be_bytes(*time) as u64)
        }
        RecordState::ResponseDiscarded => 0,
        _ if has_mark => 0,
        _ => return Ok(None),
    };
    Ok(Some(StepLog { first_run_at, has_mark }))
}

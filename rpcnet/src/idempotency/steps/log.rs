//! The age and the step ids of a request, in further records of its store.
//!
//! A store without journals has only this log, and so have the requests that release 0.2.3 has stored. Beside a journal, the first entry
//! is its *rollback record*, which a rerun needs if the journal has a gap.
//!
//! - The *entries* are numbered from 0. The response of each has the time of the first run in Unix microseconds, and the ids of steps
//!   that may have run, as big-endian numbers of 16 bytes.
//! - Reruns keep the record of their request beyond the window of its entries. Each one therefore renews a *mark*, which has no
//!   response. A mark without entries shows that they have expired, and not that the request has reached no step.
//!
//! Later releases must find and read these records.

use std::collections::BTreeSet;

use uuid::Uuid;

pub(crate) use super::clock::UnixTime;
use super::statuses;
use crate::{
    base::{ResponseKind, Status},
    call::Response,
    idempotency::{
        interface::{Claim, ClaimResult, RecordState},
        request::{Records, statuses::without_running},
        values::{RequestKey, RequestOutcome, StoredResponse, share_owner},
    },
    transport::Identity,
};

/// The owner of the records. No client has this name, because it has a control character.
const OWNER: &str = "\0log of steps";

/// The name and the arguments of the mark. A store that reads by claiming can leave a record too, but without arguments.
const MARK: &str = "mark";

/// The content of one entry, or of all.
#[derive(Debug)]
pub(crate) struct LoggedSteps {
    pub(crate) first_run_at: UnixTime,
    pub(crate) ids: BTreeSet<Uuid>,
}

/// The log of one request.
pub(crate) struct StepLog<'a> {
    pub(crate) records: &'a Records,
    pub(crate) request: RequestKey<'a>,
}

impl StepLog<'_> {
    /// Reads the log for a rerun. Returns `None` if no run has reached a step.
    pub(crate) async fn load(&self) -> Result<Option<LoggedSteps>, Status> {
        let mut entries = Vec::new();
        loop {
            entries.push(
                match self.records.read_record(&self.claim(&entries.len().to_string(), "")).await? {
                    RecordState::Responded(entry) => LoggedSteps::decode(&entry),
                    RecordState::ResponseDiscarded => LoggedSteps::expired(),
                    _ => break,
                },
            );
        }

        if entries.is_empty() && self.has_mark().await? {
            entries.push(LoggedSteps::expired());
        }
        Ok(entries.into_iter().reduce(LoggedSteps::merge))
    }

    /// Returns whether a server without journals has run the request within the window.
    pub(super) async fn has_mark(&self) -> Result<bool, Status> {
        // Without arguments, so that an interrupted default of `RecordStore::read` cannot leave a mark.
        Ok(self.records.read_record(&self.claim(MARK, "")).await? == RecordState::OtherArguments)
    }

    pub(super) fn rollback_record(&self, steps: &LoggedSteps) -> (Claim, StoredResponse) {
        (self.claim("0", ""), steps.encode())
    }

    /// Returns whether the store still has all records since `time`. It tells that only to the claim of a retry.
    pub(super) async fn has_records_since(&self, time: UnixTime) -> Result<bool, Status> {
        let claim = self.claim("probe", "");
        let retry = Claim { age_at_arrival: Some(time.elapsed()), rerun_on_unknown: false, ..claim };

        let refusal = self.records.write_record(&retry, &RequestOutcome::NotExecuted).await?;
        Ok(matches!(refusal, None | Some(ClaimResult::Full { .. })))
    }

    pub(crate) async fn append(&self, steps: &LoggedSteps) -> Result<(), Status> {
        let entry = RequestOutcome::Responded(steps.encode());
        let mut number = 0_usize;
        loop {
            match self.records.write_record(&self.claim(&number.to_string(), ""), &entry).await? {
                Some(ClaimResult::Responded(_) | ClaimResult::ResponseDiscarded) => number += 1,
                refusal => return self.check_written(refusal),
            }
        }
    }

    /// The first run creates the mark, because a rerun can find the store full.
    pub(crate) async fn renew_mark(&self) -> Result<(), Status> {
        let mark = self.claim(MARK, MARK);
        let mut refusal = self.records.write_record(&mark, &RequestOutcome::Unknown).await?;

        if refusal == Some(ClaimResult::ArgumentsMismatch) {
            self.records.write_record(&self.claim(MARK, ""), &RequestOutcome::NotExecuted).await?;
            refusal = self.records.write_record(&mark, &RequestOutcome::Unknown).await?;
        }
        self.check_written(refusal)
    }

    fn check_written(&self, refusal: Option<ClaimResult>) -> Result<(), Status> {
        match refusal {
            None => Ok(()),
            Some(full @ ClaimResult::Full { .. }) => {
                without_running(full, self.request.request_id, None).map(drop)
            }
            Some(_) => Err(statuses::request_incomplete("an earlier run still holds the log of its steps")),
        }
    }

    fn claim(&self, name: &str, arguments: &str) -> Claim {
        let owner = Identity::new(OWNER);
        let key = RequestKey { caller: Some(&owner), request_id: self.request.step_id(name), ..self.request };

        // In the caller's own share, its responses would displace the entries. The marks in that share limit the number of its logs.
        let entries_owner =
            Identity::new(format!("{OWNER} {}", share_owner(self.request.caller).unwrap_or_default()));
        let share = if name == MARK { self.request.caller } else { Some(&entries_owner) };

        let caller = self.records.secret().caller_id(share);
        Claim { caller, rerun_on_unknown: true, ..self.records.side_claim(key, arguments.as_bytes()) }
    }
}

impl LoggedSteps {
    fn expired() -> Self {
        Self { first_run_at: UnixTime::BEFORE_ALL_RECORDS, ids: BTreeSet::new() }
    }

    fn merge(self, other: Self) -> Self {
        Self { first_run_at: self.first_run_at.min(other.first_run_at), ids: &self.ids | &other.ids }
    }

    fn encode(&self) -> StoredResponse {
        let numbers = [u128::from(self.first_run_at.0)].into_iter().chain(self.ids.iter().map(Uuid::as_u128));
        StoredResponse::new(&Response::new(
            ResponseKind::Ok,
            Vec::from_iter(numbers.flat_map(u128::to_be_bytes)),
        ))
    }

    fn decode(entry: &StoredResponse) -> Self {
        let payload = entry.to_response().payload;
        let mut numbers = payload.as_chunks().0.iter().copied().map(u128::from_be_bytes);
        let first_run_at = UnixTime(numbers.next().unwrap_or_default() as u64);
        Self { first_run_at, ids: numbers.map(Uuid::from_u128).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_of_an_entry_is_fixed() {
        let minute_ago = std::time::UNIX_EPOCH.elapsed().unwrap().as_micros() - 60_000_000;
        let bytes = [&[0][..], &minute_ago.to_be_bytes(), &7_u128.to_be_bytes()].concat();

        let entry = LoggedSteps::decode(&StoredResponse::from_bytes(&bytes).unwrap());
        assert!((59..90).contains(&entry.first_run_at.elapsed().as_secs()));
        assert_eq!(entry.ids, [Uuid::from_u128(7)].into());
    }
}

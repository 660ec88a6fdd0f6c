//! A record store that never fails and forgets nothing.

use std::{collections::BTreeMap, future::ready, time::Duration};

use parking_lot::Mutex;
use rpcnet::store::{Claim, ClaimResult, RecordId, RecordStore, RequestOutcome, StoreFuture};
use tokio::time::Instant;

/// The store has the records of all retries up to this age. A server asks with an older one to read without a claim.
const AGE: Duration = Duration::from_secs(3600);

/// The time after its last renewal at which the claim of a killed worker expires.
const LEASE: Duration = Duration::from_secs(10);

#[derive(Debug)]
enum Record {
    Running { renewed_at: Instant },
    Ended(RequestOutcome),
}

#[derive(Debug)]
pub(super) struct Store {
    records: Mutex<BTreeMap<RecordId, Record>>,
    secret: [u8; 16],
    is_shared: bool,
}

impl Store {
    pub(super) fn shared() -> Self {
        Self { records: Mutex::default(), secret: [u8::MAX; 16], is_shared: true }
    }

    pub(super) fn of_worker(worker: usize) -> Self {
        Self { records: Mutex::default(), secret: (worker as u128).to_le_bytes(), is_shared: false }
    }
}

impl RecordStore for Store {
    fn secret(&self) -> [u8; 16] {
        self.secret
    }

    fn renew_interval(&self) -> Option<Duration> {
        self.is_shared.then_some(Duration::from_secs(1))
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        let mut records = self.records.lock();
        let may_be_in_other_store = claim.may_have_run_elsewhere && !self.is_shared;

        let result = match records.get(&claim.record) {
            Some(Record::Running { renewed_at }) if !self.is_shared || renewed_at.elapsed() < LEASE => {
                ClaimResult::InFlight { retry_after: Duration::from_millis(10) }
            }
            Some(Record::Ended(RequestOutcome::Responded(response))) => {
                ClaimResult::Responded(response.clone())
            }
            Some(_) => ClaimResult::OutcomeUnknown,
            None if may_be_in_other_store || claim.first_attempt_age().is_some_and(|age| age > AGE) => {
                ClaimResult::MaybeForgotten
            }
            None => {
                records.insert(claim.record, Record::Running { renewed_at: Instant::now() });
                ClaimResult::Run { fence: 1, is_rerun: false }
            }
        };
        Box::pin(ready(Ok(result)))
    }

    fn renew(&self, record: RecordId, _: u64) -> StoreFuture<'_, ()> {
        if let Some(Record::Running { renewed_at }) = self.records.lock().get_mut(&record) {
            *renewed_at = Instant::now();
        }
        Box::pin(ready(Ok(())))
    }

    fn finish<'a>(&'a self, record: RecordId, _: u64, outcome: &'a RequestOutcome) -> StoreFuture<'a, ()> {
        let mut records = self.records.lock();
        if matches!(outcome, RequestOutcome::NotExecuted) {
            records.remove(&record);
        } else if let Some(running @ Record::Running { .. }) = records.get_mut(&record) {
            *running = Record::Ended(outcome.clone());
        }
        Box::pin(ready(Ok(())))
    }
}

//! A record store that never fails and forgets nothing.

use std::{collections::BTreeMap, future::ready, time::Duration};

use parking_lot::Mutex;
use rpcnet::store::{Claim, ClaimResult, RecordId, RecordStore, RequestOutcome, StoreFuture};

/// The store has the records of all retries up to this age. A server asks with an older one to read without a claim.
const AGE: Duration = Duration::from_secs(3600);

/// No worker of a run is killed, so claims need not expire.
#[derive(Debug)]
pub(super) struct Store {
    /// `None` while the request is running.
    outcomes: Mutex<BTreeMap<RecordId, Option<RequestOutcome>>>,
    secret: [u8; 16],
    is_shared: bool,
}

impl Store {
    pub(super) fn shared() -> Self {
        Self { outcomes: Mutex::default(), secret: [u8::MAX; 16], is_shared: true }
    }

    pub(super) fn of_worker(worker: usize) -> Self {
        Self { outcomes: Mutex::default(), secret: (worker as u128).to_le_bytes(), is_shared: false }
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
        let mut outcomes = self.outcomes.lock();
        let may_be_in_other_store = claim.may_have_run_elsewhere && !self.is_shared;

        let result = match outcomes.get(&claim.record) {
            Some(None) => ClaimResult::InFlight { retry_after: Duration::from_millis(10) },
            Some(Some(RequestOutcome::Responded(response))) => ClaimResult::Responded(response.clone()),
            Some(Some(_)) => ClaimResult::OutcomeUnknown,
            None if may_be_in_other_store || claim.first_attempt_age().is_some_and(|age| age > AGE) => {
                ClaimResult::MaybeForgotten
            }
            None => {
                outcomes.insert(claim.record, None);
                ClaimResult::Run { fence: 1, is_rerun: false }
            }
        };
        Box::pin(ready(Ok(result)))
    }

    fn finish<'a>(&'a self, record: RecordId, _: u64, outcome: &'a RequestOutcome) -> StoreFuture<'a, ()> {
        let mut outcomes = self.outcomes.lock();
        if matches!(outcome, RequestOutcome::NotExecuted) {
            outcomes.remove(&record);
        } else if let Some(running @ None) = outcomes.get_mut(&record) {
            *running = Some(outcome.clone());
        }
        Box::pin(ready(Ok(())))
    }
}

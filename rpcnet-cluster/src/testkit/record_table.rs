//! The records of a `TestStore`, with the leases and fences of the shared stores.

use std::{collections::BTreeMap, time::Duration};

use rpcnet::{
    CacheLimits,
    store::{
        Claim, ClaimResult, Fingerprint, JournalEntry, RecordId, RecordState, RequestOutcome, StoreError,
        StoredResponse,
    },
};
use tokio::time::Instant;

/// The default of Redis and PostgreSQL.
pub(super) const LEASE: Duration = Duration::from_secs(3);

/// The time between two claims of a request that is running in another process, as with PostgreSQL.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct RecordTable {
    pub(super) window: Duration,
    pub(super) is_full: bool,
    records: BTreeMap<RecordId, Record>,
    last_fence: u64,
    pub(super) lost_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Record {
    fingerprint: Fingerprint,
    value_fingerprint: Fingerprint,
    fence: u64,
    /// The end of the lease while the request runs, and then the end of the request.
    ends_at: Instant,
    response: Option<StoredResponse>,
    pub(super) journal: Vec<Vec<u8>>,
}

impl RecordTable {
    pub(super) fn new() -> Self {
        Self {
            window: CacheLimits::default().window,
            is_full: false,
            records: BTreeMap::new(),
            last_fence: 0,
            lost_at: None,
        }
    }

    pub(super) fn len(&mut self) -> usize {
        self.remove_expired();
        self.records.len()
    }

    pub(super) fn lose_records(&mut self) {
        self.records.clear();
        self.lost_at = Some(Instant::now());
    }

    pub(super) fn find(&mut self, id: RecordId) -> Option<&mut Record> {
        self.records.get_mut(&id).filter(|record| record.ends_at.elapsed() <= self.window)
    }

    fn held(&mut self, id: RecordId, fence: u64) -> Result<&mut Record, StoreError> {
        self.find(id).filter(|record| record.fence == fence).ok_or(StoreError::Fenced)
    }

    pub(super) fn read(&mut self, claim: &Claim) -> RecordState {
        match self.find(claim.record) {
            None => RecordState::Missing,
            Some(record)
                if record.fingerprint != claim.fingerprint
                    && record.value_fingerprint != claim.value_fingerprint =>
            {
                RecordState::OtherArguments
            }
            Some(Record { response: Some(response), .. }) => RecordState::Responded(response.clone()),
            Some(record) if Instant::now() < record.ends_at => RecordState::Running,
            Some(_) => RecordState::OutcomeUnknown,
        }
    }

    /// `may_be_in_other_store` is true for a retry whose record can be in the store of another worker.
    pub(super) fn claim(&mut self, claim: &Claim, may_be_in_other_store: bool) -> ClaimResult {
        let complete_for = self.lost_at.map_or(self.window, |time| time.elapsed().min(self.window));
        let may_have_run =
            may_be_in_other_store || claim.first_attempt_age().is_some_and(|age| age >= complete_for);

        match self.read(claim) {
            RecordState::Missing if may_have_run && !claim.rerun_on_unknown => ClaimResult::MaybeForgotten,
            RecordState::Missing if self.is_full && !(claim.is_step && self.has_journal()) => {
                ClaimResult::Full { retry_after: LEASE, caller_limit_reached: false }
            }
            RecordState::Missing => ClaimResult::Run { fence: self.start(claim), is_rerun: may_have_run },
            RecordState::OtherArguments => ClaimResult::ArgumentsMismatch,
            RecordState::Responded(response) => ClaimResult::Responded(response),
            RecordState::Running => ClaimResult::InFlight { retry_after: POLL_INTERVAL },
            _ if claim.rerun_on_unknown && !claim.defers_takeover => {
                ClaimResult::Run { fence: self.start(claim), is_rerun: true }
            }
            _ => ClaimResult::OutcomeUnknown,
        }
    }

    pub(super) fn renew(&mut self, id: RecordId, fence: u64) -> Result<(), StoreError> {
        self.held(id, fence)?.ends_at = Instant::now() + LEASE;
        Ok(())
    }

    pub(super) fn write_journal(&mut self, entry: &JournalEntry) -> Result<(), StoreError> {
        let Record { response: None, journal, .. } = self.held(entry.record, entry.fence)? else {
            return Err(StoreError::Fenced);
        };
        match journal.get_mut(usize::from(entry.index)) {
            Some(replaced) => replaced.clone_from(&entry.bytes),
            None => journal.push(entry.bytes.clone()),
        }

        let Some((claim, response)) = &entry.rollback_record else { return Ok(()) };
        self.records.remove(&claim.record);
        let fence = self.start(claim);
        self.finish(claim.record, fence, &RequestOutcome::Responded(response.clone()))
    }

    fn has_journal(&mut self) -> bool {
        self.remove_expired();
        self.records.values().any(|record| !record.journal.is_empty())
    }

    pub(super) fn finish(
        &mut self,
        id: RecordId,
        fence: u64,
        outcome: &RequestOutcome,
    ) -> Result<(), StoreError> {
        let record = self.held(id, fence)?;
        if record.response.is_some() {
            return Ok(());
        }

        record.ends_at = Instant::now();
        match outcome {
            RequestOutcome::Responded(response) => {
                (record.response, record.journal) = (Some(response.clone()), Vec::new());
            }
            RequestOutcome::Unknown => {}
            RequestOutcome::NotExecuted => drop(self.records.remove(&id)),
        }
        Ok(())
    }

    /// Records a request as running, and returns its fence.
    fn start(&mut self, claim: &Claim) -> u64 {
        /// The number of claims after which the expired records are freed.
        const CLAIMS_PER_SWEEP: u64 = 4096;

        self.last_fence += 1;
        let (fence, ends_at) = (self.last_fence, Instant::now() + LEASE);
        if fence.is_multiple_of(CLAIMS_PER_SWEEP) {
            self.remove_expired();
        }

        if let Some(record) = self.find(claim.record) {
            (record.fence, record.ends_at) = (fence, ends_at);
        } else {
            let Claim { fingerprint, value_fingerprint, .. } = *claim;
            self.records.insert(
                claim.record,
                Record {
                    fingerprint,
                    value_fingerprint,
                    fence,
                    ends_at,
                    response: None,
                    journal: Vec::new(),
                },
            );
        }
        fence
    }

    fn remove_expired(&mut self) {
        self.records.retain(|_, record| record.ends_at.elapsed() <= self.window);
    }
}

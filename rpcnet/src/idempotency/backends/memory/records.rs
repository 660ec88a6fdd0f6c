//! Records, journals and open requests in memory, with the leases and fences of the shared stores.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{
    listing,
    open_requests::{OpenRequests, Row},
};
use crate::idempotency::{
    interface::{
        Claim, ClaimResult, DURABLE_RESULT_KEPT_MIN, Demand, DurableRequest, EndedRequest, JournalEntry,
        NextRun, OpenRequest, OpenSummary, RecordState, RequestQuery, RequestRow,
    },
    values::{CacheLimits, Fingerprint, RecordId, RequestOutcome, RequestState, StoreError, StoredResponse},
};

/// The time between two claims of a request that is running in another process, as with PostgreSQL.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The content of the store for development, and of the `TestStore` of `rpcnet-cluster`. Its methods are those of a store, without
/// their futures.
#[derive(Debug)]
pub struct MemoryRecords {
    /// The time for which a record is kept after its request has ended.
    pub window: Duration,
    /// Whether new requests are rejected for lack of room.
    pub is_full: bool,
    lease: Duration,
    records: BTreeMap<RecordId, Record>,
    open: OpenRequests,
    last_fence: u64,
    pub(super) lost_at: Option<Instant>,
}

#[derive(Debug)]
struct Record {
    fingerprint: Fingerprint,
    value_fingerprint: Fingerprint,
    fence: u64,
    /// The end of the lease while the request runs, and then the end of the request.
    ends_at: Instant,
    /// Whether the last run has not reported its end.
    is_running: bool,
    is_durable: bool,
    is_open: bool,
    response: Option<StoredResponse>,
    journal: Vec<Vec<u8>>,
    ended_request: Option<Arc<DurableRequest>>,
    cancellation: Option<Box<Cancellation>>,
}

/// The state in which an operator has ended a request.
#[derive(Debug)]
struct Cancellation {
    row: Row,
    operator: String,
    journal: Vec<Vec<u8>>,
}

impl Record {
    fn is_kept(&self, window: Duration) -> bool {
        let has_durable_result = self.is_durable && self.response.is_some();
        let kept_for = if has_durable_result { window.max(DURABLE_RESULT_KEPT_MIN) } else { window };

        self.is_open || self.ends_at.elapsed() <= kept_for
    }

    fn has_claim(&self, now: Instant) -> bool {
        self.is_running && now < self.ends_at
    }

    fn fingerprints(&self) -> [u128; 2] {
        [self.fingerprint.to_bits(), self.value_fingerprint.to_bits()]
    }
}

impl MemoryRecords {
    /// The default lease of Redis and PostgreSQL.
    pub const LEASE: Duration = Duration::from_secs(3);

    /// Creates an empty store whose claims are valid for `lease` without a renewal.
    pub fn new(lease: Duration) -> Self {
        Self {
            window: CacheLimits::default().window,
            is_full: false,
            lease,
            records: BTreeMap::new(),
            open: OpenRequests::default(),
            last_fence: 0,
            lost_at: None,
        }
    }

    /// Returns the number of records.
    pub fn count(&mut self) -> usize {
        self.remove_expired();
        self.records.len()
    }

    /// Returns the number of open durable requests.
    pub fn open_count(&self) -> usize {
        self.open.len()
    }

    /// Returns the size of the responses, the journals and the arguments. It reads all records.
    pub(super) fn bytes(&self) -> usize {
        let size = |record: &Record| {
            record.response.as_ref().map_or(0, StoredResponse::len)
                + record.journal.iter().map(Vec::len).sum::<usize>()
                + record.ended_request.as_ref().map_or(0, |request| request.arguments.len())
        };
        self.records.values().map(size).sum::<usize>() + self.open.bytes()
    }

    /// Removes all records, and rejects the marked retries of earlier calls from now on.
    pub fn lose_records(&mut self) {
        self.records.clear();
        self.open = OpenRequests::default();
        self.lost_at = Some(Instant::now());
    }

    /// See [`JournalStore::time_since_loss`](crate::store::JournalStore::time_since_loss).
    pub fn time_since_loss(&self) -> Option<Duration> {
        self.lost_at.map(|time| time.elapsed())
    }

    /// See [`JournalStore::read_journal`](crate::store::JournalStore::read_journal).
    pub fn read_journal(&mut self, id: RecordId) -> Vec<Vec<u8>> {
        self.find(id).map(|record| record.journal.clone()).unwrap_or_default()
    }

    /// See [`DurableStore::find_open`](crate::workspace::DurableStore::find_open).
    pub fn find_open(&self, id: RecordId) -> Option<OpenRequest> {
        self.open.find(Instant::now(), id, self.records.get(&id)?.fingerprints())
    }

    /// See [`DurableStore::find_ended`](crate::workspace::DurableStore::find_ended).
    pub fn find_ended(&mut self, id: RecordId) -> Option<EndedRequest> {
        let record = self.find(id)?;
        let arguments = record.ended_request.as_ref()?.arguments.clone();
        Some(EndedRequest { arguments, fingerprints: record.fingerprints() })
    }

    /// See [`DurableStore::take_due`](crate::workspace::DurableStore::take_due).
    pub fn take_due(&mut self, cluster: &str, demands: &[Demand]) -> Vec<OpenRequest> {
        let now = Instant::now();
        let mut taken = Vec::new();

        for demand in demands {
            let taken_max = taken.len() + demand.room;
            while taken.len() < taken_max
                && let Some(id) = self.open.first_due(now, cluster, demand)
            {
                self.open.postpone(id, now + Self::LEASE);

                let record = &self.records[&id];
                if record.has_claim(now) {
                    continue;
                }
                let has_new_crash = record.is_running && self.open.count_crash(id, record.fence);
                taken.extend(self.find_open(id).map(|open| OpenRequest { has_new_crash, ..open }));
            }
        }
        taken
    }

    /// See [`DurableStore::schedule`](crate::workspace::DurableStore::schedule).
    pub fn schedule(&mut self, id: RecordId, next: &NextRun) {
        self.open.schedule(Instant::now(), id, next);
    }

    /// See [`DurableStore::summarize`](crate::workspace::DurableStore::summarize).
    pub fn summarize(&self, cluster: &str) -> Vec<OpenSummary> {
        listing::summarize(Instant::now(), self.open.rows().filter(|row| row.request.cluster == cluster))
    }

    /// See [`DurableStore::list`](crate::workspace::DurableStore::list).
    pub fn list(&mut self, query: &RequestQuery) -> Vec<RequestRow> {
        self.remove_expired();
        let now = Instant::now();
        let record_of = |row: &Row| &self.records[&row.position().record];

        let open = self.open.rows().map(|row| (row, row.state(record_of(row).has_claim(now))));
        let cancelled = self.records.values().filter_map(|record| record.cancellation.as_deref());
        let mut found =
            Vec::from_iter(open.chain(cancelled.map(|ended| (&ended.row, RequestState::Cancelled))));

        found.retain(|(row, state)| listing::matches(query, now, row, *state));
        found.sort_by_key(|(row, _)| row.position());
        found.truncate(query.limit);

        let to_listed = |(row, state): (&Row, RequestState)| {
            let record = record_of(row);
            let mut listed = row.to_listed(now, state, record.fingerprints());
            if let Some(ended) = &record.cancellation {
                (listed.cancelled_by, listed.last_journal) =
                    (Some(ended.operator.clone()), ended.journal.clone());
            }
            listed
        };
        found.into_iter().map(to_listed).collect()
    }

    /// See [`DurableStore::make_due`](crate::workspace::DurableStore::make_due).
    pub fn make_due(&mut self, id: RecordId) -> bool {
        self.open.make_due(id)
    }

    /// See [`DurableStore::cancel`](crate::workspace::DurableStore::cancel).
    pub fn cancel(&mut self, id: RecordId, operator: &str) -> bool {
        let (Some(row), Some(record)) = (self.open.take(id), self.records.get_mut(&id)) else { return false };

        self.last_fence += 1;
        (record.fence, record.ends_at) = (self.last_fence, Instant::now());
        (record.is_running, record.is_open) = (false, false);
        record.response = Some(StoredResponse::cancellation());
        record.ended_request = Some(Arc::clone(&row.request));

        let journal = std::mem::take(&mut record.journal);
        record.cancellation = Some(Box::new(Cancellation { row, operator: operator.to_owned(), journal }));
        true
    }

    fn find(&mut self, id: RecordId) -> Option<&mut Record> {
        self.records.get_mut(&id).filter(|record| record.is_kept(self.window))
    }

    fn held(&mut self, id: RecordId, fence: u64) -> Result<&mut Record, StoreError> {
        self.find(id).filter(|record| record.fence == fence).ok_or(StoreError::Fenced)
    }

    /// See [`RecordStore::read`](crate::store::RecordStore::read).
    pub fn read(&mut self, claim: &Claim) -> RecordState {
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

    /// See [`RecordStore::claim`](crate::store::RecordStore::claim). `may_be_in_other_store` is true for a retry whose record can be in the store of another worker.
    pub fn claim(&mut self, claim: &Claim, may_be_in_other_store: bool) -> ClaimResult {
        let complete_for = self.lost_at.map_or(self.window, |time| time.elapsed().min(self.window));
        let may_have_run =
            may_be_in_other_store || claim.first_attempt_age().is_some_and(|age| age >= complete_for);

        match self.read(claim) {
            RecordState::Missing if may_have_run && !claim.rerun_on_unknown => ClaimResult::MaybeForgotten,
            RecordState::Missing if self.is_full && !(claim.is_step && self.has_journal()) => {
                ClaimResult::Full { retry_after: Self::LEASE, caller_limit_reached: false }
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

    /// See [`RecordStore::renew`](crate::store::RecordStore::renew).
    pub fn renew(&mut self, id: RecordId, fence: u64) -> Result<(), StoreError> {
        self.held(id, fence)?.ends_at = Instant::now() + self.lease;
        Ok(())
    }

    /// See [`JournalStore::write_journal`](crate::store::JournalStore::write_journal).
    pub fn write_journal(&mut self, entry: &JournalEntry) -> Result<(), StoreError> {
        let Record { response: None, journal, is_open, .. } = self.held(entry.record, entry.fence)? else {
            return Err(StoreError::Fenced);
        };
        match journal.get_mut(usize::from(entry.index)) {
            Some(replaced) => replaced.clone_from(&entry.bytes),
            None => journal.push(entry.bytes.clone()),
        }

        if let Some(request) = &entry.opens
            && !std::mem::replace(is_open, true)
        {
            self.open.insert(Instant::now(), entry.record, request, Instant::now() + Self::LEASE);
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

    /// See [`RecordStore::finish`](crate::store::RecordStore::finish).
    pub fn finish(&mut self, id: RecordId, fence: u64, outcome: &RequestOutcome) -> Result<(), StoreError> {
        let record = self.held(id, fence)?;
        if record.response.is_some() {
            return Ok(());
        }

        record.ends_at = Instant::now();
        record.is_running = false;
        match outcome {
            RequestOutcome::Responded(response) => {
                (record.response, record.journal) = (Some(response.clone()), Vec::new());
                record.is_open = false;
            }
            RequestOutcome::Unknown => return Ok(()),
            RequestOutcome::NotExecuted => drop(self.records.remove(&id)),
        }

        if let (Some(row), Some(record)) = (self.open.take(id), self.records.get_mut(&id)) {
            record.ended_request = Some(row.request);
        }
        Ok(())
    }

    /// Records a request as running, and returns its fence.
    fn start(&mut self, claim: &Claim) -> u64 {
        /// The number of claims after which the expired records are freed.
        const CLAIMS_PER_SWEEP: u64 = 4096;

        self.last_fence += 1;
        let (fence, ends_at) = (self.last_fence, Instant::now() + self.lease);
        if fence.is_multiple_of(CLAIMS_PER_SWEEP) {
            self.remove_expired();
        }

        if let Some(record) = self.find(claim.record) {
            (record.fence, record.ends_at) = (fence, ends_at);
            record.is_running = true;
            record.is_durable |= claim.is_durable;
        } else {
            let Claim { fingerprint, value_fingerprint, .. } = *claim;
            self.records.insert(
                claim.record,
                Record {
                    fingerprint,
                    value_fingerprint,
                    fence,
                    ends_at,
                    is_running: true,
                    is_durable: claim.is_durable,
                    is_open: false,
                    response: None,
                    journal: Vec::new(),
                    ended_request: None,
                    cancellation: None,
                },
            );
        }
        fence
    }

    fn remove_expired(&mut self) {
        self.records.retain(|_, record| record.is_kept(self.window));
    }
}

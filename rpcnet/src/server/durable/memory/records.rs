//! Records and durable requests in memory, with the leases and fences of the shared stores.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::{
    listing,
    requests::{Requests, Row},
};
use crate::idempotency::{
    CacheLimits, ClaimedRequest, DURABLE_RESULT_KEPT_MIN, Demand, DurableRequest, FoundRequest, FoundState,
    OpenSummary, Opened, RequestFacts, RequestQuery, RequestRow, RunHistory, StepRow, StepWrite, Stop,
    WriteKind, Written,
    store::{Claim, ClaimResult, RecordId, RecordState, RequestOutcome, StoreError, StoredResponse},
};

/// The time between two claims of a request that is running in another process, as with PostgreSQL.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The least time until a runner looks again at a request that it could not claim.
const LOOK_AGAIN_MIN: Duration = Duration::from_millis(500);

/// The content of the store for development, and of the `TestStore` of `rpcnet-cluster`. Its methods are those of a store, without
/// their futures.
#[derive(Debug)]
pub struct MemoryRecords {
    /// The time for which a record is kept after its request has ended.
    pub window: Duration,
    /// Whether new requests are rejected for lack of room.
    pub is_full: bool,
    /// Whether each run loses its claim when it has stored a new value.
    pub interrupts_runs: bool,
    lease: Duration,
    records: BTreeMap<RecordId, Record>,
    pub(super) requests: Requests,
    last_fence: u64,
    pub(super) lost_at: Option<Instant>,
}

#[derive(Debug)]
struct Record {
    fingerprints: [u128; 2],
    fence: u64,
    /// The fence before a cancel with an undo, until the next claim.
    cancelled_fence: Option<u64>,
    /// The end of the lease while the request runs, and then the end of the request.
    ends_at: Instant,
    /// Whether the last run has not reported its end.
    is_running: bool,
    is_durable: bool,
    response: Option<StoredResponse>,
}

impl Record {
    fn is_kept(&self, window: Duration) -> bool {
        match (self.is_durable, &self.response) {
            (true, None) => true,
            (true, Some(_)) => self.ends_at.elapsed() <= window.max(DURABLE_RESULT_KEPT_MIN),
            (false, _) => self.ends_at.elapsed() <= window,
        }
    }

    fn has_claim(&self, now: Instant) -> bool {
        self.is_running && now < self.ends_at
    }
}

impl MemoryRecords {
    /// The default lease of Redis and PostgreSQL.
    pub const LEASE: Duration = Duration::from_secs(3);

    /// The lease in the store of one process, whose claims no other process can take over.
    pub const ENDLESS_LEASE: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

    /// Creates an empty store whose claims are valid for `lease` without a renewal.
    pub fn new(lease: Duration) -> Self {
        Self {
            window: CacheLimits::default().window,
            is_full: false,
            interrupts_runs: false,
            lease,
            records: BTreeMap::new(),
            requests: Requests::default(),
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
        self.open_rows().count()
    }

    /// Removes all records, and rejects the marked retries of earlier calls from now on.
    pub fn lose_records(&mut self) {
        self.records.clear();
        self.requests = Requests::default();
        self.lost_at = Some(Instant::now());
    }

    /// See [`RecordStore::read`](crate::store::RecordStore::read).
    pub fn read(&mut self, claim: &Claim) -> RecordState {
        let [message, value] = fingerprints_of(claim);

        match self.find(claim.record) {
            None => RecordState::Missing,
            Some(record) if record.fingerprints[0] != message && record.fingerprints[1] != value => {
                RecordState::OtherArguments
            }
            Some(Record { response: Some(response), .. }) => RecordState::Responded(response.clone()),
            Some(record) if record.has_claim(Instant::now()) => RecordState::Running,
            Some(_) => RecordState::OutcomeUnknown,
        }
    }

    /// See [`RecordStore::claim`](crate::store::RecordStore::claim). `may_be_in_other_store` is true for a retry whose record can be in
    /// the store of another worker.
    pub fn claim(&mut self, claim: &Claim, may_be_in_other_store: bool) -> ClaimResult {
        let may_have_run = may_be_in_other_store || self.may_have_forgotten(claim);
        let takes_over =
            claim.rerun_on_unknown && !claim.defers_takeover && !self.requests.is_open(claim.record);

        match self.read(claim) {
            RecordState::Missing if may_have_run && !claim.rerun_on_unknown => ClaimResult::MaybeForgotten,
            RecordState::Missing if !self.has_room_for(claim) => {
                ClaimResult::Full { retry_after: Self::LEASE, caller_limit_reached: false }
            }
            RecordState::Missing => ClaimResult::Run { fence: self.start(claim), is_rerun: may_have_run },
            RecordState::OtherArguments => ClaimResult::ArgumentsMismatch,
            RecordState::Responded(response) => ClaimResult::Responded(response),
            RecordState::Running => ClaimResult::InFlight { retry_after: POLL_INTERVAL },
            _ if takes_over => ClaimResult::Run { fence: self.start(claim), is_rerun: true },
            _ => ClaimResult::OutcomeUnknown,
        }
    }

    /// See [`RecordStore::renew`](crate::store::RecordStore::renew).
    pub fn renew(&mut self, id: RecordId, fence: u64) -> Result<(), StoreError> {
        let ends_at = Instant::now() + self.lease;

        let record = self.held(id, fence)?;
        if record.is_running {
            record.ends_at = ends_at;
        }
        Ok(())
    }

    /// See [`RecordStore::finish`](crate::store::RecordStore::finish).
    pub fn finish(&mut self, id: RecordId, fence: u64, outcome: &RequestOutcome) -> Result<(), StoreError> {
        let record = self.held(id, fence)?;
        if record.response.is_some() {
            return Ok(());
        }

        (record.ends_at, record.is_running) = (Instant::now(), false);
        match outcome {
            RequestOutcome::Responded(response) => {
                record.response = Some(response.clone());
                self.requests.update(id, |row| (row.run_at, row.has_ended) = (None, true));
            }
            RequestOutcome::Unknown => {}
            RequestOutcome::NotExecuted => drop(self.records.remove(&id)),
        }
        Ok(())
    }

    pub(super) fn open(
        &mut self,
        claim: &Claim,
        request: &DurableRequest,
        adopts: Option<u64>,
        may_be_in_other_store: bool,
    ) -> Opened {
        let (now, id) = (Instant::now(), claim.record);
        let is_adoptable = |record: &Record| {
            Some(record.fence) == adopts
                && !record.is_durable
                && record.response.is_none()
                && !record.has_claim(now)
        };

        match self.find(id).map(|record| is_adoptable(record)) {
            Some(true) => {}
            Some(false) => return Opened::Exists,
            None if adopts.is_some() => return Opened::Exists,
            None if may_be_in_other_store || self.may_have_forgotten(claim) => return Opened::MaybeForgotten,
            None if !self.has_room_for(claim) => return Opened::Full,
            None => {}
        }

        let fence = self.start(claim);
        self.records.entry(id).and_modify(|record| record.is_durable = true);
        self.requests.insert(now, id, request, now + Self::LEASE);
        Opened::Claimed(fence)
    }

    pub(super) fn find_request(&mut self, id: RecordId) -> Option<FoundRequest> {
        self.find(id)?;
        let (now, record, row) = (Instant::now(), &self.records[&id], self.requests.get(id));

        let state = match (&record.response, row) {
            (Some(response), _) => FoundState::Responded(Some(response.clone())),
            (None, Some(row)) if row.cancelled_by.is_some() => {
                FoundState::Responded(Some(StoredResponse::cancellation()))
            }
            (None, Some(row)) => FoundState::Open {
                last_step: row.last_step(),
                run_in: row.run_in(now),
                failures: row.history.failures,
                stop: row.stop.clone(),
            },
            (None, None) => FoundState::Unfinished(record.fence),
        };
        Some(FoundRequest {
            fingerprints: Some(record.fingerprints),
            arguments: row.map(|row| row.request.arguments.clone()),
            is_running: record.has_claim(now),
            state,
        })
    }

    pub(super) fn take_due(
        &mut self,
        cluster: &str,
        demands: &[Demand],
        expired_before: Option<Instant>,
    ) -> Vec<ClaimedRequest> {
        let now = Instant::now();
        let mut taken = Vec::new();

        for demand in demands {
            let taken_max = taken.len() + demand.room;
            while taken.len() < taken_max
                && let Some(id) = self.requests.first_due(now, cluster, demand)
            {
                taken.extend(self.take(id, expired_before));

                let look_again_at = self.records[&id].ends_at.clamp(now + LOOK_AGAIN_MIN, now + Self::LEASE);
                self.requests.update(id, |row| row.run_at = Some(look_again_at));
            }
        }
        taken
    }

    /// Claims an open request, unless its last run has a claim that has not expired before `expired_before`.
    pub(super) fn take(&mut self, id: RecordId, expired_before: Option<Instant>) -> Option<ClaimedRequest> {
        let (now, record) = (Instant::now(), self.records.get_mut(&id)?);
        let has_crashed = record.is_running;
        if !self.requests.is_open(id)
            || has_crashed && expired_before.is_none_or(|time| time < record.ends_at)
        {
            return None;
        }

        self.last_fence += 1;
        (record.fence, record.ends_at, record.is_running) = (self.last_fence, now + self.lease, true);
        record.cancelled_fence = None;

        self.requests.update(id, |row| {
            let value_count = row.steps.iter().filter(|step| step.value.is_some()).count();
            if value_count > std::mem::replace(&mut row.value_count, value_count) {
                row.history.crashes = 0;
            }
            row.history.crashes += u32::from(has_crashed);

            ClaimedRequest {
                record: id,
                fence: record.fence,
                request: row.request.clone(),
                history: row.history_at(now),
                stop: row.stop.clone(),
                has_crashed,
                is_cancelled: row.cancelled_by.is_some(),
                facts: row.facts,
                steps: Some(row.steps.clone()),
            }
        })
    }

    pub(super) fn write(&mut self, write: &StepWrite) -> Result<Written, StoreError> {
        let StepWrite { record: id, mut fence, ref steps, ref kind } = *write;
        if matches!(kind, WriteKind::DelayUndo | WriteKind::ReleaseToUndo) {
            let record = self.find(id).filter(|record| record.cancelled_fence == Some(fence));
            fence = record.ok_or(StoreError::Fenced)?.fence;
        }

        let record = self.held(id, fence)?;
        let has_response = record.response.is_some();
        if !has_response && !record.is_running {
            return Err(StoreError::Fenced);
        }

        let has_new_value =
            self.requests.update(id, |row| store_steps(row, steps)).ok_or(StoreError::Fenced)?;
        if has_response {
            return Ok(Written::AfterResponse);
        }

        let now = Instant::now();
        match kind {
            WriteKind::Progress | WriteKind::Marks | WriteKind::Respond(_)
                if self.interrupts_runs && has_new_value =>
            {
                self.finish(id, fence, &RequestOutcome::Unknown)?;
                self.requests.update(id, |row| row.run_at = row.run_at.and(Some(now)));
                return Err(StoreError::Fenced);
            }
            WriteKind::Progress | WriteKind::Marks => {}
            WriteKind::Facts(facts) => {
                self.requests.update(id, |row| {
                    row.facts = RequestFacts { holds: false, adds_undo: false, ..*facts };
                    row.request.has_undo |= facts.adds_undo;
                    row.run_at.take_if(|_| facts.holds);
                });
            }
            WriteKind::Respond(response) => {
                self.finish(id, fence, &RequestOutcome::Responded(response.clone()))?;
            }
            WriteKind::Release(next) => {
                self.finish(id, fence, &RequestOutcome::Unknown)?;
                self.requests.update(id, |row| {
                    row.run_at = row.run_at.and(next.run_in).map(|delay| now + delay);
                    (row.history, row.stop) = (next.history, next.stop.clone());
                });
            }
            WriteKind::DelayUndo => self.held(id, fence)?.ends_at = now + Self::LEASE,
            WriteKind::ReleaseToUndo => {
                self.finish(id, fence, &RequestOutcome::Unknown)?;
                self.requests.update(id, |row| row.run_at = row.run_at.and(Some(now)));
            }
        }
        Ok(Written::Stored)
    }

    pub(super) fn summarize(&self, cluster: &str) -> Vec<OpenSummary> {
        listing::summarize(Instant::now(), self.open_rows().filter(|row| row.request.cluster == cluster))
    }

    pub(super) fn list(&self, query: &RequestQuery) -> Vec<RequestRow> {
        let now = Instant::now();
        let candidates: Box<dyn Iterator<Item = &Row>> = match query.id {
            Some(id) => Box::new(self.requests.with_id(id)),
            None => Box::new(self.requests.listed_after(query.after)),
        };

        let select = |row: &Row| {
            let record = &self.records[&row.position.record];
            if record.is_kept(self.window) {
                listing::select(query, now, row, record.has_claim(now), record.response.as_ref())
            } else {
                None
            }
        };
        candidates.filter_map(select).take(query.limit).collect()
    }

    pub(super) fn cancel(&mut self, id: RecordId, operator: &str, undo: Option<bool>) -> bool {
        let Some(row) = self.requests.get(id) else { return false };
        let has_undo =
            undo.unwrap_or_else(|| row.request.has_undo || self.has_request_with_undo(&row.request));

        let Some(record) = self.records.get_mut(&id) else { return false };
        if row.has_ended || has_undo && row.cancelled_by.is_some() {
            return false;
        }

        let now = Instant::now();
        self.last_fence += 1;
        record.cancelled_fence = has_undo.then_some(record.fence);
        (record.fence, record.ends_at) = (self.last_fence, record.ends_at.min(now + Self::LEASE));

        self.requests.update(id, |row| {
            (row.cancelled_by, row.request.has_undo) = (Some(operator.to_owned()), has_undo);
            if has_undo {
                (row.run_at, row.history, row.stop) = (Some(now), RunHistory::default(), Stop::default());
            }
        });

        let cancellation = RequestOutcome::Responded(StoredResponse::cancellation());
        has_undo || self.finish(id, self.last_fence, &cancellation).is_ok()
    }

    /// Returns whether another request of the same method has an undo, as during a rollout or a rollback. A cancelled one may
    /// have got it only from this rule.
    fn has_request_with_undo(&self, like: &DurableRequest) -> bool {
        self.requests.all().any(|Row { request, position, cancelled_by, .. }| {
            request.has_undo
                && cancelled_by.is_none()
                && (request.method_id, &request.cluster) == (like.method_id, &like.cluster)
                && self.records[&position.record].is_kept(self.window)
        })
    }

    /// Returns the size of the responses, the arguments and the steps. It reads all records.
    pub(super) fn bytes(&self) -> usize {
        self.records.values().flat_map(|record| &record.response).map(StoredResponse::len).sum::<usize>()
            + self.requests.bytes()
    }

    fn open_rows(&self) -> impl Iterator<Item = &Row> {
        self.requests.listed_after(None).filter(|row| !row.has_ended)
    }

    fn may_have_forgotten(&self, claim: &Claim) -> bool {
        let complete_for = self.lost_at.map_or(self.window, |time| time.elapsed().min(self.window));
        claim.first_attempt_age().is_some_and(|age| age >= complete_for)
    }

    /// Open requests never expire, so their steps would never find room in the same store.
    fn has_room_for(&self, claim: &Claim) -> bool {
        !self.is_full || claim.is_step && self.open_rows().next().is_some()
    }

    fn find(&mut self, id: RecordId) -> Option<&mut Record> {
        self.records.get_mut(&id).filter(|record| record.is_kept(self.window))
    }

    fn held(&mut self, id: RecordId, fence: u64) -> Result<&mut Record, StoreError> {
        self.find(id).filter(|record| record.fence == fence).ok_or(StoreError::Fenced)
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
            (record.fence, record.ends_at, record.is_running) = (fence, ends_at, true);
            return fence;
        }

        self.requests.remove(claim.record);
        let fingerprints = fingerprints_of(claim);
        let record = Record {
            fingerprints,
            fence,
            cancelled_fence: None,
            ends_at,
            is_running: true,
            is_durable: false,
            response: None,
        };
        self.records.insert(claim.record, record);
        fence
    }

    fn remove_expired(&mut self) {
        for (id, _) in self.records.extract_if(.., |_, record| !record.is_kept(self.window)) {
            self.requests.remove(id);
        }
    }
}

fn fingerprints_of(claim: &Claim) -> [u128; 2] {
    [claim.fingerprint.to_bits(), claim.value_fingerprint.to_bits()]
}

/// Returns whether a step has got its value. Here, no write arrives after a later one.
fn store_steps(row: &mut Row, steps: &[StepRow]) -> bool {
    let mut has_new_value = false;

    for step in steps {
        let stored = row.steps.get_mut(step.number as usize);
        has_new_value |= step.value.is_some()
            && !step.is_optional
            && stored.as_ref().is_none_or(|stored| stored.value.is_none());

        match stored {
            Some(stored) => stored.clone_from(step),
            None => row.steps.push(step.clone()),
        }
    }
    has_new_value
}

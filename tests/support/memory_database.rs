//! A shared store in memory, with the leases, fences and commits of `PostgresStore`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use rpcnet::{
    private::watch,
    store::{
        Claim, ClaimResult, ClaimedRecord, Fingerprint, RecordId, RecordStore, RequestOutcome, StoreError,
        StoreFuture, StoredResponse,
    },
};
use tokio::time::{Instant, sleep};

const LEASE: Duration = Duration::from_secs(3);
const LATENCY: Duration = Duration::from_millis(2);

/// The connection of one process to a database. The default is a new database.
#[derive(Debug, Clone, Default)]
pub struct MemoryDatabase {
    tables: Arc<Mutex<Tables>>,
    is_suspended: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct Tables {
    records: BTreeMap<RecordId, Record>,
    last_fence: u64,
    forgotten_at: Option<Instant>,
    is_full: bool,
}

#[derive(Debug)]
struct Record {
    fingerprint: Fingerprint,
    fence: u64,
    lease_ends_at: Instant,
    response: Option<StoredResponse>,
}

impl MemoryDatabase {
    /// Removes all records, as the end of their window does.
    pub fn expire_records(&self) {
        let mut tables = self.tables.lock();
        tables.records.clear();
        tables.forgotten_at = Some(Instant::now());
    }

    /// Removes the records that no run has held for this time.
    pub fn expire_records_after(&self, window: Duration) {
        let mut tables = self.tables.lock();
        tables.records.retain(|_, record| record.lease_ends_at.elapsed() < window);
        tables.forgotten_at = Some(Instant::now() - window);
    }

    /// A full store refuses new records.
    pub fn set_full(&self, is_full: bool) {
        self.tables.lock().is_full = is_full;
    }

    /// Returns the connection of another process.
    #[must_use]
    pub fn connect(&self) -> Self {
        Self { tables: Arc::clone(&self.tables), ..Self::default() }
    }

    /// The code of a paused or killed app keeps running, but must not reach the database.
    pub fn set_suspended(&self, is_suspended: bool) {
        self.is_suspended.send_replace(is_suspended);
    }

    /// Stores the response of a running call, as the transaction of its handler does.
    ///
    /// # Errors
    ///
    /// Returns an error if a later run holds the record.
    pub async fn commit(&self, claimed: &ClaimedRecord, response: StoredResponse) -> Result<(), StoreError> {
        claimed.report(RequestOutcome::Unknown);

        self.reach().await.held(claimed.record, claimed.fence)?.response = Some(response.clone());
        claimed.report(RequestOutcome::Responded(response));
        Ok(())
    }

    async fn reach(&self) -> MutexGuard<'_, Tables> {
        sleep(LATENCY).await;
        let _ = self.is_suspended.subscribe().wait_for(|is_suspended| !is_suspended).await;
        self.tables.lock()
    }
}

impl Tables {
    fn held(&mut self, record: RecordId, fence: u64) -> Result<&mut Record, StoreError> {
        self.records.get_mut(&record).filter(|record| record.fence == fence).ok_or(StoreError::Fenced)
    }

    fn claim(&mut self, claim: &Claim) -> ClaimResult {
        let may_be_forgotten = claim.first_attempt_age().is_some_and(|age| {
            age >= self.forgotten_at.map_or(Duration::from_secs(3600), |time| time.elapsed())
        });

        let is_rerun = match self.records.get(&claim.record) {
            Some(record) if record.fingerprint != claim.fingerprint => return ClaimResult::ArgumentsMismatch,
            Some(Record { response: Some(response), .. }) => return ClaimResult::Responded(response.clone()),
            Some(record) if Instant::now() < record.lease_ends_at => {
                return ClaimResult::InFlight { retry_after: Duration::from_millis(200) };
            }
            Some(_) if !claim.rerun_on_unknown => return ClaimResult::OutcomeUnknown,
            None if may_be_forgotten && !claim.rerun_on_unknown => return ClaimResult::MaybeForgotten,
            None if self.is_full => {
                return ClaimResult::Full { retry_after: LEASE, caller_limit_reached: false };
            }
            record => record.is_some() || may_be_forgotten,
        };

        self.last_fence += 1;
        let (fence, lease_ends_at) = (self.last_fence, Instant::now() + LEASE);
        self.records.insert(
            claim.record,
            Record { fingerprint: claim.fingerprint, fence, lease_ends_at, response: None },
        );
        ClaimResult::Run { fence, is_rerun }
    }
}

impl RecordStore for MemoryDatabase {
    fn secret(&self) -> [u8; 16] {
        [1; 16]
    }

    fn renew_interval(&self) -> Option<Duration> {
        Some(LEASE / 3)
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        Box::pin(async { Ok(self.reach().await.claim(claim)) })
    }

    fn renew(&self, record: RecordId, fence: u64) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            let mut tables = self.reach().await;
            tables.held(record, fence)?.lease_ends_at = Instant::now() + LEASE;
            Ok(())
        })
    }

    fn finish<'a>(&'a self, id: RecordId, fence: u64, outcome: &'a RequestOutcome) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let mut tables = self.reach().await;
            let record = tables.held(id, fence)?;
            match outcome {
                RequestOutcome::Responded(response) => record.response = Some(response.clone()),
                RequestOutcome::Unknown => record.lease_ends_at = Instant::now(),
                RequestOutcome::NotExecuted => drop(tables.records.remove(&id)),
            }
            Ok(())
        })
    }
}

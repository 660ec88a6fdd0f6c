//! The store of a server that has durable methods and no other store. It is for development: its requests end with the process.

mod listing;
mod open_requests;
mod records;

use std::{future::ready, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

pub use self::records::MemoryRecords;
use crate::idempotency::{
    interface::{
        Claim, ClaimResult, Demand, DurableStore, EndedRequest, JournalEntry, JournalStore, NextRun,
        OpenRequest, OpenSummary, RecordState, RecordStore, RequestQuery, RequestRow,
    },
    values::{CacheLimits, RecordId, RequestOutcome, StoreError, StoreFuture},
};

/// A claim of this store never expires, because no other process can take it over.
const LEASE: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

/// The time between two comparisons with the limits. Each one reads all records.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct DevelopmentStore {
    records: Mutex<MemoryRecords>,
    limits: CacheLimits,
    measured_at: Mutex<Instant>,
    secret: Uuid,
}

impl DevelopmentStore {
    pub(crate) fn new(limits: CacheLimits, started_at: std::time::Instant) -> Self {
        let mut records = MemoryRecords::new(LEASE);
        records.window = limits.window;
        // An earlier process can have had records.
        records.lost_at = Some(started_at.into());

        Self {
            records: Mutex::new(records),
            limits,
            measured_at: Mutex::new(Instant::now()),
            secret: Uuid::new_v4(),
        }
    }

    fn run<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&mut MemoryRecords) -> Result<T, StoreError>,
    ) -> StoreFuture<'static, T> {
        Box::pin(ready(operation(&mut self.records.lock())))
    }

    fn check_room(&self, records: &mut MemoryRecords) {
        let mut measured_at = self.measured_at.lock();
        if measured_at.elapsed() >= MEASURE_INTERVAL {
            *measured_at = Instant::now();
            records.is_full =
                records.count() >= self.limits.entries_max || records.bytes() >= self.limits.bytes_max;
        }
    }
}

impl RecordStore for DevelopmentStore {
    fn secret(&self) -> [u8; 16] {
        self.secret.into_bytes()
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        self.run(|records| {
            self.check_room(records);
            Ok(records.claim(claim, claim.may_have_run_elsewhere))
        })
    }

    fn finish<'a>(
        &'a self,
        record: RecordId,
        fence: u64,
        outcome: &'a RequestOutcome,
    ) -> StoreFuture<'a, ()> {
        self.run(|records| records.finish(record, fence, outcome))
    }

    fn read<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, RecordState> {
        self.run(|records| Ok(records.read(claim)))
    }

    fn journals(&self) -> Option<&dyn JournalStore> {
        Some(self)
    }

    fn durable_requests(&self) -> Option<&dyn DurableStore> {
        Some(self)
    }

    fn kind(&self) -> &'static str {
        "memory"
    }

    fn may_have_former_records(&self) -> bool {
        false
    }
}

impl JournalStore for DevelopmentStore {
    fn write_journal<'a>(&'a self, entry: &'a JournalEntry) -> StoreFuture<'a, ()> {
        self.run(|records| records.write_journal(entry))
    }

    fn read_journal(&self, record: RecordId) -> StoreFuture<'_, Vec<Vec<u8>>> {
        self.run(|records| Ok(records.read_journal(record)))
    }
}

impl DurableStore for DevelopmentStore {
    fn prepare(&self) -> StoreFuture<'_, ()> {
        self.run(|_| Ok(()))
    }

    fn find_open(&self, record: RecordId) -> StoreFuture<'_, Option<OpenRequest>> {
        self.run(|records| Ok(records.find_open(record)))
    }

    fn find_ended(&self, record: RecordId) -> StoreFuture<'_, Option<EndedRequest>> {
        self.run(|records| Ok(records.find_ended(record)))
    }

    fn take_due<'a>(&'a self, cluster: &'a str, demands: &'a [Demand]) -> StoreFuture<'a, Vec<OpenRequest>> {
        self.run(|records| Ok(records.take_due(cluster, demands)))
    }

    fn schedule<'a>(&'a self, record: RecordId, next: &'a NextRun) -> StoreFuture<'a, ()> {
        self.run(|records| {
            records.schedule(record, next);
            Ok(())
        })
    }

    fn summarize<'a>(&'a self, cluster: &'a str) -> StoreFuture<'a, Vec<OpenSummary>> {
        self.run(|records| Ok(records.summarize(cluster)))
    }

    fn list<'a>(&'a self, query: &'a RequestQuery) -> StoreFuture<'a, Vec<RequestRow>> {
        self.run(|records| Ok(records.list(query)))
    }

    fn make_due(&self, record: RecordId) -> StoreFuture<'_, bool> {
        self.run(|records| Ok(records.make_due(record)))
    }

    fn cancel<'a>(&'a self, record: RecordId, operator: &'a str) -> StoreFuture<'a, bool> {
        self.run(|records| Ok(records.cancel(record, operator)))
    }
}

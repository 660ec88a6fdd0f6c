//! The store of a server that has durable methods and no other store.

use std::{future::ready, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::{access::MemoryAccess, records::MemoryRecords};
use crate::idempotency::{
    CacheLimits, DurableStore,
    store::{
        Claim, ClaimResult, RecordId, RecordState, RecordStore, RequestOutcome, StoreError, StoreFuture,
    },
};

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
        let mut records = MemoryRecords::new(MemoryRecords::ENDLESS_LEASE);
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
}

impl MemoryAccess for DevelopmentStore {
    fn run<'a, T: Send + 'a>(
        &'a self,
        operation: impl FnOnce(&mut MemoryRecords) -> Result<T, StoreError> + Send + 'a,
    ) -> StoreFuture<'a, T> {
        let (mut records, mut measured_at) = (self.records.lock(), self.measured_at.lock());

        if measured_at.elapsed() >= MEASURE_INTERVAL {
            *measured_at = Instant::now();
            records.is_full =
                records.count() >= self.limits.entries_max || records.bytes() >= self.limits.bytes_max;
        }
        Box::pin(ready(operation(&mut records)))
    }

    fn may_be_in_other_store(&self, claim: &Claim) -> bool {
        claim.may_have_run_elsewhere
    }
}

impl RecordStore for DevelopmentStore {
    fn secret(&self) -> [u8; 16] {
        self.secret.into_bytes()
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        self.run(|records| Ok(records.claim(claim, self.may_be_in_other_store(claim))))
    }

    fn finish<'a>(
        &'a self,
        record: RecordId,
        fence: u64,
        outcome: &'a RequestOutcome,
    ) -> StoreFuture<'a, ()> {
        self.run(move |records| records.finish(record, fence, outcome))
    }

    fn read<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, RecordState> {
        self.run(|records| Ok(records.read(claim)))
    }

    fn renew(&self, record: RecordId, fence: u64) -> StoreFuture<'_, ()> {
        self.run(move |records| records.renew(record, fence))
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

//! The durable part of each store whose content is in memory.

use std::collections::BTreeMap;

use super::records::MemoryRecords;
use crate::idempotency::{
    ClaimedRequest, Demand, DurableRequest, DurableStore, EarlierJournal, FoundRequest, OpenSummary, Opened,
    RequestQuery, RequestRow, StepRow, StepWrite, Written,
    store::{Claim, RecordId, StoreError, StoreFuture},
};

/// A store around [`MemoryRecords`].
pub trait MemoryAccess: Send + Sync {
    /// Runs an operation. Returns an error, and runs nothing, if the store is unavailable.
    fn run<'a, T: Send + 'a>(
        &'a self,
        operation: impl FnOnce(&mut MemoryRecords) -> Result<T, StoreError> + Send + 'a,
    ) -> StoreFuture<'a, T>;

    /// Returns whether the record of a retry can be in the store of another worker.
    fn may_be_in_other_store(&self, claim: &Claim) -> bool;
}

impl<S: MemoryAccess> DurableStore for S {
    fn prepare(&self) -> StoreFuture<'_, ()> {
        self.run(|_| Ok(()))
    }

    fn open<'a>(
        &'a self,
        claim: &'a Claim,
        request: &'a DurableRequest,
        adopts: Option<u64>,
        _flushes: bool,
    ) -> StoreFuture<'a, Opened> {
        let may_be_in_other_store = self.may_be_in_other_store(claim);
        let opened = self.run(move |records| Ok(records.open(claim, request, adopts, may_be_in_other_store)));

        Box::pin(async { Ok(opened.await.unwrap_or_else(Opened::NotStored)) })
    }

    fn find(&self, record: RecordId, _: bool) -> StoreFuture<'_, Option<FoundRequest>> {
        self.run(move |records| Ok(records.find_request(record)))
    }

    fn find_all<'a>(&'a self, ids: &'a [RecordId]) -> StoreFuture<'a, BTreeMap<RecordId, FoundRequest>> {
        self.run(|records| Ok(ids.iter().filter_map(|id| Some((*id, records.find_request(*id)?))).collect()))
    }

    fn take_due<'a>(
        &'a self,
        cluster: &'a str,
        demands: &'a [Demand],
        takes_expired: bool,
    ) -> StoreFuture<'a, Vec<ClaimedRequest>> {
        // The claims that expire while this operation waits for the store have had no chance of a renewal.
        let expired_before = takes_expired.then(tokio::time::Instant::now);
        self.run(move |records| Ok(records.take_due(cluster, demands, expired_before)))
    }

    fn take(&self, record: RecordId) -> StoreFuture<'_, Option<ClaimedRequest>> {
        let expired_before = Some(tokio::time::Instant::now());
        self.run(move |records| Ok(records.take(record, expired_before)))
    }

    fn write<'a>(&'a self, write: &'a StepWrite) -> StoreFuture<'a, Written> {
        self.run(|records| records.write(write))
    }

    fn read_steps(&self, record: RecordId) -> StoreFuture<'_, Option<Vec<StepRow>>> {
        self.run(move |records| {
            Ok(Some(records.requests.get(record).map(|row| row.steps.clone()).unwrap_or_default()))
        })
    }

    fn read_journal(&self, _: RecordId) -> StoreFuture<'_, EarlierJournal> {
        self.run(|_| Ok(EarlierJournal::default()))
    }

    /// The claims remove the expired records.
    fn sweep(&self) -> StoreFuture<'_, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn summarize<'a>(&'a self, cluster: &'a str) -> StoreFuture<'a, Vec<OpenSummary>> {
        self.run(|records| Ok(records.summarize(cluster)))
    }

    fn list<'a>(&'a self, query: &'a RequestQuery) -> StoreFuture<'a, Vec<RequestRow>> {
        self.run(|records| Ok(records.list(query)))
    }

    fn make_due(&self, record: RecordId) -> StoreFuture<'_, bool> {
        self.run(move |records| Ok(records.requests.make_due(record)))
    }

    fn cancel<'a>(
        &'a self,
        record: RecordId,
        operator: &'a str,
        undo: Option<bool>,
    ) -> StoreFuture<'a, bool> {
        self.run(move |records| Ok(records.cancel(record, operator, undo)))
    }
}

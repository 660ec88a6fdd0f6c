//! Stores the records of keyed calls on disk, in a `redb` database. They survive a crash of the process at any time.

mod bounds;
#[cfg(feature = "redis")]
mod export;
mod file;
mod lookup;
mod tables;
#[cfg(test)]
mod tests;
mod transaction;
mod write_queue;

use std::{
    fmt,
    path::Path,
    sync::Arc,
    time::{Duration, Instant, UNIX_EPOCH},
};

use parking_lot::Mutex;
use redb::{Database, WriteTransaction};
use serde::Serialize;

#[cfg(feature = "redis")]
pub(super) use self::export::RedbExport;
use self::{
    tables::{RedbError, StoreHeader},
    transaction::RecordTransaction,
    write_queue::{Committer, StoreWrite, WriteQueue, WriteResult},
};
use super::window::missing_window;
use crate::{
    base::MissingSetting,
    call::Context,
    idempotency::{
        interface::{Claim, ClaimResult, ClaimedRecord, RecordState, RecordStore, StoreFuture},
        values::{
            CacheLimits, KeyedCallStats, RecordId, RequestOutcome, Room, StoreError, StoredResponse, Usage,
        },
    },
};

/// Stores the records of one server's keyed calls in a `redb` database.
///
/// A request is on disk as running before its handler starts, and its response is on disk before the caller gets it.
/// After a crash of the process:
///
/// | state of the request at the crash | a repeat after the restart |
/// |---|---|
/// | ended | gets the same response |
/// | running | gets `OutcomeUnknown`, or runs again if the method has `#[rpc(on_unknown = "rerun")]` |
/// | not started | runs as a new request |
///
/// [`complete`](Self::complete) removes the uncertainty in the second row for handlers that keep their data in the same
/// database.
///
/// The limits are those of [`CacheLimits`], with one difference: `window` counts only the time during which the store
/// is open. So neither a restart nor a change of the system clock makes a record expire early.
///
/// If you restore the file from a backup, call [`mark_restored`](Self::mark_restored).
///
/// # Cost
///
/// A new request takes two commits to disk (`fsync`). Concurrent requests share a commit, up to 256 of them. A repeat
/// of an ended request takes a read. A record takes a few hundred bytes of the file, plus the response. The file grows by
/// doubling.
///
/// # Errors
///
/// [`open`](Self::open) fails if the file is damaged, is not a database or is already open.
///
/// If the disk is full or fails later, new requests are rejected with
/// [`Reason::StoreUnavailable`](crate::Reason::StoreUnavailable) before they run. Requests that are already running
/// still return their response to the caller, but it is not recorded. **The store remains in this state until it is
/// opened again**: restart the process when the disk has space. Repeats of the requests whose response was not recorded
/// then get `OutcomeUnknown`, or run again as in the table above.
///
/// # Sharing
///
/// Only one process can open the file at a time. Clones share the database.
///
/// Do not use a copy of the file for a second server. Each server would accept the retries of the other one, and run
/// them again.
///
/// Do not share a store between two servers of one process: a request that is running in one server counts as
/// interrupted in the other. A repeat there gets `OutcomeUnknown`, or, with `on_unknown = "rerun"`, **runs at the same
/// time as the first execution**.
#[derive(Clone)]
pub struct RedbStore {
    inner: Arc<RedbInner>,
}

struct RedbInner {
    database: Arc<Database>,
    limits: CacheLimits,
    secret: [u8; 16],
    /// The store's clock when it was opened. The clock stops while the store is closed.
    clock_at_open: Duration,
    opened_at: Instant,
    write_queue: WriteQueue,
    /// The state after the last commit.
    header: Mutex<StoreHeader>,
    /// The error of the last commit, if it has failed.
    commit_error: Mutex<Option<StoreError>>,
}

impl RedbStore {
    /// Opens the database at `path`, and creates it if it does not exist. The outcome of all requests that were running
    /// when it was last open becomes unknown.
    ///
    /// Blocks the thread while the whole file is checked, and repaired after a crash. On Unix, a new file has the mode 0600.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Open`] if the file cannot be read, is damaged, is not a database, has a newer format version
    /// or is already open. Such a file is never replaced.
    pub fn open(path: impl AsRef<Path>, limits: CacheLimits) -> Result<Self, StoreError> {
        let path = path.as_ref();
        let open_error = |cause: &dyn fmt::Display| StoreError::Open {
            what: path.display().to_string(),
            cause: cause.to_string(),
        };

        let database = file::open_database(path).map_err(|cause| open_error(&cause))?;
        Self::with_database(Arc::new(database), limits).map_err(|cause| open_error(&cause))
    }

    /// Stores the records in an open database that can also contain the tables of your handlers, see
    /// [`complete`](Self::complete). The names of the store's own tables start with `rpcnet.`.
    ///
    /// # Errors
    ///
    /// Returns an error if the tables cannot be read, or were written by a later version.
    pub fn with_database(database: Arc<Database>, limits: CacheLimits) -> Result<Self, StoreError> {
        let header = transaction::initialize(&database)?;
        let inner = RedbInner {
            database,
            limits,
            secret: header.secret.to_le_bytes(),
            clock_at_open: Duration::from_millis(header.clock_millis),
            opened_at: tokio::time::Instant::now().into_std(),
            write_queue: WriteQueue::default(),
            header: Mutex::new(header),
            commit_error: Mutex::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Rejects retries of calls that were first sent before now and have no record. **Call this once after you have restored
    /// the file from a backup**, before a server uses the store.
    ///
    /// The backup lacks the records of the calls that ran after it was made. Without this step, a retry of such a call would run
    /// again. With it, the retry gets [`DedupWindowExceeded`](crate::Reason::DedupWindowExceeded), unless the method has
    /// `#[rpc(on_unknown = "rerun")]`. A repeat that the client does not
    /// [mark as a retry](crate::CallOptions::first_sent_at) still runs.
    ///
    /// Blocks the thread until the change is on disk.
    ///
    /// # Errors
    ///
    /// Returns an error if the database fails.
    pub fn mark_restored(&self) -> Result<(), StoreError> {
        self.inner.forget_earlier_calls().map_err(StoreError::from)
    }

    /// Returns the database, for the tables of your handlers.
    pub fn database(&self) -> &Arc<Database> {
        &self.inner.database
    }

    /// Records the response `Ok(response)` of the current call in the handler's own transaction. The changes of the
    /// handler and the record are then committed together, or not at all.
    ///
    /// After this, the handler commits the transaction and returns the same response. If all data that the handler
    /// changes is in this database, and the method has `#[rpc(on_unknown = "rerun")]`, its work is done exactly once
    /// even if the process crashes: either both the changes and the record exist and a repeat gets the response, or
    /// neither exists and a repeat runs again.
    ///
    /// **This holds as long as the record exists.** With `on_unknown = "rerun"`, a repeat after [`CacheLimits::window`]
    /// runs again.
    ///
    /// Call this only while the handler runs, and not from a task that can outlive it: a repeat can get `OutcomeUnknown`
    /// in the meantime.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::ForeignContext`] if the context does not belong to a keyed call whose record is in this
    /// store, [`StoreError::Fenced`] if the request was started again, and another error if the encoding or the
    /// database fails. Drop the transaction in these cases.
    pub fn complete<T: Serialize>(
        &self,
        context: &Context,
        transaction: &WriteTransaction,
        response: &T,
    ) -> Result<(), StoreError> {
        let record = ClaimedRecord::from_context(context, self)?;
        let outcome = RequestOutcome::Responded(StoredResponse::from_result(Ok::<_, &()>(response))?);

        let mut records = RecordTransaction::open(transaction, self.inner.limits, self.inner.clock_millis())?;
        let ended = records.finish(record.record.to_bits(), record.fence, &outcome)?;
        records.close()?;
        if ended { Ok(()) } else { Err(StoreError::Fenced) }
    }
}

impl RedbInner {
    /// Returns the time during which the store has been open, in milliseconds.
    fn clock_millis(&self) -> u64 {
        let open = tokio::time::Instant::now().into_std().saturating_duration_since(self.opened_at);
        u64::try_from((self.clock_at_open + open).as_millis()).unwrap_or(u64::MAX)
    }

    /// Records that calls which started before now may have run, even if they have no record.
    fn forget_earlier_calls(&self) -> Result<(), RedbError> {
        let transaction = self.database.begin_write()?;
        let mut records = RecordTransaction::open(&transaction, self.limits, self.clock_millis())?;
        records.forget_earlier_calls();
        records.header.restored_at = transaction::millis(UNIX_EPOCH.elapsed().unwrap_or_default());
        let header = records.close()?;
        transaction.commit()?;
        *self.header.lock() = header;
        Ok(())
    }

    /// Executes several operations in one transaction.
    fn write(&self, writes: &[StoreWrite]) -> Result<Vec<WriteResult>, RedbError> {
        let transaction = self.database.begin_write()?;
        let mut records = RecordTransaction::open(&transaction, self.limits, self.clock_millis())?;

        // Only the sender of a claim reads the value of its result.
        let unless_fenced =
            |is_held: bool| is_held.then_some(ClaimResult::ResponseDiscarded).ok_or(StoreError::Fenced);
        let mut results = Vec::with_capacity(writes.len());
        for write in writes {
            results.push(match write {
                StoreWrite::Claim(claim) => Ok(records.claim(claim)?),
                StoreWrite::Finish(record, fence, outcome) => {
                    unless_fenced(records.finish(record.to_bits(), *fence, outcome)?)
                }
            });
        }
        let header = records.close()?;
        transaction.commit()?;
        *self.header.lock() = header;
        Ok(results)
    }
}

impl Committer for RedbInner {
    fn queue(&self) -> &WriteQueue {
        &self.write_queue
    }

    fn commit(&self, writes: &[StoreWrite]) -> Result<Vec<WriteResult>, StoreError> {
        let results = self.write(writes).map_err(StoreError::from);
        *self.commit_error.lock() = results.as_ref().err().cloned();
        results
    }
}

impl RecordStore for RedbStore {
    fn secret(&self) -> [u8; 16] {
        self.inner.secret
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        Box::pin(async move {
            // A repeat of an ended request needs no write transaction.
            match lookup::look_up_ended(&self.inner.database, claim)? {
                Some(claimed) => Ok(claimed),
                None => write_queue::submit_write(&self.inner, StoreWrite::Claim(claim.clone())).await,
            }
        })
    }

    fn read<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, RecordState> {
        Box::pin(async { lookup::read(&self.inner.database, claim) })
    }

    fn missing_settings(&self) -> Vec<MissingSetting> {
        Vec::from_iter(missing_window(&self.inner.limits))
    }

    fn stats(&self) -> Option<KeyedCallStats> {
        let (header, clock) = (*self.inner.header.lock(), self.inner.clock_millis());
        let age = |time| Duration::from_millis(clock.saturating_sub(time));

        let room = Room {
            limits: self.inner.limits,
            entries: Usage {
                total: header.entries,
                of_largest_caller: header.largest.entries,
                added: header.added_entries,
            },
            bytes: Usage {
                total: header.response_bytes,
                of_largest_caller: header.largest.bytes,
                added: header.added_bytes,
            },
        };
        let complete_for = age(header.forgotten_until.max(header.discarded_until));
        Some(KeyedCallStats::with_room(room, complete_for, header.largest.oldest_response_at.map(age)))
    }

    fn finish<'a>(
        &'a self,
        record: RecordId,
        fence: u64,
        outcome: &'a RequestOutcome,
    ) -> StoreFuture<'a, ()> {
        let write = StoreWrite::Finish(record, fence, outcome.clone());
        Box::pin(async move { write_queue::submit_write(&self.inner, write).await.map(drop) })
    }

    /// Returns zero: after a failed commit, the database works only when it is opened again.
    fn finish_timeout(&self) -> Duration {
        Duration::ZERO
    }

    fn check_health(&self) -> StoreFuture<'_, ()> {
        let error = self.inner.commit_error.lock().clone();
        Box::pin(std::future::ready(error.map_or(Ok(()), Err)))
    }

    fn kind(&self) -> &'static str {
        "redb"
    }
}

impl fmt::Debug for RedbStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedbStore").field("limits", &self.inner.limits).finish_non_exhaustive()
    }
}

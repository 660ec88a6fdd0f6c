//! The part of a store that keeps the journals of steps.

use std::{sync::Arc, time::Duration};

use super::{claim::Claim, open_request::DurableRequest};
use crate::idempotency::values::{RecordId, StoreFuture, StoredResponse};

/// Stores the journals from which reruns replay their [steps](crate::Context::run_step).
///
/// A journal is a list of entries. It needs no room within the limits of the store, and lasts until its record has a response or is
/// removed.
pub trait JournalStore: Send + Sync {
    /// Adds or replaces an entry, and writes its [`rollback_record`](JournalEntry::rollback_record). Both must be as durable as a claim.
    ///
    /// # Errors
    ///
    /// Returns [`StoreError::Fenced`](crate::store::StoreError::Fenced) if the record is missing, has another fence or has a response,
    /// and another error if the entry may be missing.
    fn write_journal<'a>(&'a self, entry: &'a JournalEntry) -> StoreFuture<'a, ()>;

    /// Returns the entries of all runs of a request, in the order of their indexes.
    ///
    /// # Errors
    ///
    /// Returns an error if entries may be missing from the result.
    fn read_journal(&self, record: RecordId) -> StoreFuture<'_, Vec<Vec<u8>>>;

    /// Returns the time since the store may last have lost writes, as in a failover or a restore. An older journal does not prove that
    /// a step has not run. The default returns `None`: never.
    ///
    /// # Errors
    ///
    /// Returns an error if the time is not known.
    fn time_since_loss(&self) -> StoreFuture<'_, Option<Duration>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Returns whether the store may have lost writes since the last one to this journal. To find out, store a value with each write:
    /// one that changes with each loss, or the time by the store's own clock.
    ///
    /// With the default, `None`, the server compares [`time_since_loss`](Self::time_since_loss) with the time of the last entry. It
    /// then misses a loss if its clock is behind that of the writer.
    ///
    /// # Errors
    ///
    /// Returns an error if the store is unavailable.
    fn has_loss_since_write(&self, record: RecordId) -> StoreFuture<'_, Option<bool>> {
        let _ = record;
        Box::pin(std::future::ready(Ok(None)))
    }
}

/// One write to the journal of a running request.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct JournalEntry {
    /// The record of the request.
    pub record: RecordId,
    /// The fence of the run.
    pub fence: u64,
    /// The position in the journal. It is at most the number of its entries.
    pub index: u16,
    /// The content, which only the server reads.
    pub bytes: Vec<u8>,
    /// A further record with its response. Create or replace it, also in a full store, and keep it for a whole window, or until
    /// the journal ends.
    ///
    /// It contains the age of the request and the ids of the steps that may have run. A rerun falls back on it if the store has lost the
    /// journal or some of its entries, or if its server has no journals.
    pub rollback_record: Option<(Claim, StoredResponse)>,
    /// A durable request that the same transaction must store as open, unless it is. Only a store with such requests gets one.
    #[doc(hidden)]
    pub opens: Option<Arc<DurableRequest>>,
}

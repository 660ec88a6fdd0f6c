//! The content of a store, in the form in which it moves to another one.
//!
//! Times are ages at the start of the export, so that the clocks of the two stores need not agree.

use std::time::Duration;

use serde::Deserialize;

use crate::{
    codec::Codec,
    idempotency::values::{RecordId, StoreError},
};

/// The number of records that an export holds in memory.
pub(super) const BATCH_RECORDS_MAX: usize = 100;

/// The data of a store besides its records.
pub struct ExportedFacts {
    /// The result of [`RecordStore::secret`](crate::store::RecordStore::secret).
    pub secret: [u8; 16],
    /// Requests that are older than this may have run, even if they have no record.
    pub complete_for: Duration,
    /// The time since the store may last have lost writes.
    pub loss_age: Option<Duration>,
    /// The cluster that owns the records.
    pub owner: Option<String>,
    /// The cluster of the last server of release 0.2 that has started.
    pub last_cluster: Option<String>,
}

/// The record of one request.
#[derive(Debug)]
pub struct ExportedRecord {
    /// The id of the record.
    pub id: RecordId,
    /// The fingerprint of the encoded arguments.
    pub fingerprint: u128,
    /// The fingerprint of the decoded arguments.
    pub value_fingerprint: u128,
    /// The time since the request has ended. It is zero if the request was running.
    pub age: Duration,
    /// The time after its end for which the store would keep the record.
    pub window: Duration,
    /// Whether the request may have run before its last claim.
    pub is_rerun: bool,
    /// How the request has ended.
    pub state: ExportedState,
}

/// How an exported request has ended.
#[derive(Debug)]
pub enum ExportedState {
    /// It has this response, in the form of [`StoredResponse::to_bytes`](crate::store::StoredResponse::to_bytes).
    Responded(Vec<u8>),
    /// It had a response, which is no longer stored.
    ResponseDiscarded,
    /// Its outcome is unknown, or it was running when its worker stopped.
    Unfinished(ExportedJournal),
}

/// The journal of steps that release 0.2.4 or 0.2.5 has written. Most unfinished requests have an empty one.
#[derive(Debug)]
pub struct ExportedJournal {
    /// The entries with their indexes.
    pub entries: Vec<(u16, Vec<u8>)>,
    /// The time of the last write in Unix microseconds, by the clock of its worker. It is `None` if no entry is readable.
    pub written_at_micros: Option<u64>,
    /// Whether the store may have lost later writes.
    pub has_gap: bool,
}

impl ExportedJournal {
    /// `lost_at_millis` is the Unix time of the store's last loss. An empty journal can have lost all its entries then.
    pub(super) fn new(entries: Vec<(u16, Vec<u8>)>, lost_at_millis: Option<u64>) -> Self {
        let written_at_micros = entries.iter().filter_map(|(_, entry)| written_at_micros(entry)).max();
        let has_gap = lost_at_millis.is_some_and(|lost_at| lost_at >= written_at_micros.unwrap_or(0) / 1_000);

        Self { entries, written_at_micros, has_gap }
    }
}

fn written_at_micros(entry: &[u8]) -> Option<u64> {
    #[derive(Deserialize)]
    struct Entry {
        header: Header,
    }

    #[derive(Deserialize)]
    struct Header {
        written_at: u64,
    }

    let entry: Entry = serde_json::from_slice(entry.strip_prefix(Codec::JSON_PREFIX)?).ok()?;
    Some(entry.header.written_at)
}

/// The reason why a store cannot be exported. No message contains a password.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The URL is invalid, or names another kind of store.
    #[error("the URL of the source is invalid: {0}")]
    Url(String),
    /// The URL leads to no store.
    #[error("the source has no request store: {0}")]
    Missing(&'static str),
    /// A worker uses the store, or has used it during the export.
    #[error("a worker still uses the source: stop all its workers, and repeat the import")]
    InUse,
    /// Only the stores that release 0.1 has supported can find its records.
    #[error(
        "the source may have records of release 0.1, which PostgreSQL cannot read: run workers of a later release on the source until \
         the window of these records has passed, and repeat the import"
    )]
    FormerRecords,
    /// The store has failed.
    #[error("cannot read the source: {0}")]
    Store(#[from] StoreError),
}

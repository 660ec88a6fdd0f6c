//! The tables of the database, its header and its errors.

use redb::TableDefinition;

use crate::idempotency::values::StoreError;

pub(super) const RECORDS: TableDefinition<'_, u128, StoredRow> = TableDefinition::new("rpcnet.records");
/// The fingerprints of the records for which they differ: record to (fingerprint, fingerprint of the decoded arguments).
pub(super) const VALUES: TableDefinition<'_, u128, (u128, u128)> = TableDefinition::new("rpcnet.values");
/// The journals of unfinished requests: (record, index) to (fingerprint of the record, entry). Only releases 0.2.4
/// and 0.2.5 write them. A journal stays until its record has a response or expires: those releases or an import can still need it.
pub(super) const JOURNALS: TableDefinition<'_, (u128, u16), (u128, Vec<u8>)> =
    TableDefinition::new("rpcnet.journals");
/// The records of running requests.
pub(super) const RUNNING: TableDefinition<'_, u128, ()> = TableDefinition::new("rpcnet.running");
/// The records of ended requests: (end time, record).
pub(super) const ENDED: TableDefinition<'_, (u64, u128), ()> = TableDefinition::new("rpcnet.ended");
/// The records of ended requests per caller: (caller, end time, record).
pub(super) const ENDED_BY_CALLER: TableDefinition<'_, (u64, u64, u128), ()> =
    TableDefinition::new("rpcnet.ended_of");
/// The size of each stored response: (caller, end time, record) to bytes.
pub(super) const RESPONSES: TableDefinition<'_, (u64, u64, u128), u64> =
    TableDefinition::new("rpcnet.answers");
/// The number of records and of response bytes per caller.
pub(super) const CALLERS: TableDefinition<'_, u64, (u64, u64)> = TableDefinition::new("rpcnet.callers");
/// The callers that have responses: (bytes, caller).
pub(super) const CALLERS_BY_BYTES: TableDefinition<'_, (u64, u64), ()> =
    TableDefinition::new("rpcnet.keepers");
pub(super) const HEADER: TableDefinition<'_, &str, u128> = TableDefinition::new("rpcnet.facts");
/// The key in [`HEADER`] that exists once the tables of the file were checked against its records.
pub(super) const REPAIRED: &str = "stat_repaired";

/// The fields of a [`RecordRow`], in the order of the file.
pub(super) type StoredRow = (u8, u128, u64, u64, u64, Vec<u8>);

/// The record of one request.
#[derive(Debug)]
pub(super) struct RecordRow {
    pub(super) state: u8,
    pub(super) fingerprint: u128,
    /// 0 for a caller without an identity.
    pub(super) caller: u64,
    pub(super) fence: u64,
    /// The end of the request by the clock of the store, in milliseconds.
    pub(super) ended_at: u64,
    pub(super) response: Vec<u8>,
}

impl RecordRow {
    pub(super) fn from_stored((state, fingerprint, caller, fence, ended_at, response): StoredRow) -> Self {
        Self { state, fingerprint, caller, fence, ended_at, response }
    }

    pub(super) fn is_unfinished(&self) -> bool {
        matches!(self.state, STATE_RUNNING | STATE_OUTCOME_UNKNOWN)
    }

    pub(super) fn into_stored(self) -> StoredRow {
        (self.state, self.fingerprint, self.caller, self.fence, self.ended_at, self.response)
    }
}

pub(super) const STATE_RUNNING: u8 = 0;
pub(super) const STATE_RESPONDED: u8 = 1;
pub(super) const STATE_RESPONSE_DISCARDED: u8 = 2;
pub(super) const STATE_OUTCOME_UNKNOWN: u8 = 3;

/// The version of the table format. Increase it when the format changes.
pub(super) const FORMAT_VERSION: u128 = 1;

/// Any error of `redb`.
#[derive(Debug)]
pub(super) struct RedbError(pub(super) redb::Error);

impl<E: Into<redb::Error>> From<E> for RedbError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl RedbError {
    /// The error for tables that contradict each other.
    pub(super) fn inconsistent() -> Self {
        Self(redb::Error::Corrupted("the tables of the request store contradict each other".to_owned()))
    }
}

impl From<RedbError> for StoreError {
    fn from(RedbError(error): RedbError) -> Self {
        Self::unavailable(error)
    }
}

/// The totals of the store.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct StoreHeader {
    pub(super) secret: u128,
    /// The time in milliseconds during which the store had been open at the last write.
    pub(super) clock_millis: u64,
    /// The latest end time of all removed records.
    pub(super) forgotten_until: u64,
    pub(super) last_fence: u64,
    pub(super) entries: u64,
    pub(super) response_bytes: u64,
    /// The latest end time of all responses that were discarded to make room. A file can lack this and the further fields.
    pub(super) discarded_until: u64,
    /// The Unix time of the last restore in milliseconds, or 0.
    pub(super) restored_at: u64,
    /// The number and the size of all results that were ever recorded.
    pub(super) added_entries: u64,
    pub(super) added_bytes: u64,
    /// The caller with the most records, among those that are still adding records.
    pub(super) with_most_entries: u64,
    /// Not stored, but read from the tables at the end of a transaction.
    pub(super) largest: LargestCallers,
}

/// The most records and the most bytes that one caller has.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LargestCallers {
    pub(super) entries: u64,
    pub(super) bytes: u64,
    /// The end time of the oldest response of the caller with the most bytes.
    pub(super) oldest_response_at: Option<u64>,
}

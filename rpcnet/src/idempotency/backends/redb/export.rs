//! Reads all records of a file, which stays locked meanwhile.

use std::{
    fs::{File, TryLockError},
    ops::Bound,
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use redb::{
    Database, Key, ReadOnlyTable, ReadTransaction, ReadableDatabase as _, TableDefinition, TableError, Value,
};

use super::{
    file,
    tables::{
        HEADER, JOURNALS, RECORDS, RecordRow, RedbError, STATE_OUTCOME_UNKNOWN, STATE_RESPONDED,
        STATE_RESPONSE_DISCARDED, STATE_RUNNING, VALUES,
    },
    transaction::unknown_version,
};
use crate::idempotency::{
    backends::{
        exported::{
            BATCH_RECORDS_MAX, ExportError, ExportedFacts, ExportedJournal, ExportedRecord, ExportedState,
        },
        url::StoreUrl,
    },
    values::{CacheLimits, RecordId, StoreError},
};

pub(crate) struct RedbExport {
    database: Database,
    window: Duration,
    /// The store's own clock, which has stopped with its worker.
    clock_millis: u64,
    /// The Unix time of the last restore in milliseconds.
    restored_at: Option<u64>,
    /// The start of the records that were not read yet.
    next: Bound<u128>,
}

impl RedbExport {
    /// `location` is the path of the file, followed by the parameters of its URL.
    pub(crate) fn open(location: &str) -> Result<(Self, ExportedFacts), ExportError> {
        let (path, window) = parse_location(location).map_err(ExportError::Url)?;
        let database = open_existing(Path::new(path))?;

        let read = |name| read_header(&database, name).map_err(StoreError::from);
        let secret = read("secret")?.ok_or(ExportError::Missing("the file has only other tables"))?;
        let clock_millis = read("clock")?.unwrap_or(0) as u64;
        let restored_at = read("stat_restored")?.map(|time| time as u64).filter(|time| *time > 0);

        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let facts = ExportedFacts {
            secret: secret.to_le_bytes(),
            // A file has the records of one worker, and refuses each retry that may have reached another one. A shared store does not
            // ask for that, so its records count as complete only from now on.
            complete_for: Duration::ZERO,
            loss_age: restored_at.map(|time| now.saturating_sub(Duration::from_millis(time))),
            owner: None,
            last_cluster: None,
        };
        Ok((Self { database, window, clock_millis, restored_at, next: Bound::Unbounded }, facts))
    }

    pub(crate) fn next_batch(&mut self) -> Result<Option<Vec<ExportedRecord>>, StoreError> {
        let transaction = self.database.begin_read().map_err(RedbError::from)?;

        let rows = self.read_rows(&transaction)?;
        let Some(&(last, _)) = rows.last() else { return Ok(None) };
        self.next = Bound::Excluded(last);

        let records = rows.into_iter().map(|(id, row)| self.export_record(&transaction, id, row));
        records.collect::<Result<_, _>>().map(Some)
    }

    fn read_rows(&self, transaction: &ReadTransaction) -> Result<Vec<(u128, RecordRow)>, RedbError> {
        let mut rows = Vec::new();
        for row in
            transaction.open_table(RECORDS)?.range((self.next, Bound::Unbounded))?.take(BATCH_RECORDS_MAX)
        {
            let (id, row) = row?;
            rows.push((id.value(), RecordRow::from_stored(row.value())));
        }
        Ok(rows)
    }

    fn export_record(
        &self,
        transaction: &ReadTransaction,
        id: u128,
        row: RecordRow,
    ) -> Result<ExportedRecord, StoreError> {
        let ended_at = if row.state == STATE_RUNNING { self.clock_millis } else { row.ended_at };

        let state = match row.state {
            STATE_RESPONDED => ExportedState::Responded(row.response),
            STATE_RESPONSE_DISCARDED => ExportedState::ResponseDiscarded,
            STATE_RUNNING | STATE_OUTCOME_UNKNOWN => {
                let entries = read_journal(transaction, id, row.fingerprint)?;
                ExportedState::Unfinished(ExportedJournal::new(entries, self.restored_at))
            }
            _ => return Err(StoreError::UnknownFormat),
        };

        Ok(ExportedRecord {
            id: RecordId::from_bits(id),
            fingerprint: row.fingerprint,
            value_fingerprint: read_value_fingerprint(transaction, id, row.fingerprint)?,
            age: Duration::from_millis(self.clock_millis.saturating_sub(ended_at)),
            window: self.window,
            // The file does not show whether the last run was the first one.
            is_rerun: matches!(state, ExportedState::Unfinished(_)),
            state,
        })
    }
}

/// Returns the path and the window.
fn parse_location(location: &str) -> Result<(&str, Duration), String> {
    let mut url = StoreUrl::new(location);
    let mut limits = CacheLimits::default();
    url.set_limits(&mut limits)?;
    url.reject_unknown_parameters(&[])?;

    if !limits.has_stated_window() {
        return Err(
            "a file does not contain its window: add that of its worker, as in `redb:PATH?window=1h`"
                .to_owned(),
        );
    }
    Ok((url.base(), limits.window))
}

/// Repairs the file after a crash, as its worker would.
fn open_existing(path: &Path) -> Result<Database, ExportError> {
    if !path.metadata().is_ok_and(|file| file.is_file() && file.len() > 0) {
        return Err(ExportError::Missing("the file does not exist or is empty; check its path"));
    }
    if is_locked(path) {
        return Err(ExportError::InUse);
    }

    let open_error = |cause| StoreError::Open { what: path.display().to_string(), cause };
    let database = file::open_database(path).map_err(open_error)?;

    // `open_database` cannot read the version of a file that needs a repair.
    match unknown_version(&database).map_err(StoreError::from)? {
        Some(_) => Err(StoreError::UnknownFormat.into()),
        None => Ok(database),
    }
}

fn is_locked(path: &Path) -> bool {
    let Ok(file) = File::open(path) else { return false };
    let is_locked = matches!(file.try_lock(), Err(TryLockError::WouldBlock));

    // Closing the file is not enough: a child process that another thread is starting shares the lock until its `exec`.
    let _ = file.unlock();
    is_locked
}

fn read_header(database: &Database, name: &str) -> Result<Option<u128>, RedbError> {
    let Some(header) = open_optional(&database.begin_read()?, HEADER)? else { return Ok(None) };
    Ok(header.get(name)?.map(|value| value.value()))
}

/// An earlier release can have replaced the record, and left the row of another fingerprint.
fn read_value_fingerprint(
    transaction: &ReadTransaction,
    id: u128,
    fingerprint: u128,
) -> Result<u128, RedbError> {
    let Some(values) = open_optional(transaction, VALUES)? else { return Ok(fingerprint) };

    Ok(match values.get(id)?.map(|row| row.value()) {
        Some((of_record, value_fingerprint)) if of_record == fingerprint => value_fingerprint,
        _ => fingerprint,
    })
}

/// Skips the entries of another fingerprint, like [`read_value_fingerprint`].
fn read_journal(
    transaction: &ReadTransaction,
    id: u128,
    fingerprint: u128,
) -> Result<Vec<(u16, Vec<u8>)>, RedbError> {
    let Some(journals) = open_optional(transaction, JOURNALS)? else { return Ok(Vec::new()) };

    let mut entries = Vec::new();
    for row in journals.range((id, 0)..=(id, u16::MAX))? {
        let (key, value) = row?;
        let ((_, index), (of_record, entry)) = (key.value(), value.value());
        if of_record == fingerprint {
            entries.push((index, entry));
        }
    }
    Ok(entries)
}

/// Returns `None` for a table that the release of the file did not have.
fn open_optional<K: Key + 'static, V: Value + 'static>(
    transaction: &ReadTransaction,
    table: TableDefinition<'_, K, V>,
) -> Result<Option<ReadOnlyTable<K, V>>, RedbError> {
    match transaction.open_table(table) {
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        table => Ok(Some(table?)),
    }
}

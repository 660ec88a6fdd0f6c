//! Claims and finishes requests in the tables, within a transaction of the caller.

use std::time::Duration;

use redb::{
    Database, ReadableDatabase, ReadableTable, ReadableTableMetadata as _, Table, TableError,
    WriteTransaction,
};
use uuid::Uuid;

use super::{
    lookup::{claim_result, has_former_fingerprint, has_same_arguments},
    tables::{
        CALLERS, CALLERS_BY_BYTES, ENDED, ENDED_BY_CALLER, FORMAT_VERSION, HEADER, JOURNALS, LargestCallers,
        RECORDS, REPAIRED, RESPONSES, RUNNING, RecordRow, RedbError, STATE_OUTCOME_UNKNOWN, STATE_RESPONDED,
        STATE_RESPONSE_DISCARDED, STATE_RUNNING, StoreHeader, StoredRow, VALUES,
    },
};
use crate::idempotency::{
    interface::{Claim, ClaimResult},
    values::{CacheLimits, RequestOutcome, StoreError, StoredResponse},
};

/// Returns the format version of a database if this release cannot read it. Opens only the header, because the other tables of such
/// a version can have other types.
pub(super) fn unknown_version(database: &impl ReadableDatabase) -> Result<Option<u128>, RedbError> {
    let header = match database.begin_read()?.open_table(HEADER) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        header => header?,
    };
    Ok(header.get("form")?.map(|version| version.value()).filter(|version| *version != FORMAT_VERSION))
}

/// Creates the tables if they do not exist. Requests that were running get an unknown outcome, because their process
/// has ended.
pub(super) fn initialize(database: &Database) -> Result<StoreHeader, StoreError> {
    if unknown_version(database)?.is_some() {
        return Err(StoreError::UnknownFormat);
    }

    let transaction = database.begin_write().map_err(RedbError::from)?;
    let header = recover(&transaction)?;
    transaction.commit().map_err(RedbError::from)?;
    Ok(header)
}

fn recover(transaction: &WriteTransaction) -> Result<StoreHeader, StoreError> {
    let mut records = RecordTransaction::open(transaction, CacheLimits::default(), 0)?;
    records.now = records.header.clock_millis;
    if records.header.secret == 0 {
        records.header.secret = Uuid::new_v4().as_u128() ^ Uuid::new_v4().as_u128().rotate_left(64);
    }
    records.repair_once()?;
    let running: Result<Vec<_>, _> = records
        .running
        .iter()
        .map_err(RedbError::from)?
        .map(|row| row.map(|(record, _)| record.value()))
        .collect();
    for record in running.map_err(RedbError::from)? {
        if let Some(row) = records.row(record)? {
            records.finish(record, row.fence, &RequestOutcome::Unknown)?;
        }
    }
    Ok(records.close()?)
}

/// The open tables of a write transaction.
pub(super) struct RecordTransaction<'t> {
    pub(super) records: Table<'t, u128, StoredRow>,
    values: Table<'t, u128, (u128, u128)>,
    journals: Table<'t, (u128, u16), (u128, Vec<u8>)>,
    running: Table<'t, u128, ()>,
    pub(super) ended: Table<'t, (u64, u128), ()>,
    pub(super) ended_by_caller: Table<'t, (u64, u64, u128), ()>,
    pub(super) responses: Table<'t, (u64, u64, u128), u64>,
    pub(super) callers: Table<'t, u64, (u64, u64)>,
    pub(super) callers_by_bytes: Table<'t, (u64, u64), ()>,
    header_table: Table<'t, &'static str, u128>,
    pub(super) header: StoreHeader,
    pub(super) limits: CacheLimits,
    pub(super) now: u64,
}

impl<'t> RecordTransaction<'t> {
    pub(super) fn open(
        transaction: &'t WriteTransaction,
        limits: CacheLimits,
        now: u64,
    ) -> Result<Self, RedbError> {
        let header_table = transaction.open_table(HEADER)?;
        let read = |name: &str| -> Result<Option<u128>, RedbError> {
            Ok(header_table.get(name)?.map(|value| value.value()))
        };
        let read_u64 = |name: &str| -> Result<u64, RedbError> { Ok(read(name)?.unwrap_or(0) as u64) };
        let header = StoreHeader {
            secret: read("secret")?.unwrap_or(0),
            clock_millis: read_u64("clock")?,
            forgotten_until: read_u64("forgotten")?,
            last_fence: read_u64("fence")?,
            entries: read_u64("entries")?,
            response_bytes: read_u64("bytes")?,
            discarded_until: read_u64("stat_discarded")?,
            restored_at: read_u64("stat_restored")?,
            added_entries: read_u64("stat_entries")?,
            added_bytes: read_u64("stat_bytes")?,
            with_most_entries: read_u64("stat_largest")?,
            largest: LargestCallers::default(),
        };
        Ok(Self {
            records: transaction.open_table(RECORDS)?,
            values: transaction.open_table(VALUES)?,
            journals: transaction.open_table(JOURNALS)?,
            running: transaction.open_table(RUNNING)?,
            ended: transaction.open_table(ENDED)?,
            ended_by_caller: transaction.open_table(ENDED_BY_CALLER)?,
            responses: transaction.open_table(RESPONSES)?,
            callers: transaction.open_table(CALLERS)?,
            callers_by_bytes: transaction.open_table(CALLERS_BY_BYTES)?,
            header_table,
            header,
            limits,
            now: now.max(header.clock_millis),
        })
    }

    /// Writes the header and closes the tables. The caller commits the transaction.
    pub(super) fn close(mut self) -> Result<StoreHeader, RedbError> {
        let header = StoreHeader { largest: self.largest_callers()?, ..self.header };
        let numbers = [
            ("clock", header.clock_millis.max(self.now)),
            ("forgotten", header.forgotten_until),
            ("fence", header.last_fence),
            ("entries", header.entries),
            ("bytes", header.response_bytes),
            ("stat_discarded", header.discarded_until),
            ("stat_restored", header.restored_at),
            ("stat_entries", header.added_entries),
            ("stat_bytes", header.added_bytes),
            ("stat_largest", header.with_most_entries),
        ];
        for (name, number) in numbers {
            self.header_table.insert(name, u128::from(number))?;
        }
        self.header_table.insert("secret", header.secret)?;
        self.header_table.insert("form", FORMAT_VERSION)?;
        Ok(header)
    }

    /// Records that calls which started before now may have run, even if they have no record.
    pub(super) fn forget_earlier_calls(&mut self) {
        self.header.forgotten_until = self.now;
    }

    /// Looks up a request, and records it as running if it is new.
    ///
    /// A record that is still marked as running counts as interrupted: the server asks the store only for requests that
    /// it is not running itself.
    pub(super) fn claim(&mut self, claim: &Claim) -> Result<ClaimResult, RedbError> {
        self.expire_old_records()?;
        let record = claim.record.to_bits();
        if let Some(row) = self.row(record)? {
            if !has_same_arguments(&self.values, &row, claim)? {
                return Ok(ClaimResult::ArgumentsMismatch);
            }

            let runs_again = row.is_unfinished() && claim.rerun_on_unknown;
            if !runs_again {
                // The row exists, but in an unknown format. The request may have run.
                return Ok(claim_result(&row).unwrap_or(ClaimResult::OutcomeUnknown));
            }
            self.remove_from_ended(record, &row)?;

            // The record keeps the fingerprint of the first call, so that a retry with its bytes still matches.
            let fingerprint =
                if has_former_fingerprint(&row, claim) { self.insert_value(claim)? } else { row.fingerprint };
            // It also stays in the share that counts it, which can be another one if an earlier release has written it.
            return self.insert_running(claim, row.caller, fingerprint, true);
        }
        for &record in &claim.former_records {
            if let Some(row) = self.row(record.to_bits())? {
                return Ok(ClaimResult::FormerRecord {
                    record,
                    response: StoredResponse::from_bytes(&row.response),
                });
            }
        }
        let first_attempt_at = if claim.may_have_run_elsewhere {
            0
        } else {
            self.now.saturating_sub(millis(claim.first_attempt_age().unwrap_or_default()))
        };
        let may_have_run =
            claim.first_attempt_age().is_some() && first_attempt_at <= self.header.forgotten_until;
        if may_have_run && !claim.rerun_on_unknown {
            return Ok(ClaimResult::MaybeForgotten);
        }
        let caller = caller_key(claim.caller.to_bits());
        if let Some(full) = self.make_room(caller)? {
            return Ok(full);
        }
        self.header.entries += 1;
        self.update_caller_usage(caller, 1, 0)?;
        let fingerprint = self.insert_value(claim)?;
        self.insert_running(claim, caller, fingerprint, may_have_run)
    }

    /// Records how a request ended. Returns `false` if the record is missing or belongs to another execution.
    pub(super) fn finish(
        &mut self,
        record: u128,
        fence: u64,
        outcome: &RequestOutcome,
    ) -> Result<bool, RedbError> {
        let Some(mut row) = self.row(record)?.filter(|row| row.fence == fence) else { return Ok(false) };
        match row.state {
            STATE_RUNNING => drop(self.running.remove(record)?),
            // The outcome is now known after all.
            STATE_OUTCOME_UNKNOWN => self.remove_from_ended(record, &row)?,
            // The handler has recorded its response with `RedbStore::complete`.
            _ => return Ok(true),
        }
        if *outcome == RequestOutcome::NotExecuted {
            self.remove_record(record)?;
            self.header.entries -= 1;
            self.update_caller_usage(row.caller, -1, 0)?;
            return Ok(true);
        }
        row.ended_at = self.now;
        self.ended.insert((self.now, record), ())?;
        self.ended_by_caller.insert((row.caller, self.now, record), ())?;
        (row.state, row.response) = match outcome {
            RequestOutcome::Responded(response)
                if response.len() <= self.limits.stored_response_bytes_max() =>
            {
                (STATE_RESPONDED, response.to_bytes())
            }
            RequestOutcome::Responded(_) => (STATE_RESPONSE_DISCARDED, Vec::new()),
            RequestOutcome::Unknown | RequestOutcome::NotExecuted => (STATE_OUTCOME_UNKNOWN, Vec::new()),
        };
        if !row.is_unfinished() {
            self.remove_journal(record)?;
        }

        let (caller, bytes) = (row.caller, row.response.len() as u64);
        self.records.insert(record, row.into_stored())?;
        self.header.added_entries += 1;
        self.header.added_bytes += bytes;
        if bytes > 0 {
            self.responses.insert((caller, self.now, record), bytes)?;
            self.header.response_bytes += bytes;
            self.update_caller_usage(caller, 0, bytes as i64)?;
            self.enforce_response_limits(caller)?;
        }
        Ok(true)
    }

    fn remove_journal(&mut self, record: u128) -> Result<(), RedbError> {
        Ok(self.journals.retain_in((record, 0)..=(record, u16::MAX), |_, _| false)?)
    }

    /// Completes the tables of a file that a release before 0.2.4 has written to. Later releases keep them consistent, and release
    /// 0.2.5 keeps the note, so only the first start has to read all records.
    fn repair_once(&mut self) -> Result<(), RedbError> {
        if self.header_table.get(REPAIRED)?.is_some() {
            return Ok(());
        }

        self.repair_ended_by_caller()?;
        self.remove_stale_values()?;
        self.remove_stale_journals()?;

        self.header_table.insert(REPAIRED, 1)?;
        Ok(())
    }

    /// Removes the journals whose records an earlier release has finished, removed or replaced.
    fn remove_stale_journals(&mut self) -> Result<(), RedbError> {
        let mut stale = Vec::new();
        for entry in self.journals.iter()? {
            let (key, value) = entry?;
            let (record, _) = key.value();
            if self.row(record)?.is_none_or(|row| !row.is_unfinished() || row.fingerprint != value.value().0)
            {
                stale.push(record);
            }
        }

        stale.into_iter().try_for_each(|record| self.remove_journal(record))
    }

    /// Rebuilds the lists per caller after release 0.1 has used the file. That release has no list for callers without an identity.
    fn repair_ended_by_caller(&mut self) -> Result<(), RedbError> {
        if self.ended_by_caller.len()? == self.ended.len()? {
            return Ok(());
        }

        self.ended_by_caller.retain(|_, ()| false)?;
        for entry in self.ended.iter()? {
            let (ended, record) = entry?.0.value();
            if let Some(row) = self.row(record)? {
                self.ended_by_caller.insert((row.caller, ended, record), ())?;
            }
        }
        Ok(())
    }

    /// Removes the entries of `values` whose records an earlier release has removed or replaced.
    fn remove_stale_values(&mut self) -> Result<(), RedbError> {
        let mut stale = Vec::new();
        for entry in self.values.iter()? {
            let (record, fingerprints) = entry?;
            if self.row(record.value())?.is_none_or(|row| row.fingerprint != fingerprints.value().0) {
                stale.push(record.value());
            }
        }

        for record in stale {
            self.values.remove(record)?;
        }
        Ok(())
    }

    /// Stores the fingerprint of the decoded arguments. Returns that of the encoded ones, for the record.
    fn insert_value(&mut self, claim: &Claim) -> Result<u128, RedbError> {
        let fingerprint = claim.fingerprint.to_bits();
        if claim.value_fingerprint != claim.fingerprint {
            self.values.insert(claim.record.to_bits(), (fingerprint, claim.value_fingerprint.to_bits()))?;
        }
        Ok(fingerprint)
    }

    pub(super) fn remove_record(&mut self, record: u128) -> Result<(), RedbError> {
        self.records.remove(record)?;
        self.remove_journal(record)?;
        self.values.remove(record)?;
        Ok(())
    }

    /// Removes an ended request from the lists by end time.
    fn remove_from_ended(&mut self, record: u128, row: &RecordRow) -> Result<(), RedbError> {
        self.ended.remove((row.ended_at, record))?;
        self.ended_by_caller.remove((row.caller, row.ended_at, record))?;
        Ok(())
    }

    fn insert_running(
        &mut self,
        claim: &Claim,
        caller: u64,
        fingerprint: u128,
        is_rerun: bool,
    ) -> Result<ClaimResult, RedbError> {
        self.header.last_fence += 1;
        let (record, fence) = (claim.record.to_bits(), self.header.last_fence);
        let row =
            RecordRow { state: STATE_RUNNING, fingerprint, caller, fence, ended_at: 0, response: Vec::new() };
        self.records.insert(record, row.into_stored())?;
        self.running.insert(record, ())?;
        Ok(ClaimResult::Run { fence, is_rerun })
    }

    pub(super) fn row(&self, record: u128) -> Result<Option<RecordRow>, RedbError> {
        Ok(self.records.get(record)?.map(|row| RecordRow::from_stored(row.value())))
    }
}

/// Returns the key of a caller in the tables: 0 for callers without an identity.
fn caller_key(caller: Option<u64>) -> u64 {
    caller.map_or(0, |caller| caller.max(1))
}

/// Converts to milliseconds. Rounds up, so that neither the window nor the age of a retry is too short.
pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

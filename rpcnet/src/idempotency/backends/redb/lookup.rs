//! Reads records without a write transaction.

use redb::{Database, ReadableDatabase, ReadableTable, TableError};

use super::tables::{
    RECORDS, RecordRow, RedbError, STATE_OUTCOME_UNKNOWN, STATE_RESPONDED, STATE_RESPONSE_DISCARDED,
    STATE_RUNNING, VALUES,
};
use crate::idempotency::{
    interface::{Claim, ClaimResult, RecordState},
    values::{StoreError, StoredResponse},
};

/// A running request counts as interrupted, because its own server does not ask the store.
pub(super) fn read(database: &Database, claim: &Claim) -> Result<RecordState, StoreError> {
    Ok(match find(database, claim)? {
        Some((row, true)) => RecordState::before_claim(claim_result(&row)?),
        Some((_, false)) => RecordState::OtherArguments,
        None => RecordState::Missing,
    })
}

/// Looks up a request in a read transaction. Returns `None` if the claim needs a write transaction: the request is new,
/// running, or may run again.
pub(super) fn look_up_ended(database: &Database, claim: &Claim) -> Result<Option<ClaimResult>, StoreError> {
    match find(database, claim)? {
        Some((row, _))
            if row.state == STATE_RUNNING || row.state == STATE_OUTCOME_UNKNOWN && claim.rerun_on_unknown =>
        {
            Ok(None)
        }
        Some((row, true)) => claim_result(&row).map(Some),
        Some((_, false)) => Ok(Some(ClaimResult::ArgumentsMismatch)),
        None => Ok(None),
    }
}

/// Returns the record of a request, and whether it has the arguments of the claim.
fn find(database: &Database, claim: &Claim) -> Result<Option<(RecordRow, bool)>, RedbError> {
    let transaction = database.begin_read()?;
    let records = match transaction.open_table(RECORDS) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        records => records?,
    };

    let Some(row) = records.get(claim.record.to_bits())?.map(|row| RecordRow::from_stored(row.value()))
    else {
        return Ok(None);
    };
    let is_same = has_same_arguments(&transaction.open_table(VALUES)?, &row, claim)?;
    Ok(Some((row, is_same)))
}

pub(super) fn has_same_arguments(
    values: &impl ReadableTable<u128, (u128, u128)>,
    row: &RecordRow,
    claim: &Claim,
) -> Result<bool, RedbError> {
    if row.fingerprint == claim.fingerprint.to_bits() || has_former_fingerprint(row, claim) {
        return Ok(true);
    }

    let value_fingerprint =
        values.get(claim.record.to_bits())?.map_or(row.fingerprint, |entry| entry.value().1);
    Ok(value_fingerprint == claim.value_fingerprint.to_bits())
}

pub(super) fn has_former_fingerprint(row: &RecordRow, claim: &Claim) -> bool {
    claim.former_fingerprint.is_some_and(|former| row.fingerprint == former.to_bits())
}

pub(super) fn claim_result(row: &RecordRow) -> Result<ClaimResult, StoreError> {
    match row.state {
        STATE_RESPONDED => StoredResponse::from_bytes(&row.response)
            .map(ClaimResult::Responded)
            .ok_or(StoreError::UnknownFormat),
        STATE_RESPONSE_DISCARDED => Ok(ClaimResult::ResponseDiscarded),
        STATE_OUTCOME_UNKNOWN | STATE_RUNNING => Ok(ClaimResult::OutcomeUnknown),
        _ => Err(StoreError::UnknownFormat),
    }
}

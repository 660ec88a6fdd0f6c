//! Reads the replies of the script.

use std::time::Duration;

use redis::Value;

use crate::idempotency::{
    interface::{Claim, ClaimResult, RecordState},
    values::{CacheLimits, KeyedCallStats, Room, StoreError, StoredResponse, Usage},
};

pub(super) fn parse_claim_result(claim: &Claim, reply: &[Value]) -> Result<ClaimResult, StoreError> {
    /// The longest time between two polls for a request that is running in another process.
    const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);
    let number = |index| reply_number(reply, index);
    Ok(match reply_text(reply, 0).ok_or(StoreError::UnknownFormat)? {
        "run" => ClaimResult::Run { fence: number(1)?, is_rerun: reply_text(reply, 2) == Some("1") },
        "in_flight" => {
            let lease_left = Duration::from_millis(number(1)?.max(1));
            ClaimResult::InFlight { retry_after: lease_left.min(POLL_INTERVAL_MAX) }
        }
        "responded" => {
            let Some(Value::BulkString(bytes)) = reply.get(1) else { return Err(StoreError::UnknownFormat) };
            ClaimResult::Responded(StoredResponse::from_bytes(bytes).ok_or(StoreError::UnknownFormat)?)
        }
        "former_record" => {
            let Some(Value::BulkString(bytes)) = reply.get(1) else { return Err(StoreError::UnknownFormat) };
            let record = *claim.former_records.get(number(2)? as usize).ok_or(StoreError::UnknownFormat)?;
            ClaimResult::FormerRecord { record, response: StoredResponse::from_bytes(bytes) }
        }
        "response_discarded" => ClaimResult::ResponseDiscarded,
        "outcome_unknown" => ClaimResult::OutcomeUnknown,
        "arguments_mismatch" => ClaimResult::ArgumentsMismatch,
        "maybe_forgotten" => ClaimResult::MaybeForgotten,
        "full" => ClaimResult::Full {
            retry_after: Duration::from_millis(number(1)?),
            caller_limit_reached: reply_text(reply, 2) == Some("1"),
        },
        _ => return Err(StoreError::UnknownFormat),
    })
}

pub(super) fn parse_record_state(claim: &Claim, reply: &[Value]) -> Result<RecordState, StoreError> {
    match reply_text(reply, 0) {
        Some("missing") => Ok(RecordState::Missing),
        _ => parse_claim_result(claim, reply).map(RecordState::before_claim),
    }
}

/// Reads the reply of the operation `check`.
pub(super) fn parse_stats(reply: &[Value], limits: CacheLimits) -> Result<KeyedCallStats, StoreError> {
    let number = |index| reply_number(reply, index);
    let entries = Usage { total: number(1)?, of_largest_caller: number(8)?, added: number(9)? };
    let bytes = Usage { total: number(2)?, of_largest_caller: number(10)?, added: number(11)? };

    let complete_for = Duration::from_millis(number(3)?);
    let oldest_response_age = number(12).ok().map(Duration::from_millis);
    Ok(KeyedCallStats::with_room(Room { limits, entries, bytes }, complete_for, oldest_response_age))
}

pub(super) fn check_not_fenced(reply: &[Value]) -> Result<(), StoreError> {
    match reply_text(reply, 0) {
        Some("finished" | "renewed") => Ok(()),
        Some("fenced") => Err(StoreError::Fenced),
        _ => Err(StoreError::UnknownFormat),
    }
}

pub(super) fn reply_number(reply: &[Value], index: usize) -> Result<u64, StoreError> {
    reply_text(reply, index).and_then(|text| text.parse::<u64>().ok()).ok_or(StoreError::UnknownFormat)
}

pub(super) fn reply_text(reply: &[Value], index: usize) -> Option<&str> {
    match reply.get(index)? {
        Value::BulkString(bytes) => std::str::from_utf8(bytes).ok(),
        _ => None,
    }
}

pub(super) fn reply_secret(reply: &[Value], index: usize) -> Option<u128> {
    u128::from_str_radix(reply_text(reply, index)?, 16).ok()
}

//! Errors for keyed calls that are not run: what is known about the request, and what the caller can do.

use std::time::Duration;

use uuid::Uuid;

use super::{call::SharedResult, store_health::CHECK_INTERVAL};
use crate::{
    base::{Executed, Reason, Sentence::RecordsFull, Status},
    idempotency::{
        interface::ClaimResult,
        values::{CacheLimits, StoreError},
    },
};

/// Returns the result of a call that does not run its request, given what the look-up has found. `limits` are those of the table in
/// memory, or `None` for a store.
pub(crate) fn without_running(found: ClaimResult, id: Uuid, limits: Option<&CacheLimits>) -> SharedResult {
    Err(match found {
        ClaimResult::Responded(response) => return Ok(response),
        ClaimResult::ResponseDiscarded => already_completed(id),
        ClaimResult::ArgumentsMismatch => request_id_reused(id),
        ClaimResult::MaybeForgotten => dedup_window_exceeded(id),
        ClaimResult::Full { retry_after, caller_limit_reached } => match limits {
            Some(limits) => overloaded(limits, caller_limit_reached, retry_after),
            None => store_full(caller_limit_reached, retry_after),
        },
        // The look-up runs the request after `Run`, waits after `InFlight`, and examines each former record.
        ClaimResult::OutcomeUnknown
        | ClaimResult::Run { .. }
        | ClaimResult::InFlight { .. }
        | ClaimResult::FormerRecord { .. } => outcome_unknown(id),
    })
}

pub(crate) fn already_completed(id: Uuid) -> Status {
    let message = format!(
        "request {id} has completed, but its response is no longer recorded (limits: `CacheLimits::response_bytes_max`, \
         `bytes_max`), or an earlier release has recorded it without its caller or with other types; it was not run again: \
         read the result from the data that the method changed"
    );
    Status::new(Reason::AlreadyCompleted, Executed::Yes, message)
}

pub(crate) fn outcome_unknown(id: Uuid) -> Status {
    let message = format!(
        "request {id} was started earlier, and it is not known what it did; it was not run again: check the data that the \
         method changes before you send a new request id, or declare the method with `#[rpc(on_unknown = \"rerun\")]` if \
         it can safely run again"
    );
    Status::new(Reason::OutcomeUnknown, Executed::Unknown, message)
}

/// The error for a call whose transaction may have committed, or which another execution has taken over.
pub(crate) fn commit_unresolved(id: Uuid) -> Status {
    let message = format!(
        "it is not known whether request {id} was committed: the store failed, or the lease expired; retry with the same request id"
    );
    Status::new(Reason::StoreUnavailable, Executed::Unknown, message)
}

fn dedup_window_exceeded(id: Uuid) -> Status {
    let message = format!(
        "request {id} is a retry without a record on this server: its first attempt may have run in another process, or \
         before the oldest record; it was not run now: check the data that the method changes before you send a new request \
         id"
    );
    Status::new(Reason::DedupWindowExceeded, Executed::Unknown, message)
}

pub(crate) fn request_id_reused(id: Uuid) -> Status {
    let message = format!(
        "request id {id} was already used with different arguments or another version of their types; this call was not run, but \
         the first one may have run: retry with the arguments of the first call, or check the data that the method changes before \
         you send a new request id"
    );
    Status::new(Reason::RequestIdReused, Executed::No, message)
}

fn overloaded(limits: &CacheLimits, caller_limit_reached: bool, retry_after: Duration) -> Status {
    let CacheLimits { entries_max, caller_percent, .. } = limits;
    let limit = match (caller_limit_reached, limits.has_fixed_shares()) {
        (true, true) => format!(
            "this caller has used its {caller_percent}% of {entries_max} {RecordsFull} (limit: `CacheLimits::caller_percent`)"
        ),
        (true, false) => format!(
            "this caller has used its share of all {entries_max} {RecordsFull} (limit: `CacheLimits::entries_max`)"
        ),
        (false, _) => {
            format!("all {entries_max} {RecordsFull} are in use (limit: `CacheLimits::entries_max`)")
        }
    };
    records_full(&limit, retry_after)
}

/// Rejects a call because its store has no room for a record. The limits are those of the store, not of the server.
fn store_full(caller_limit_reached: bool, retry_after: Duration) -> Status {
    let limit = match caller_limit_reached {
        true => format!(
            "this caller has used its share of the {RecordsFull} (`entries_max` and `caller_percent` in the limits of the store)"
        ),
        false => format!("all {RecordsFull} are in use (limit: `entries_max` in the limits of the store)"),
    };
    records_full(&limit, retry_after)
}

fn records_full(limit: &str, retry_after: Duration) -> Status {
    let message = format!("call rejected: {limit}; retry later");
    Status::new(Reason::Overloaded, Executed::No, message).with_retry_after(retry_after)
}

/// Rejects a call whose record cannot be read. `executed` says whether an earlier attempt may have run.
///
/// If the store is shared, the status has a delay for this server. A cluster client then sends retries to other workers.
pub(crate) fn records_unavailable(error: &StoreError, executed: Executed, is_shared: bool) -> Status {
    let cause = match error {
        // The texts of databases contain addresses, paths and user names.
        StoreError::Unavailable(_) | StoreError::Open { .. } => {
            "the request store is unavailable (the log of the server has the cause)".to_owned()
        }
        error => error.to_string(),
    };
    let message =
        format!("{cause}: cannot check whether the request ran before; retry later with the same request id");

    let status = Status::new(Reason::StoreUnavailable, executed, message);
    if is_shared { status.with_retry_after(CHECK_INTERVAL) } else { status }
}

/// Ends a call that has waited for another process until its deadline. By the delay, a cluster client recognizes that this
/// server was not slow.
pub(crate) fn lease_timeout(id: Uuid) -> Status {
    let message = format!(
        "the deadline passed while request {id} waited for the lease of another server, which still runs it or has stopped; retry \
         with the same request id, and set a timeout that is longer than the method and the `lease` of the store"
    );
    Status::new(Reason::DeadlineExceeded, Executed::Unknown, message)
        .with_retry_after(Duration::from_millis(100))
}

pub(crate) fn request_cancelled() -> Status {
    let message =
        "an operator has cancelled this request, and it does not run again; some of its steps may have run";
    Status::new(Reason::RequestCancelled, Executed::Yes, message)
}

/// The error for calls that were waiting for another call with the same request id.
pub(crate) fn original_rejected() -> Status {
    let message = "an earlier call with the same request id was rejected before it ran; retry the call";
    Status::new(Reason::Overloaded, Executed::No, message)
}

//! Keyed calls: a request runs once, and its retries get the recorded response.
//!
//! | file | job |
//! |---|---|
//! | `wait` | lets a call wait in the queue, unless its request has a record |
//! | `start` | **recognizes a retry** by its record, or starts a new request |
//! | `execute` | runs a new request, and records its response |
//! | `error_end` | decides whether an error of the handler is recorded |
//! | `handover` | replies to the queries and reports with which clients move a request id to another server |
//! | `lookup` | replies to other workers that look for the record of an HTTP client |
//! | `calls` | the state that these share, and the search for a record |
//!
//! The records themselves are in [`idempotency`](crate::idempotency).

mod calls;
mod error_end;
mod execute;
pub(super) mod handover;
pub(super) mod lookup;
pub(crate) mod node;
mod request_name;
mod start;
mod wait;

pub(super) use self::{
    calls::KeyedCalls,
    execute::{confirm_admission, confirm_alias, draining_error},
    start::{await_attached, check_request_id, replay, start},
    wait::{WaitEnd, has_answer, wait_for_permit},
};

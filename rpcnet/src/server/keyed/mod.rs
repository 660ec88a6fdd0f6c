//! Keyed calls: a request runs once, and its retries get the recorded response.
//!
//! | file | job |
//! |---|---|
//! | `wait` | lets a call wait in the queue, unless its request has a record |
//! | `start` | **recognizes a retry** by its record, or starts a new request |
//! | `execute` | runs a new request, and records its response |
//! | `error_end` | decides whether an error of the handler is recorded |
//! | `durable` | stores the request of a durable method, and continues it without its caller |
//! | `handover` | replies to the queries and reports with which clients move a request id to another server |
//! | `lookup` | replies to other workers that look for the record of an HTTP client |
//! | `calls` | the state that these share, and the search for a record |
//!
//! The records themselves are in [`idempotency`](crate::idempotency).

mod calls;
pub(super) mod durable;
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
    start::{check_request_id, start},
    wait::{WaitEnd, has_answer, wait_for_permit},
};

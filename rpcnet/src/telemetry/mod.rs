//! Records the tracing span, the duration and the error of each call, for clients and servers.
//!
//! `call_end` sees the end of each call and stream, and passes it to `metrics` and to the log of `errors`. Layers and cluster clients
//! create the `span`.

pub(crate) mod call_end;
pub(crate) mod errors;
pub mod metrics;
pub(crate) mod span;

use crate::base::{Code, FULL, HandoverNote, Reason, Status};

/// Returns whether a status is only a step in the handover of a request id or in the search for a free worker. Its call goes on.
fn is_intermediate(status: &Status) -> bool {
    HandoverNote::of(status).is_some() || status.reason() == FULL
}

/// Returns whether a stream has ended because the deadline of its own call has passed. That is the usual end of a subscription with a
/// timeout, so it is no failure. An earlier timeout, such as that of a dependency, is one.
fn is_stream_expiry(status: &Status, is_at_deadline: bool) -> bool {
    is_at_deadline && status.reason() == Reason::DeadlineExceeded
}

/// Returns whether the error of a stream is a fault. A server also ends a stream so that it continues on another server, or with a
/// fresh token.
fn is_stream_failure(status: &Status) -> bool {
    !matches!(
        (status.reason(), status.code()),
        (Reason::Draining, _) | (Reason::Unauthenticated, Code::Unavailable)
    )
}

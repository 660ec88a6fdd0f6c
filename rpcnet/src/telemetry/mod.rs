//! Records the tracing span, the duration and the error of each call, for clients and servers.
//!
//! `call_end` sees the end of each call and stream, and passes it to `metrics` and to the log of `errors`. Layers and cluster clients
//! create the `span`. `timeout` decides for all of them whether a stream has ended at its deadline.

pub(crate) mod call_end;
pub(crate) mod errors;
pub mod metrics;
pub(crate) mod span;
pub(crate) mod timeout;

use crate::base::{Code, FULL, HandoverNote, Reason, Status};

/// Returns whether a status is only a step in the handover of a request id or in the search for a free worker. Its call goes on.
fn is_intermediate(status: &Status) -> bool {
    HandoverNote::of(status).is_some() || status.reason() == FULL
}

/// Returns whether the error of a stream is a fault. A server also ends a stream so that it continues on another server, or with a
/// fresh token.
fn is_stream_failure(status: &Status) -> bool {
    !matches!(
        (status.reason(), status.code()),
        (Reason::Draining, _) | (Reason::Unauthenticated, Code::Unavailable)
    )
}

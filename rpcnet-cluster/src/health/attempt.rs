//! The start and the result of one attempt, as inputs of the health of a method.

use std::time::Instant;

/// How an attempt has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The method returned `Ok`, and its stream ended without an error or was dropped.
    Succeeded,
    /// The method or its stream returned an error, or the worker failed or refused the call.
    Failed,
    ConnectionLost,
    /// The worker has no capacity for the call.
    Overloaded,
    /// The worker has refused an attempt that asked not to wait.
    Full,
    TimedOut,
    /// The caller dropped the attempt before the response.
    Cancelled,
    /// The ending does not depend on the health of the worker.
    Unrelated,
}

/// The state of an attempt.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ticket {
    /// `None` for an attempt that was sent although the worker is ejected.
    pub(super) epoch: Option<u64>,
    pub(super) started_at: Instant,
    /// When the request was complete. `None` before this, and after the response.
    pub(super) waiting_since: Option<Instant>,
    pub(super) preference: Preference,
}

/// Why load balancing sends a call to this worker and not to any other.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Preference {
    /// The key of a call that always goes to the same worker.
    pub(crate) key: Option<u64>,
    /// Whether the client keeps its calls in one zone.
    pub(crate) has_zone: bool,
}

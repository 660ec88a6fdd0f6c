//! The facts of a failed attempt that decide about its retry.

use std::time::Duration;

use rpcnet::{Executed, Status};

use crate::dispatch::verdict::Verdict;

/// A failed attempt, as the schedule sees it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AttemptFailure {
    pub(crate) verdict: Verdict,
    pub(crate) executed: Executed,
    pub(crate) retry_after: Option<Duration>,
    /// Whether the attempt has read from the request stream.
    pub(crate) stream_consumed: bool,
    /// Whether all workers have recently refused a call of this method and caller.
    pub(crate) is_refusal_common: bool,
    /// Whether the worker is overloaded, and the retry goes to one that is not. It then needs no budget.
    pub(crate) is_retry_free: bool,
    /// Whether the worker does not serve yet.
    pub(crate) is_starting: bool,
}

impl From<&Status> for AttemptFailure {
    fn from(status: &Status) -> Self {
        Self {
            verdict: Verdict::of(status),
            executed: status.executed(),
            retry_after: status.retry_after(),
            stream_consumed: false,
            is_refusal_common: false,
            is_retry_free: false,
            is_starting: false,
        }
    }
}

//! The decisions of a retry schedule.

use std::time::Instant;

/// The next step of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RetryDecision {
    /// Send the call to one of these workers (indexes into the list of statuses).
    Attempt { indexes: Vec<usize> },
    /// Request the next decision at this time, or when the registry has changed.
    Wait { until: Instant },
    /// Do not retry: the call fails for this reason.
    GiveUp(GiveUpReason),
}

/// Why a call is not retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GiveUpReason {
    /// A retry would not succeed: the request is invalid, or the server has recorded the failure of a keyed call.
    NotRetryable,
    /// The call may have run, and its method is not safe to run twice.
    MayHaveRun,
    /// The call is a write that cannot be cancelled, and a reachable worker may still run it.
    StillRunning,
    /// The call has reached `attempts_max`.
    AttemptsExhausted,
    /// The client already retries too many calls.
    BudgetExhausted,
    /// The deadline has passed, or would pass before the next attempt starts.
    DeadlineExceeded,
    /// Part of the request stream was sent and cannot be sent again.
    StreamConsumed,
    /// No worker matched, or none could be reached, for as long as the call could wait.
    NoWorkers,
    /// All matching workers have rejected the method as unknown.
    MissingMethod,
}

/// Why an attempt starts beside a running one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Parallel {
    /// The response takes longer than most.
    Hedge,
    /// Each running attempt has used half of the call's time, and is stuck. `is_silent` is true if no worker of them replies to pings.
    Backup { is_silent: bool },
    /// The cluster has reported the worker of a keyed call as failed. The shared store decides whether the request runs again.
    Takeover { records: uuid::Uuid },
}

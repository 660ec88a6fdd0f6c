//! The state of a call in the scheduler, from its arrival to its end.

use std::time::{Duration, Instant};

use crate::base::Priority;

/// Identifies a waiting call.
pub(crate) type Ticket = u64;

/// A call that has to wait.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Call {
    pub(crate) priority: Priority,
    pub(crate) caller: u64,
    pub(crate) deadline: Option<Instant>,
    /// The time after which the client would rather try another server.
    pub(crate) wait_max: Option<Duration>,
    /// The time that the call has waited before, at any server.
    pub(crate) waited: Duration,
}

/// A call that has started.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Run {
    pub(crate) method: usize,
    pub(crate) started_at: Instant,
    pub(super) concurrency: usize,
    /// The number of calls of the method that had ended before its start.
    pub(super) ended_before: usize,
}

/// How a handler has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// It has not started, for example because the call had a recorded response.
    Unused,
    /// It was dropped at its deadline, and had most of the time of its call.
    TimedOut,
    /// It has returned, or its caller has cancelled it.
    Finished,
}

/// Why a call does not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The call has reached its `wait_max`. `None` means that it would probably be shed.
    Full {
        expected_wait: Option<Duration>,
    },
    QueueFull,
    /// The call can no longer finish before its deadline.
    Expired,
    /// Other calls of its flow have expired.
    Shed,
    /// Too many handlers of the method continue without a caller.
    Hanging,
}

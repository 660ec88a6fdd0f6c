//! The state of a call in the scheduler, from its arrival to its end.

use std::time::{Duration, Instant};

use super::Gate;
use crate::base::Priority;

/// Identifies a waiting call.
pub(crate) type Ticket = u64;

/// A call that has to wait.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Call {
    pub(crate) priority: Priority,
    /// Whether it continues a stream.
    pub(crate) is_continuation: bool,
    pub(crate) caller: u64,
    pub(crate) deadline: Option<Instant>,
    /// The time after which the client would rather try another server.
    pub(crate) wait_max: Option<Duration>,
    /// The time that the call has waited before: at any server, for a connection, or as part of an outer call.
    pub(crate) waited: Duration,
}

/// A call that has started.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Run {
    pub(crate) method: usize,
    pub(crate) started_at: Instant,
    pub(super) deadline: Option<Instant>,
    /// The time that it has waited before its arrival.
    pub(super) waited: Duration,
    /// The time that its handler has spent in nested calls. Zero until the handler returns.
    pub(crate) nested_time: Duration,
    /// Whether it counts towards the slots or the automatic limit of its method.
    pub(crate) has_place: bool,
    /// Whether it is a write whose client has given up.
    pub(crate) is_given_up: bool,
    /// The number of calls of the method that had returned before its start.
    pub(super) returned_before: u32,
    /// The calls that were running at its start, including itself.
    pub(super) concurrency: u32,
}

impl Run {
    /// Creates a run that the scheduler has not counted yet.
    #[inline]
    pub(super) fn new(
        started_at: Instant,
        method: usize,
        gate: Gate,
        deadline: Option<Instant>,
        waited: Duration,
    ) -> Self {
        let has_place = gate.applies_to(deadline);
        Self {
            method,
            started_at,
            deadline,
            waited,
            nested_time: Duration::ZERO,
            has_place,
            is_given_up: false,
            returned_before: 0,
            concurrency: 0,
        }
    }

    /// Returns the deadline of a write that has continued beyond it.
    #[inline]
    pub(super) fn missed_deadline(&self, now: Instant) -> Option<Instant> {
        self.deadline.filter(|deadline| self.is_given_up && now >= *deadline)
    }
}

/// How a call has ended, including its response stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// Its duration shows nothing about the method, for example because the call had a recorded response.
    Unused,
    /// It was cancelled, or has reached its deadline.
    Dropped,
    Returned,
    /// Its handler has kept its thread busy from its start until it returned.
    Computed,
}

/// The measurements of a call that has returned or timed out.
#[derive(Debug, Clone, Copy)]
pub(super) struct EndedCall {
    pub(super) run: Run,
    pub(super) ending: Ending,
    pub(super) duration: Duration,
    /// The time that it had left at its start.
    pub(super) timeout: Duration,
    /// The calls that have returned since its start, including itself.
    pub(super) returned_meanwhile: usize,
}

impl EndedCall {
    /// A handler that cannot be cancelled returns after its deadline.
    #[inline]
    pub(super) fn has_timed_out(self) -> bool {
        self.ending == Ending::Dropped || self.duration >= self.timeout
    }

    /// Returns the duration, but at least the resolution of a timer.
    #[inline]
    pub(super) fn seconds(self) -> f64 {
        self.duration.max(Duration::from_millis(1)).as_secs_f64()
    }
}

/// Returns the duration from which a call is close to this timeout.
#[inline]
pub(super) fn most_of(timeout: Duration) -> Duration {
    const REST_DIVISOR: u32 = 4;
    timeout.saturating_sub(timeout / REST_DIVISOR)
}

/// Returns the longest wait or run that leaves as much time for the other one.
#[inline]
pub(crate) fn half_of(timeout: Duration) -> Duration {
    timeout / 2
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
    /// An automatic limit has no place for the call, and its rejection waits for [`Call::rejection_time`]. A batch job replaces each
    /// rejected call, and would otherwise lose calls faster than without the limit.
    Postponed,
    /// Other calls of its flow have expired.
    Shed,
    /// Too many handlers of the method continue without a caller.
    Hanging,
}

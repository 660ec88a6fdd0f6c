//! A call in the queue, and the time that it has left.

use std::time::{Duration, Instant};

use super::super::{Call, half_of};

#[derive(Debug)]
pub(in super::super) struct Waiter {
    pub(in super::super) call: Call,
    pub(in super::super) arrived_at: Instant,
    /// The time of its timer.
    pub(super) due_at: Option<Instant>,
}

/// This part of the timeout is kept for the way back of a rejection.
const RETURN_DIVISOR: u32 = 100;

impl Waiter {
    pub(super) fn new(now: Instant, call: Call) -> Self {
        Self { call, arrived_at: now, due_at: None }
    }

    pub(super) fn waits_since(&self) -> Instant {
        self.arrived_at.checked_sub(self.call.waited).unwrap_or(self.arrived_at)
    }

    pub(super) fn waited(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.waits_since())
    }

    pub(super) fn timeout(&self) -> Option<Duration> {
        self.call.timeout(self.arrived_at)
    }

    /// Returns the time from which the call is not expected to finish. Its refusal then still reaches the client.
    pub(super) fn expires_at(&self, call_time: Duration) -> Option<Instant> {
        let (deadline, timeout) = self.call.deadline.zip(self.timeout())?;

        // A caller with a shorter timeout than the usual time expects a cheap call.
        let needed =
            if call_time < timeout { call_time.max(timeout / RETURN_DIVISOR) } else { half_of(timeout) };
        Some(deadline.checked_sub(needed).unwrap_or(self.arrived_at))
    }

    pub(super) fn is_too_late(&self, now: Instant, call_time: Duration) -> bool {
        self.expires_at(call_time).is_some_and(|at| at <= now)
    }
}

impl Call {
    /// Returns the time of a [postponed](super::Refusal::Postponed) rejection.
    pub(crate) fn rejection_time(&self, arrived_at: Instant) -> Option<Instant> {
        self.deadline?.checked_sub(self.timeout(arrived_at)? / RETURN_DIVISOR)
    }

    /// Returns the time that the call had at the start of its first wait.
    pub(crate) fn timeout(&self, arrived_at: Instant) -> Option<Duration> {
        Some(self.deadline?.saturating_duration_since(arrived_at).saturating_add(self.waited))
    }
}

//! Decides whether a call or its stream has ended at its deadline, for the metrics, the log, the spans and the counts of attempts.

use std::time::Duration;

use tokio::time::Instant;

use crate::base::{Reason, Status};

/// The share of its time after which a dropped call has timed out. A client cancels at its own deadline, and that of the server is
/// later by the delay of the request.
const TIMED_OUT_SHARE: f64 = 0.9;

/// The most by which that end can precede the deadline. A client can drop a long stream in its last minutes.
const TIMED_OUT_MARGIN_MAX: Duration = Duration::from_secs(1);

/// The seconds from the start of a call to a deadline. The future of each call has two, which together are as large as one `Instant`.
#[derive(Debug, Clone, Copy)]
pub struct Timeout(Option<f32>);

impl Timeout {
    /// Returns the timeout of a call that has started at `started_at`.
    #[inline]
    pub fn new(started_at: Instant, deadline: Option<std::time::Instant>) -> Self {
        Self(deadline.map(|deadline| (deadline - started_at.into_std()).as_secs_f32()))
    }

    pub(super) fn is_used_up(self, started_at: Instant) -> bool {
        self.0.map(Duration::from_secs_f32).is_some_and(|timeout| {
            started_at.elapsed()
                >= timeout.mul_f64(TIMED_OUT_SHARE).max(timeout.saturating_sub(TIMED_OUT_MARGIN_MAX))
        })
    }

    /// Returns whether a stream has ended because the deadline of its own call has passed. That is the usual end of a subscription with a
    /// timeout, so it does not count as a failure. An earlier timeout, such as that of a dependency, does.
    pub fn is_stream_expiry(self, started_at: Instant, status: &Status) -> bool {
        status.reason() == Reason::DeadlineExceeded && self.is_used_up(started_at)
    }
}

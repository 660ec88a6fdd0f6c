//! Arithmetic with times that cannot overflow.

use std::time::{Duration, Instant};

/// Thirty years. Settings are limited to it, so that adding them to a time cannot overflow.
pub(crate) const DELAY_MAX: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

/// Returns `start + duration`, with the duration limited to [`DELAY_MAX`].
pub(crate) fn add_clamped(start: Instant, duration: Duration) -> Instant {
    start + duration.min(DELAY_MAX)
}

//! Durations of any length: `Duration::MAX` means "never", and zero turns a timeout off.

use std::time::{Duration, Instant};

/// 30 years. A longer duration could exceed the range of `Instant`.
const DURATION_MAX: Duration = Duration::from_secs(30 * 365 * 86_400);

/// Returns `now + after`. Limits `after` to 30 years, so that `Duration::MAX` can be used for "never".
pub(crate) fn saturating_add(now: Instant, after: Duration) -> Instant {
    now + after.min(DURATION_MAX)
}

/// Returns a timeout of 30 years for a setting of zero, which turns the timeout off.
pub(crate) fn timeout_or_never(timeout: Duration) -> Duration {
    if timeout.is_zero() { DURATION_MAX } else { timeout.min(DURATION_MAX) }
}

/// Returns the time of the system, even if that of tokio is paused. For measuring computations.
pub(crate) fn real_now() -> Instant {
    Instant::now()
}

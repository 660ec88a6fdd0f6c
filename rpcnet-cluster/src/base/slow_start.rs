//! The share of the calls that a worker gets after it has started to get calls.

use std::time::{Duration, Instant};

/// The duration of slow start. The worker has cold caches, and all clients turn to it at the same time.
const DURATION: Duration = Duration::from_secs(10);
/// The initial share. It is not 0, because a worker without calls never warms up. Envoy's default.
const FACTOR_MIN: f64 = 0.1;

/// Returns the fraction of its normal share that a worker gets: from 0.1 at `started_at` to 1 after ten seconds.
#[inline]
pub(crate) fn slow_start_factor(started_at: Instant, now: Instant) -> f64 {
    let age = now.saturating_duration_since(started_at);
    if age >= DURATION {
        return 1.0;
    }
    (age.as_secs_f64() / DURATION.as_secs_f64()).max(FACTOR_MIN)
}

//! Durations of any length: `Duration::MAX` means "never", and zero turns a timeout off.

use std::time::{Duration, Instant};

/// 30 years. A longer duration could exceed the range of `Instant`.
const DURATION_MAX: Duration = Duration::from_secs(30 * 365 * 86_400);

/// Returns `now + after`. Limits `after` to 30 years, so that `Duration::MAX` can be used for "never".
pub(crate) fn saturating_add(now: Instant, after: Duration) -> Instant {
    now + after.min(DURATION_MAX)
}

/// Returns the time `age` before `now`, or else the earliest `Instant`. On some systems, that is the start of the machine.
pub fn saturating_sub(now: Instant, age: Duration) -> Instant {
    let parts = std::iter::successors(Some(age), |part| (!part.is_zero()).then(|| *part / 2));

    now.checked_sub(age)
        .unwrap_or_else(|| parts.fold(now, |time, part| time.checked_sub(part).unwrap_or(time)))
}

/// Returns a timeout of 30 years for a setting of zero, which turns the timeout off.
pub(crate) fn timeout_or_never(timeout: Duration) -> Duration {
    if timeout.is_zero() { DURATION_MAX } else { timeout.min(DURATION_MAX) }
}

/// The clocks that measure a computation.
#[derive(Clone, Copy)]
pub(crate) struct Clocks {
    pub(crate) now: fn() -> Instant,
    /// Returns the processor time of this thread, if the system reports it.
    pub(crate) processor_time: fn() -> Option<Duration>,
}

impl Clocks {
    /// They also run if the time of tokio is paused.
    pub(crate) const SYSTEM: Self = Self { now: Instant::now, processor_time };
}

#[cfg(target_os = "linux")]
fn processor_time() -> Option<Duration> {
    nix::time::ClockId::CLOCK_THREAD_CPUTIME_ID.now().ok().map(Duration::from)
}

#[cfg(not(target_os = "linux"))]
fn processor_time() -> Option<Duration> {
    None
}

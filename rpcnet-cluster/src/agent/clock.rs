//! The clock of a node. It continues while the host sleeps, so that the node notices how long it was away.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The total time in milliseconds for which the host has slept.
static SLEPT_MILLIS: AtomicU64 = AtomicU64::new(0);

/// Two clocks are read one after the other, so they differ slightly although the host did not sleep.
const SLEEP_MIN: Duration = Duration::from_millis(100);

/// Returns the time of the tokio runtime, which tests can pause, plus the time for which the host has slept.
///
/// On Linux, the clock of the runtime (`CLOCK_MONOTONIC`) stops while the host sleeps.
pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std() + slept()
}

/// Converts a time of this clock into one for the timers of the runtime.
pub(crate) fn to_timer(at: Instant) -> tokio::time::Instant {
    let slept = Duration::from_millis(SLEPT_MILLIS.load(Ordering::Relaxed));
    at.checked_sub(slept).unwrap_or(at).into()
}

fn slept() -> Duration {
    let known = Duration::from_millis(SLEPT_MILLIS.load(Ordering::Relaxed));
    let Some(measured) = measure_sleep().filter(|&measured| measured >= known + SLEEP_MIN) else {
        return known;
    };
    // The clock must never go back, so the value only increases.
    let millis = measured.as_millis() as u64;
    Duration::from_millis(SLEPT_MILLIS.fetch_max(millis, Ordering::Relaxed).max(millis))
}

/// Returns for how long the host has slept since it was started.
#[cfg(target_os = "linux")]
fn measure_sleep() -> Option<Duration> {
    use nix::time::{ClockId, clock_gettime};
    // Read first, so that an interruption between the two calls does not look like a sleep.
    let with_sleep = Duration::from(clock_gettime(ClockId::CLOCK_BOOTTIME).ok()?);
    with_sleep.checked_sub(clock_gettime(ClockId::CLOCK_MONOTONIC).ok()?.into())
}

/// On other systems, the clock of the runtime either continues during sleep or there is no way to measure it.
#[cfg(not(target_os = "linux"))]
fn measure_sleep() -> Option<Duration> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_never_goes_back_and_timers_use_the_clock_of_the_runtime() {
        let mut last = now();
        for _ in 0..10_000 {
            let next = now();
            assert!(next >= last);
            last = next;
        }
        let timer = to_timer(last).into_std();
        assert!(timer <= Instant::now() && timer + Duration::from_secs(60) > Instant::now());
    }
}

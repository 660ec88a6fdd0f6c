//! Delays that grow with each failure.

use std::time::Duration;

/// Exponential backoff with full jitter: `rand(0, 1) · min(cap, base · 2ⁿ)`.
///
/// Full jitter spreads the retries of calls that failed together. In the measurements of the source it needs the fewest
/// calls and nearly the shortest time until all have succeeded.
///
/// Source: Brooker, "Exponential Backoff And Jitter",
/// <https://aws.amazon.com/blogs/architecture/exponential-backoff-and-jitter/>.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Backoff {
    pub(crate) base: Duration,
    pub(crate) cap: Duration,
}

impl Backoff {
    /// 50 ms cover a reconnect or a short queue. 2 s are a fifth of the default deadline, so that a call does not spend most
    /// of its time waiting.
    pub(crate) const DEFAULT: Self = Self { base: Duration::from_millis(50), cap: Duration::from_secs(2) };

    /// The maximum time by which a server can extend the client's own delay, so that a server cannot block its clients.
    const RETRY_AFTER_EXTRA_MAX: Duration = Duration::from_secs(5);

    /// Returns the delay before a retry that follows `earlier` other retries. `random` is in `0.0..1.0`.
    pub(crate) fn delay(&self, earlier: u32, random: f64) -> Duration {
        let exponential = self.base.saturating_mul(2_u32.saturating_pow(earlier));
        exponential.min(self.cap).mul_f64(random)
    }

    /// Extends `delay` to the server's `retry_after`, by at most [`RETRY_AFTER_EXTRA_MAX`](Self::RETRY_AFTER_EXTRA_MAX).
    /// Never shortens it.
    pub(crate) fn apply_retry_after(delay: Duration, retry_after: Option<Duration>) -> Duration {
        retry_after.map_or(delay, |retry_after| retry_after.clamp(delay, delay + Self::RETRY_AFTER_EXTRA_MAX))
    }
}

/// Returns `base · 2^exponent`, at most `max`, changed by up to ± 50 %.
pub(crate) fn jittered_backoff(base: Duration, exponent: u32, max: Duration, random: f64) -> Duration {
    base.saturating_mul(2_u32.saturating_pow(exponent)).min(max).mul_f64(0.5 + random)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn the_delay_doubles_up_to_the_cap_and_is_multiplied_by_the_random_number() {
        let longest: Vec<_> = (0..8).map(|n| Backoff::DEFAULT.delay(n, 1.0)).collect();
        assert_eq!(longest, [50, 100, 200, 400, 800, 1_600, 2_000, 2_000].map(ms));
        assert_eq!(Backoff::DEFAULT.delay(2, 0.25), ms(50));
        assert_eq!(Backoff::DEFAULT.delay(u32::MAX, 0.0), ms(0));
    }

    #[test]
    fn retry_after_extends_the_delay_by_at_most_five_seconds() {
        let own_delay = ms(100);
        for (retry_after, expected) in
            [(None, 100), (Some(ms(10)), 100), (Some(ms(900)), 900), (Some(ms(60_000)), 5_100)]
        {
            assert_eq!(Backoff::apply_retry_after(own_delay, retry_after), ms(expected));
        }
    }
}

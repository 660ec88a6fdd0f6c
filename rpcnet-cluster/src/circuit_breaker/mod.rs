//! The public circuit breaker, for calls that do not go through a resilient client.
//!
//! Workers do not use it: `crate::endpoint` and `crate::health` eject them.

mod state_machine;
mod success_rate;

use std::{fmt, future::Future, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use self::state_machine::{BreakerCore, BreakerEpoch, BreakerLimits, BreakerOutcome};
use crate::base::{CircuitState, DELAY_MAX};

/// A circuit breaker: stops calls to a service that keeps failing, and tests after a while whether it has recovered.
///
/// ```text
///            too many failures                   open time is over
///   Closed ───────────────────► Open ───────────────────────► HalfOpen: one call is let through as a probe
///     ▲                           ▲          the probe failed     │ │
///     │                           └───────────────────────────────┘ │
///     └─────────────────────────────────────────────────────────────┘ the probe succeeded
/// ```
///
/// It opens after 5 consecutive failures, or if fewer than 80 % of at least 20 calls succeeded in the last 30 s. It stays open
/// for 1 s, and twice as long each time it opens again, at most for 60 s. This time is randomized by ± 50 %, so that many
/// processes do not return at once. While the breaker is half-open, it rejects all calls but the probe. It ignores the results of
/// calls that started before its last state change, so a late success cannot close it.
///
/// [`ResilientClient`](crate::ResilientClient) ejects its workers itself. Use this type for services that are called in another
/// way: a database, or an HTTP API. Cheap to clone; clones share the state. Needs tokio's clock.
///
/// ```
/// use rpcnet_cluster::{CircuitBreaker, CircuitError};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// # async fn query() -> Result<u32, std::io::Error> { Ok(1) }
/// let breaker = CircuitBreaker::builder().consecutive_failures_max(3).build();
/// // Your program decides which errors count as failures of the database.
/// let is_failure = |error: &std::io::Error| error.kind() != std::io::ErrorKind::NotFound;
/// match breaker.call(query(), is_failure).await {
///     Ok(rows) => println!("{rows} rows"),
///     Err(CircuitError::Open { retry_after }) => println!("not called; retry in {retry_after:?}"),
///     Err(CircuitError::Failed(error)) => println!("{error}"),
/// }
/// # }
/// ```
///
/// Source: Nygard, "Release It!" (2007); <https://martinfowler.com/bliki/CircuitBreaker.html>.
#[derive(Debug, Clone)]
pub struct CircuitBreaker {
    core: Arc<Mutex<BreakerCore>>,
    probe_timeout: Duration,
}

/// Settings of a [`CircuitBreaker`], from [`CircuitBreaker::builder`].
#[derive(Debug, Clone)]
#[must_use]
pub struct CircuitBreakerBuilder {
    limits: BreakerLimits,
    probe_timeout: Duration,
}

impl CircuitBreakerBuilder {
    /// Opens the breaker after this number of consecutive failures, at least 1. Default: 5.
    pub fn consecutive_failures_max(mut self, failures: u32) -> Self {
        self.limits.consecutive_failures_max = failures.max(1);
        self
    }

    /// Opens the breaker if a smaller share than `rate` of the calls of the last 30 s succeeded and there were at least `calls`
    /// of them. Default: 0.8 and 20. A rate of 0 turns this rule off.
    pub fn success_rate_min(mut self, rate: f64, calls: u32) -> Self {
        self.limits.success_rate_min = rate.clamp(0.0, 1.0);
        self.limits.calls_min = calls;
        self
    }

    /// Sets how long the breaker stays open: `base` the first time, then twice as long each time, at most `max`. Default: 1 s
    /// and 60 s.
    pub fn open_duration(mut self, base: Duration, max: Duration) -> Self {
        self.limits.open_duration_base = base.min(DELAY_MAX);
        self.limits.open_duration_max = max.max(base).min(DELAY_MAX);
        self
    }

    /// Sets the time after which another call is let through if the probe has no result yet. It does not cancel the probe, whose
    /// result still counts. Default: [`CircuitBreaker::PROBE_TIMEOUT_DEFAULT`]. With zero, each call may be a probe while the
    /// breaker is half-open.
    pub fn probe_timeout(mut self, timeout: Duration) -> Self {
        self.probe_timeout = timeout.min(DELAY_MAX);
        self
    }

    /// Creates a closed circuit breaker.
    #[must_use]
    pub fn build(self) -> CircuitBreaker {
        let core = Arc::new(Mutex::new(BreakerCore::new(self.limits)));
        CircuitBreaker { core, probe_timeout: self.probe_timeout }
    }
}

/// The error of a call through a [`CircuitBreaker`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CircuitError<E> {
    /// The circuit breaker is open. The call was not made.
    #[error("call rejected: the circuit breaker is open; retry in {retry_after:?}")]
    Open {
        /// The time until the next call is let through, unless a running probe ends earlier.
        retry_after: Duration,
    },
    /// The call was made and returned an error.
    #[error(transparent)]
    Failed(E),
}

impl CircuitBreaker {
    /// The default of [`probe_timeout`](CircuitBreakerBuilder::probe_timeout): 10 s, the default deadline of a call.
    pub const PROBE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

    /// Creates a closed circuit breaker with the default settings.
    pub fn new() -> Self {
        Self::builder().build()
    }

    /// Returns the settings for a circuit breaker.
    pub fn builder() -> CircuitBreakerBuilder {
        CircuitBreakerBuilder { limits: BreakerLimits::DEFAULT, probe_timeout: Self::PROBE_TIMEOUT_DEFAULT }
    }

    /// Awaits `future` if the breaker admits the call. Otherwise drops it without polling it.
    ///
    /// `is_failure` decides whether an error counts as a failure of the called service. Other errors, such as "row not
    /// found", count as a success. A call that is dropped before it completes does not count.
    ///
    /// # Errors
    ///
    /// Returns [`CircuitError::Open`] if the call was not made, and [`CircuitError::Failed`] with the error of the future if
    /// it was.
    pub async fn call<T, E>(
        &self,
        future: impl Future<Output = Result<T, E>>,
        is_failure: impl FnOnce(&E) -> bool,
    ) -> Result<T, CircuitError<E>> {
        let mut permit = self.try_acquire().map_err(|retry_after| CircuitError::Open { retry_after })?;
        let result = future.await;
        let has_failed = result.as_ref().is_err_and(is_failure);
        permit.finish(if has_failed { BreakerOutcome::Failure } else { BreakerOutcome::Success });
        result.map_err(CircuitError::Failed)
    }

    /// Returns the current state.
    pub fn state(&self) -> CircuitState {
        self.core.lock().circuit_state()
    }

    fn try_acquire(&self) -> Result<BreakerPermit<'_>, Duration> {
        let now = now();
        let mut core = self.core.lock();
        if !core.admits(now) {
            let until = core.open_until().unwrap_or(now);
            return Err(until.saturating_duration_since(now));
        }
        let until = now + self.probe_timeout;
        let epoch = core.handle_picked(now, until);
        Ok(BreakerPermit { core: &self.core, epoch: Some(epoch) })
    }
}

impl Default for CircuitBreaker {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Display for CircuitState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CircuitState::Closed => "closed",
            CircuitState::Open => "open",
            CircuitState::HalfOpen => "half-open",
        })
    }
}

/// An admitted call. Dropping it before [`finish`](Self::finish) means that the call was cancelled.
struct BreakerPermit<'a> {
    core: &'a Mutex<BreakerCore>,
    epoch: Option<BreakerEpoch>,
}

impl BreakerPermit<'_> {
    fn finish(&mut self, outcome: BreakerOutcome) {
        if let Some(epoch) = self.epoch.take() {
            self.core.lock().handle_ended(now(), epoch, outcome, fastrand::f64());
        }
    }
}

impl Drop for BreakerPermit<'_> {
    fn drop(&mut self) {
        self.finish(BreakerOutcome::Ignored);
    }
}

fn now() -> std::time::Instant {
    Instant::now().into_std()
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    async fn complete_after(delay: Duration, result: Result<u8, u8>) -> Result<u8, u8> {
        tokio::time::sleep(delay).await;
        result
    }

    async fn open_breaker() -> CircuitBreaker {
        let breaker = CircuitBreaker::new();
        for _ in 0..5 {
            assert_eq!(breaker.state(), CircuitState::Closed);
            let failed = breaker.call(complete_after(ms(1), Err(3)), |_| true).await;
            assert_eq!(failed, Err(CircuitError::Failed(3)));
        }
        breaker
    }

    #[tokio::test(start_paused = true)]
    async fn opens_and_then_closes_after_one_successful_probe() {
        let breaker = open_breaker().await;
        assert_eq!(breaker.state(), CircuitState::Open);
        let not_polled = async { panic!("a rejected future is not polled") };
        let rejected: Result<u8, CircuitError<u8>> = breaker.call(not_polled, |_| true).await;
        let Err(CircuitError::Open { retry_after }) = rejected else { panic!("{rejected:?}") };
        assert!(retry_after >= ms(500) && retry_after <= ms(1_500), "{retry_after:?}");
        tokio::time::sleep(retry_after).await;
        let (probing_breaker, other) = (breaker.clone(), breaker.clone());
        let probe =
            tokio::spawn(async move { probing_breaker.call(complete_after(ms(100), Ok(1)), |_| true).await });
        tokio::time::sleep(ms(1)).await;
        assert_eq!(breaker.state(), CircuitState::HalfOpen);
        let concurrent = other.call(complete_after(ms(1), Ok(2)), |_| true).await;
        assert!(matches!(concurrent, Err(CircuitError::Open { .. })), "one probe: {concurrent:?}");
        assert_eq!(probe.await.expect("no panic"), Ok(1));
        assert_eq!(breaker.state(), CircuitState::Closed);
    }

    #[tokio::test(start_paused = true)]
    async fn errors_that_are_no_failures_do_not_open_the_breaker() {
        let breaker = CircuitBreaker::new();
        for _ in 0..100 {
            let result = breaker.call(complete_after(ms(1), Err(4)), |error| *error != 4).await;
            assert_eq!(result, Err(CircuitError::Failed(4)));
        }
        assert_eq!(breaker.state(), CircuitState::Closed);
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_success_of_an_earlier_call_does_not_close_the_breaker() {
        let breaker = CircuitBreaker::new();
        let old = breaker.clone();
        let old = tokio::spawn(async move { old.call(complete_after(ms(50), Ok(1)), |_| true).await });
        tokio::time::sleep(ms(1)).await;
        for _ in 0..5 {
            let _ = breaker.call(complete_after(ms(1), Err(3)), |_| true).await;
        }
        assert_eq!(old.await.expect("no panic"), Ok(1));
        assert_eq!(breaker.state(), CircuitState::Open);
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_probe_permits_another() {
        let breaker = open_breaker().await;
        tokio::time::sleep(ms(1_500)).await;
        let probe = breaker.call(complete_after(ms(5_000), Ok(1)), |_| true);
        tokio::time::timeout(ms(10), probe).await.expect_err("the probe takes longer");
        assert_eq!(breaker.call(complete_after(ms(1), Ok(2)), |_| true).await, Ok(2));
        assert_eq!(breaker.state(), CircuitState::Closed);
    }
}

//! The settings of a resilient client: for each method, and for each call.

use std::time::Duration;

use super::hedge::Hedge;
use crate::base::{Backoff, DELAY_MAX};

/// The retry, backoff and throttling settings of a [`ResilientClient`](crate::ResilientClient). Each method has its own
/// budget and throttle.
///
/// The defaults suit most services. Limits of a single call, such as the number of attempts, are methods of
/// [`ResilientClient`](crate::ResilientClient).
///
/// ```
/// use std::time::Duration;
/// use rpcnet_cluster::Resilience;
///
/// let slow_retries = Resilience::default().backoff(Duration::from_millis(200), Duration::from_secs(5));
/// ```
///
/// | setting | default | reason for the default |
/// |---|---|---|
/// | [`backoff`](Self::backoff) | 50 ms, at most 2 s | 50 ms cover a reconnect or a short queue; 2 s are a fifth of the default deadline |
/// | [`retry_ratio`](Self::retry_ratio) | 0.2 | a service with some spare capacity can serve 20 % more calls |
/// | [`retries_per_second_min`](Self::retries_per_second_min) | 3 | a client with few calls can retry them too |
/// | [`throttle`](Self::throttle) | on | workers also spend time on calls that they reject |
///
/// Pass the settings to [`ResilientClient::resilience`](crate::ResilientClient::resilience).
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Resilience {
    pub(crate) backoff: Backoff,
    pub(crate) retry_ratio: f64,
    pub(crate) retries_per_second_min: u32,
    pub(crate) throttle: bool,
}

impl Default for Resilience {
    fn default() -> Self {
        Self { backoff: Backoff::DEFAULT, retry_ratio: 0.2, retries_per_second_min: 3, throttle: true }
    }
}

impl Resilience {
    /// Sets the delay before the second and each further retry of a call: a random part of `base · 2ⁿ`, at most `cap`.
    /// Default: 50 ms and 2 s.
    ///
    /// The first retry has no delay if there is a worker that the call has not tried.
    #[must_use]
    pub fn backoff(mut self, base: Duration, cap: Duration) -> Self {
        let [base, cap] = [base, cap.max(base)].map(|delay| delay.min(DELAY_MAX));
        self.backoff = Backoff { base, cap };
        self
    }

    pub(super) fn permits_retries(&self) -> bool {
        self.retry_ratio > 0.0 || self.retries_per_second_min > 0
    }

    /// Limits retries and hedges to this share of a method's calls of the last 10 s, in addition to
    /// [`retries_per_second_min`](Self::retries_per_second_min). Default: 0.2. Clamped to 0–1. Unless both are 0, a retry
    /// from an overloaded worker to one that is not overloaded is always allowed.
    ///
    /// Above 0.5, retries can keep an overload going after its cause is gone: see Bronson et al., "Metastable Failures in
    /// Distributed Systems", HotOS 2021.
    #[must_use]
    pub fn retry_ratio(mut self, ratio: f64) -> Self {
        self.retry_ratio = ratio.clamp(0.0, 1.0);
        self
    }

    /// Sets the number of retries and hedges per second and method that are allowed in addition to [`retry_ratio`](Self::retry_ratio).
    /// Default: 3.
    #[must_use]
    pub fn retries_per_second_min(mut self, retries: u32) -> Self {
        self.retries_per_second_min = retries;
        self
    }

    /// Sets whether the client fails calls of a method without sending them while workers reject most of its attempts with
    /// [`Reason::Overloaded`](rpcnet::Reason::Overloaded). Default: on.
    ///
    /// The probability is `(requests − 2·accepts) / (requests + 1)` over the last 10 s, at most 80 %. Methods with fewer
    /// than five attempts per second are never throttled, and neither are priorities that no worker has rejected in
    /// the last second, or calls that can go to a worker that is not overloaded. Source: "Site Reliability Engineering",
    /// <https://sre.google/sre-book/handling-overload/>.
    #[must_use]
    pub fn throttle(mut self, enabled: bool) -> Self {
        self.throttle = enabled;
        self
    }
}

/// The settings that apply to each call of a client. `ResilientClient` documents them.
#[derive(Debug, Clone)]
pub(super) struct CallPolicy {
    pub(super) ready_timeout: Duration,
    pub(super) attempts_max: u32,
    pub(super) hedge: Option<Hedge>,
    pub(super) load_max: Option<f64>,
    pub(super) affinity: Option<u64>,
}

//! The settings for the ejection of workers whose calls fail.

use std::time::Duration;

/// Sets when a worker loses the calls of a method, and for how long.
///
/// A registry compares each worker with the other workers that serve the same method. It ejects a worker that fails clearly
/// more often than they do, or that stops responding while they respond. Errors that all workers return alike eject none.
///
/// ```
/// use std::time::Duration;
/// use rpcnet_cluster::{Balancer, Ejection};
///
/// let ejection = Ejection::default().duration(Duration::from_secs(5), Duration::from_secs(120));
/// let balancer = Balancer::default().ejection(ejection); // pass it to the registry
/// ```
///
/// Workers to which connecting fails are avoided with any settings.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct Ejection {
    pub(super) failures_min: u32,
    pub(super) duration_base: Duration,
    pub(super) duration_max: Duration,
    pub(super) share_max: f64,
    pub(crate) moves_keyed_calls: bool,
}

impl Default for Ejection {
    fn default() -> Self {
        Self {
            failures_min: 4,
            duration_base: Duration::from_secs(1),
            duration_max: Duration::from_secs(20),
            share_max: 1.0,
            moves_keyed_calls: true,
        }
    }
}

impl Ejection {
    /// Sets how many calls must have failed, or must be waiting for a response, before a worker can be ejected; at least 1.
    /// Default: 4.
    ///
    /// Fewer failures can be one user's repeated call. More are needed if the other workers fail too.
    #[must_use]
    pub fn failures_min(self, calls: u32) -> Self {
        Self { failures_min: calls.max(1), ..self }
    }

    /// Sets the time after which a single call tests an ejected worker: `base`, doubled after each failed test, at most `max`.
    /// Default: 1 s, which is long enough for a restart, and 20 s, so that a broken worker costs three tests per minute.
    ///
    /// Before `max`, the test also waits until the other workers have served 200 calls, so that tests cost few failed calls.
    /// It always waits for 10 calls per ejected worker, up to 200.
    #[must_use]
    pub fn duration(self, base: Duration, max: Duration) -> Self {
        /// A limit, so that adding the duration to a time cannot overflow.
        const ONE_YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

        Self { duration_base: base.min(ONE_YEAR), duration_max: max.max(base).min(ONE_YEAR), ..self }
    }

    /// Sets the largest share of the workers that is ejected for one method. Default: 1. Clamped to 0–1.
    ///
    /// 0 turns ejection off. With any other share, at least one worker can be ejected, but never the last one. If most workers are
    /// ejected, they still get the calls that the others have no room for.
    #[must_use]
    pub fn share_max(self, share: f64) -> Self {
        Self { share_max: share.clamp(0.0, 1.0), ..self }
    }

    /// Sets whether new keyed calls avoid workers that are ejected or not ready. Default: true. Retries always go to the worker
    /// that has their record.
    ///
    /// With false, each request id stays with its worker, and fails while that worker is broken. It still moves if the worker lacks a field
    /// of the call.
    #[must_use]
    pub fn moves_keyed_calls(self, enabled: bool) -> Self {
        Self { moves_keyed_calls: enabled, ..self }
    }
}

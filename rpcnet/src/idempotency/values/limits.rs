//! Limits of the records of keyed calls, and the behavior when they are reached.

use std::time::Duration;

/// The behavior for new keyed calls when the limit of records is reached.
///
/// ```
/// use rpcnet::{CacheLimits, WhenFull};
///
/// // Accept that a late duplicate may run again, so that fewer calls are rejected.
/// let mut limits = CacheLimits::default();
/// limits.when_full = WhenFull::BestEffort;
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum WhenFull {
    /// Rejects new calls with `Overloaded` before they run, and sets [`Status::retry_after`](crate::Status::retry_after).
    /// No record is removed before its window has passed.
    #[default]
    Strict,
    /// Removes the oldest record of an ended request: if the caller has reached its share, its own oldest one. Records
    /// of running requests stay. If there are no others, new calls are rejected as with [`Strict`](Self::Strict).
    ///
    /// **A request whose record was removed can run twice.** A retry that carries the time of its first attempt is
    /// rejected, unless its method has `on_unknown = "rerun"`. A repeat without this time runs like a new request.
    ///
    /// [`Server::keyed_gauge`](crate::Server::keyed_gauge) returns how far back the records reach (`effective_window`).
    BestEffort,
}

/// Limits of the records by which a server recognizes repeated keyed calls.
///
/// | setting | default | reason |
/// |---|---|---|
/// | [`window`](Self::window) | 5 min | longer than callers usually keep retrying |
/// | [`entries_max`](Self::entries_max) | 1 000 000 | enough for 3 300 keyed calls per second and a window of 5 min, in at most 100 MB |
/// | [`bytes_max`](Self::bytes_max) | 64 MiB | limits the memory of all responses |
/// | [`response_bytes_max`](Self::response_bytes_max) | 1 MiB | a few large responses cannot displace all others |
/// | [`caller_percent`](Self::caller_percent) | 25 | a single caller cannot fill the table: it can make 830 keyed calls per second |
/// | [`when_full`](Self::when_full) | [`Strict`](WhenFull::Strict) | without its record, a payment could be made twice |
///
/// In memory, a record takes less than 100 bytes plus the response. When the responses exceed a limit, the oldest are
/// discarded, but their records stay: a repeat of such a request gets `AlreadyCompleted` and does not run again.
///
/// ```
/// use std::time::Duration;
///
/// let mut limits = rpcnet::CacheLimits::default();
/// limits.window = Duration::from_secs(60 * 60); // callers retry for up to an hour
/// # assert_eq!(limits.entries_max, 1_000_000);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheLimits {
    /// The time for which a record is kept after its request has ended. The table in memory keeps it up to 0.1 s
    /// longer.
    pub window: Duration,
    /// The maximum number of records, including those of running requests.
    ///
    /// A worker of a cluster also keeps up to this many notes of request ids that have gone to other workers, about 170 bytes each.
    /// [`caller_percent`](Self::caller_percent) and [`when_full`](Self::when_full) apply to them too: a request id leaves the worker
    /// without a note only with [`BestEffort`](WhenFull::BestEffort).
    pub entries_max: usize,
    /// The maximum size of all recorded responses together. Above it, the oldest response of the caller with the most
    /// bytes is discarded first.
    pub bytes_max: usize,
    /// The maximum size of one recorded response. A larger one is sent to the caller but not recorded: a repeat gets
    /// `AlreadyCompleted`.
    pub response_bytes_max: usize,
    /// The share of `entries_max` and `bytes_max` that one caller may use, in percent.
    ///
    /// All callers without an identity together count as one caller, so that they cannot prevent the calls of
    /// authenticated ones. Set 100 if the server authenticates no callers.
    pub caller_percent: u8,
    /// The behavior for new keyed calls when `entries_max` or the share of the caller is reached.
    pub when_full: WhenFull,
}

impl Default for CacheLimits {
    fn default() -> Self {
        Self {
            window: Duration::from_secs(300),
            entries_max: 1_000_000,
            bytes_max: 64 << 20,
            response_bytes_max: 1 << 20,
            caller_percent: 25,
            when_full: WhenFull::Strict,
        }
    }
}

impl CacheLimits {
    /// Returns the part of `total` that one caller may use, rounded up.
    pub(crate) fn caller_share(&self, total: usize) -> usize {
        let percent = usize::from(self.caller_percent.min(100));
        total / 100 * percent + (total % 100 * percent).div_ceil(100)
    }

    /// Returns the maximum size of a response that is recorded.
    pub(crate) fn stored_response_bytes_max(&self) -> usize {
        self.response_bytes_max.min(self.caller_share(self.bytes_max))
    }
}

//! Limits of the records of keyed calls, and the behavior when they are reached.

use std::time::Duration;

const WINDOW_DEFAULT: Duration = Duration::from_secs(300);

/// By default, a caller may use this share of the records that the other callers leave, in percent.
///
/// This is the dynamic threshold of `base::reserve`, but within the limit. A caller is refused only if it holds four times the free room,
/// so the largest one is refused first, and each greedy one leaves a fifth to the next.
const OPEN_PERCENT: u8 = 80;

/// With [`WhenFull::BestEffort`], a caller below this share of all records, in percent, takes room from the largest one.
const BEST_EFFORT_PERCENT_MIN: u8 = 25;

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
    /// Removes the oldest record of an ended request: if the caller has reached its share, its own oldest one, and else
    /// that of a caller which exceeds its automatic share. Records of
    /// running requests stay. If there are no others, new calls are rejected as with [`Strict`](Self::Strict).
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
/// | [`entries_max`](Self::entries_max) | 1 000 000 | enough for 2 600 keyed calls per second of one caller and a window of 5 min, in at most 100 MB |
/// | [`bytes_max`](Self::bytes_max) | 64 MiB | enough for 200 responses of 1 KB per second |
/// | [`response_bytes_max`](Self::response_bytes_max) | 1 MiB | a few large responses cannot displace all others |
/// | [`caller_percent`](Self::caller_percent) | [automatic](Self::CALLER_PERCENT_AUTOMATIC) | one caller can use most of the room, but cannot lock out the other callers |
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
    /// The share of `entries_max` and `bytes_max` that one caller may use, in percent. A value up to 100 is a hard limit.
    ///
    /// All callers without an identity together count as one caller, so that they cannot prevent the calls of
    /// authenticated ones.
    pub caller_percent: u8,
    /// The behavior for new keyed calls when `entries_max` or the share of the caller is reached.
    pub when_full: WhenFull,
    /// Distinguishes a window of 5 min that the user has chosen from the default.
    pub(crate) is_window_chosen: bool,
}

/// The record that must expire or be removed before a new one has room.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Eviction {
    pub(crate) oldest_of: OldestOf,
    pub(crate) caller_limit_reached: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum OldestOf {
    Caller,
    LargestCaller,
    All,
}

impl Default for CacheLimits {
    fn default() -> Self {
        Self {
            window: WINDOW_DEFAULT,
            entries_max: 1_000_000,
            bytes_max: 64 << 20,
            response_bytes_max: 1 << 20,
            caller_percent: Self::CALLER_PERCENT_AUTOMATIC,
            when_full: WhenFull::Strict,
            is_window_chosen: false,
        }
    }
}

impl CacheLimits {
    /// The default of [`caller_percent`](Self::caller_percent): a caller may use 80 % of the records that the other callers leave,
    /// and all free bytes.
    pub const CALLER_PERCENT_AUTOMATIC: u8 = u8::MAX;

    /// Returns the default limits with this [`window`](Self::window).
    pub fn with_window(window: Duration) -> Self {
        Self { window, is_window_chosen: true, ..Self::default() }
    }

    /// Returns whether the user has chosen the window. A deployed server needs that, because no default is safe.
    pub(crate) fn has_stated_window(&self) -> bool {
        self.is_window_chosen || self.window != WINDOW_DEFAULT
    }

    pub(crate) fn has_fixed_shares(&self) -> bool {
        self.caller_percent != Self::CALLER_PERCENT_AUTOMATIC
    }

    /// Returns the number of records that a caller may have while the other callers have `of_others`.
    pub(crate) fn caller_entries_max(&self, of_others: usize) -> usize {
        if self.has_fixed_shares() {
            return percent_of(self.entries_max, self.caller_percent);
        }

        let left = self.entries_max.saturating_sub(of_others);
        let share_min = match self.when_full {
            WhenFull::Strict => 1,
            WhenFull::BestEffort => percent_of(self.entries_max, BEST_EFFORT_PERCENT_MIN),
        };
        (left - percent_of(left, 100 - OPEN_PERCENT)).max(share_min)
    }

    /// Decides about a new record of a caller that has `held` of all `entries`. Returns `None` if there is free room.
    pub(crate) fn eviction_for(&self, held: usize, of_largest: usize, entries: usize) -> Option<Eviction> {
        let has_used_share = |held: usize| {
            let share = self.caller_entries_max(entries.saturating_sub(held));
            held > 0 && held >= share && share < self.entries_max
        };

        let caller_limit_reached = has_used_share(held);
        let oldest_of = match (self.has_fixed_shares(), self.when_full) {
            _ if !caller_limit_reached && entries < self.entries_max => return None,
            // An automatic share grows when any record expires.
            (false, WhenFull::Strict) => OldestOf::All,
            _ if caller_limit_reached => OldestOf::Caller,
            (false, WhenFull::BestEffort) if has_used_share(of_largest) => OldestOf::LargestCaller,
            _ => OldestOf::All,
        };
        Some(Eviction { oldest_of, caller_limit_reached })
    }

    /// Returns the size of the responses that one caller may have. They need no reserve, because the largest caller loses them first.
    pub(crate) fn caller_bytes_max(&self) -> usize {
        percent_of(self.bytes_max, self.caller_percent)
    }

    /// Returns the maximum size of a response that is recorded.
    pub(crate) fn stored_response_bytes_max(&self) -> usize {
        self.response_bytes_max.min(self.caller_bytes_max())
    }
}

/// Rounds up. More than 100 % count as 100 %.
fn percent_of(total: usize, percent: u8) -> usize {
    let percent = usize::from(percent.min(100));
    total / 100 * percent + (total % 100 * percent).div_ceil(100)
}

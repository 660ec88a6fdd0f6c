//! The size and age of records.

use std::time::Duration;

use super::limits::CacheLimits;

/// The size and age of a server's records of keyed calls.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet::Server;
///
/// let server = Server::builder().bind("127.0.0.1:0").await?;
/// let keyed = server.keyed_gauge();
/// tokio::spawn(server.serve());
/// if let Some(stats) = keyed.stats() {
///     println!("{} records, which cover the last {:?}", stats.entries, stats.effective_window);
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyedCallStats {
    /// The number of records, including those of running requests.
    pub entries: usize,
    /// The size of all recorded responses in bytes.
    pub response_bytes: usize,
    /// The time span for which the records and their responses are complete: [`CacheLimits::window`], or less if the server started
    /// more recently, has discarded responses to make room, or has removed records early ([`BestEffort`](crate::WhenFull::BestEffort)).
    pub effective_window: Duration,
    /// The age of the oldest response of the caller with the most bytes, which is discarded next. `None` without responses, and for
    /// a custom store.
    pub oldest_response_age: Option<Duration>,
    /// `None` for a custom store.
    pub(crate) room: Option<Room>,
}

/// The limits of a store, and their use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Room {
    pub(crate) limits: CacheLimits,
    pub(crate) entries: Usage,
    pub(crate) bytes: Usage,
}

/// The use of one limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) total: u64,
    pub(crate) of_largest_caller: u64,
    /// The sum of all additions, from which a server measures their rate.
    pub(crate) added: u64,
}

impl KeyedCallStats {
    /// Creates the result of [`RecordStore::stats`](crate::store::RecordStore::stats).
    pub fn new(entries: usize, response_bytes: usize, effective_window: Duration) -> Self {
        Self { entries, response_bytes, effective_window, oldest_response_age: None, room: None }
    }

    pub(crate) fn with_room(
        room: Room,
        complete_for: Duration,
        oldest_response_age: Option<Duration>,
    ) -> Self {
        Self {
            entries: room.entries.total as usize,
            response_bytes: room.bytes.total as usize,
            effective_window: complete_for.min(room.limits.window),
            oldest_response_age,
            room: Some(room),
        }
    }

    /// Returns the limits of the records, or `None` for a custom store.
    pub fn limits(&self) -> Option<CacheLimits> {
        Some(self.room?.limits)
    }

    /// Returns the used part of the room for records, or `None` for a custom store. At 1, the largest caller has no room left.
    pub fn entries_fill(&self) -> Option<f64> {
        Some(self.room?.entries_fill())
    }

    /// Returns the used part of the room for responses, or `None` for a custom store. At 1, the oldest ones are discarded.
    pub fn bytes_fill(&self) -> Option<f64> {
        Some(self.room?.bytes_fill())
    }

    /// Returns the name of a limit that is almost reached, and its fill. For the diagnosis of `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn full_limit(&self) -> Option<(&'static str, f64)> {
        let room = self.room.filter(|_| !self.has_expired_records())?;
        let fills = [("entries_max", room.entries_fill()), ("bytes_max", room.bytes_fill())];
        fills.into_iter().find(|(_, fill)| *fill >= Room::ALMOST_FULL)
    }

    /// Returns whether the fill includes records that new calls will replace. An idle store keeps them beyond their window.
    pub(crate) fn has_expired_records(&self) -> bool {
        /// A busy store removes a record within this time after its window. The alert in `deploy/` has the same value.
        const REMOVAL_DELAY: Duration = Duration::from_secs(10);

        let ages = self.oldest_response_age.zip(self.limits());
        ages.is_some_and(|(age, limits)| age.saturating_sub(limits.window) > REMOVAL_DELAY)
    }
}

impl Room {
    /// The fill from which a small rise of the traffic reaches the limit. The alert in `deploy/` has the same value.
    pub(crate) const ALMOST_FULL: f64 = 0.95;

    pub(crate) fn entries_fill(&self) -> f64 {
        let Self { limits, entries, .. } = self;
        let total = ratio(entries.total, limits.entries_max);
        let of_largest = ratio(entries.of_largest_caller, limits.caller_entries_max(0));
        if limits.has_fixed_shares() {
            return total.max(of_largest);
        }

        // In this form, the fill grows in proportion to the traffic.
        of_largest + ratio(entries.total.saturating_sub(entries.of_largest_caller), limits.entries_max)
    }

    pub(crate) fn bytes_fill(&self) -> f64 {
        let Self { limits, bytes, .. } = self;
        ratio(bytes.total, limits.bytes_max).max(ratio(bytes.of_largest_caller, limits.caller_bytes_max()))
    }
}

fn ratio(used: u64, limit: usize) -> f64 {
    used as f64 / limit.max(1) as f64
}

//! Recognizes retries of keyed calls at the client, by their request ids.

mod cluster;
mod sent_id;
mod table;

use std::{fmt::Debug, time::Instant};

use uuid::Uuid;

pub(crate) use self::sent_id::SentAttempt;
pub use self::{
    cluster::{ClusterRequestIds, TrackedCall, Twin},
    sent_id::PriorAttempt,
};
use self::{sent_id::SentId, table::IdTable};
use super::sent_requests::RequestHistory;

/// The request ids of a channel, with the records of the server that each attempt has reached.
pub(crate) trait ChannelHistory: RequestHistory + Debug {
    /// Records an attempt, and returns the earlier ones.
    fn handle_sent(&self, now: Instant, id: Uuid, records: Uuid) -> (Option<PriorAttempt>, SentAttempt);

    /// Records that an attempt has certainly not run.
    fn handle_rejected(&self, id: Uuid, attempt: SentAttempt);

    /// See [`ClusterRequestIds::mark_untraceable`].
    fn is_untraceable(&self, _id: Uuid) -> bool {
        false
    }
}

/// Records the request ids that a client has sent, so that a retry contains the age of the first attempt. For implementations
/// of [`CallInvoker`](crate::CallInvoker).
///
/// By this age, a server recognizes a retry of which it has no record, because the server has restarted or has removed the
/// record. It rejects such a retry instead of running the call a second time.
///
/// The tracker remembers the last [`IDS_MAX`](Self::IDS_MAX) ids. For a retry of an older request, or of a request that another
/// client sent, the caller sets [`CallOptions::first_sent_at`](crate::CallOptions::first_sent_at).
///
/// The id of a call is its [`Request::tracking_id`](crate::Request::tracking_id).
///
/// `T` identifies a server, for example by its node id. [`Channel`](crate::Channel) itself detects that another server process
/// has the same address.
///
/// ```
/// use rpcnet::RequestIdTracker;
/// use uuid::Uuid;
///
/// # use std::time::Instant;
/// let (tracker, id) = (RequestIdTracker::new(), Uuid::from_u128(7));
/// assert!(tracker.record_attempt(Instant::now(), id, "worker-1", None).is_none(), "this is the first attempt");
///
/// let prior = tracker.record_attempt(Instant::now(), id, "worker-2", None).unwrap();
/// assert!(prior.sent_to_other_target);
/// ```
#[derive(Debug)]
pub struct RequestIdTracker<T> {
    ids: IdTable<SentId<T>>,
}

impl<T: Copy + PartialEq> RequestIdTracker<T> {
    /// The maximum number of ids. At 1000 keyed calls per second, these are the calls of the last minute. They need at most
    /// about 10 MB.
    pub const IDS_MAX: usize = table::IDS_MAX;

    /// Creates a tracker without ids.
    pub fn new() -> Self {
        Self { ids: IdTable::new() }
    }

    /// Records an attempt that is about to be sent to `target`, and returns the earlier attempts. `first_sent_at` is the time
    /// that the caller set in the [call options](crate::CallOptions::first_sent_at).
    ///
    /// Returns `None` if this is the first attempt. If that attempt turns out not to have run, call [`forget`](Self::forget).
    pub fn record_attempt(
        &self,
        now: Instant,
        id: Uuid,
        target: T,
        first_sent_at: Option<Instant>,
    ) -> Option<PriorAttempt> {
        self.ids.update(id, |sent| sent.record_attempt(now, target, first_sent_at))
    }

    /// Returns the target of the first attempt, if the id is recorded. Send retries there: only the server that ran the call has
    /// a record of it.
    pub fn first_target(&self, id: Uuid) -> Option<T> {
        self.ids.read(id, SentId::first_target)
    }

    /// Records that one of the attempts has certainly not run. Not part of the API.
    #[doc(hidden)]
    pub fn record_rejection(&self, id: Uuid) {
        self.ids.update(id, |sent| sent.record_rejection(false));
    }

    /// Removes the id after its first attempt has certainly not run, so that the next attempt counts as the first. Keeps the id
    /// if another attempt was made in the meantime, because that one may have run.
    pub fn forget(&self, id: Uuid) {
        self.ids.update(id, SentId::forget);
    }
}

impl<T: Send> RequestHistory for RequestIdTracker<T> {
    fn record_response(&self, id: Uuid) {
        self.ids.update(id, SentId::record_response);
    }

    fn has_response(&self, id: Uuid) -> Option<bool> {
        self.ids.read(id, SentId::has_response)
    }
}

impl ChannelHistory for RequestIdTracker<Uuid> {
    fn handle_sent(&self, now: Instant, id: Uuid, records: Uuid) -> (Option<PriorAttempt>, SentAttempt) {
        self.ids.update(id, |sent| sent.record_sent(now, records))
    }

    fn handle_rejected(&self, id: Uuid, attempt: SentAttempt) {
        self.ids.update(id, |sent| sent.withdraw(attempt));
    }
}

impl<T: Copy + PartialEq> Default for RequestIdTracker<T> {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const ID: Uuid = Uuid::from_u128(7);
    const SECOND: Duration = Duration::from_secs(1);

    fn tracker() -> (RequestIdTracker<char>, Instant) {
        (RequestIdTracker::new(), Instant::now())
    }

    fn prior_attempt(first_sent_at: Instant, sent_to_other_target: bool) -> Option<PriorAttempt> {
        Some(PriorAttempt { first_sent_at, sent_to_other_target })
    }

    #[test]
    fn retry_contains_the_first_time_and_whether_the_target_changed() {
        let (tracker, start) = tracker();
        assert_eq!(tracker.record_attempt(start, ID, 'a', None), None);
        assert_eq!(tracker.record_attempt(start + SECOND, ID, 'a', None), prior_attempt(start, false));
        assert_eq!(tracker.record_attempt(start + SECOND, ID, 'b', None), prior_attempt(start, true));
        assert_eq!(
            tracker.record_attempt(start + SECOND, ID, 'a', None),
            prior_attempt(start, true),
            "the second attempt may have run at b"
        );
    }

    #[test]
    fn attempt_after_forget_counts_as_the_first() {
        let (tracker, start) = tracker();
        tracker.record_attempt(start, ID, 'a', None);
        tracker.forget(ID);
        assert_eq!(tracker.record_attempt(start + SECOND, ID, 'b', None), None);
    }

    #[test]
    fn forget_keeps_an_id_with_two_attempts() {
        let (tracker, start) = tracker();
        tracker.record_attempt(start, ID, 'a', None);
        assert!(tracker.record_attempt(start, ID, 'a', None).is_some());
        tracker.forget(ID);
        assert_eq!(tracker.record_attempt(start + SECOND, ID, 'b', None), prior_attempt(start, true));
    }

    #[test]
    fn time_from_the_caller_marks_the_first_attempt_as_a_retry() {
        let (tracker, start) = tracker();
        let prior = prior_attempt(start, true);
        assert_eq!(tracker.record_attempt(start + SECOND, ID, 'a', Some(start)), prior);
        assert_eq!(tracker.record_attempt(start + SECOND, ID, 'a', None), prior, "the time is recorded");
    }

    #[test]
    fn attempt_before_the_first_recorded_one_may_have_reached_another_target() {
        let (tracker, start) = tracker();
        tracker.record_attempt(start + SECOND, ID, 'a', None);
        let prior = prior_attempt(start, true);
        assert_eq!(tracker.record_attempt(start + 2 * SECOND, ID, 'a', Some(start)), prior);
        assert_eq!(tracker.record_attempt(start + 3 * SECOND, ID, 'a', None), prior, "the time is recorded");
    }

    #[test]
    fn first_target_does_not_change_with_retries() {
        let (tracker, start) = tracker();
        assert_eq!(tracker.first_target(ID), None);
        tracker.record_attempt(start, ID, 'a', None);
        tracker.record_attempt(start, ID, 'b', None);
        assert_eq!(tracker.first_target(ID), Some('a'));
    }

    #[test]
    fn oldest_id_is_removed_when_the_tracker_is_full() {
        let (tracker, now) = tracker();
        for n in 0..=RequestIdTracker::<char>::IDS_MAX as u128 {
            assert_eq!(tracker.record_attempt(now, Uuid::from_u128(n), 'a', None), None);
        }
        assert!(tracker.record_attempt(now, Uuid::from_u128(1), 'a', None).is_some());
        assert_eq!(
            tracker.record_attempt(now, Uuid::from_u128(0), 'a', None),
            None,
            "the oldest was removed"
        );
    }
}

//! Recognizes retries of keyed calls at the client, by their request ids.

use std::{
    collections::{BTreeMap, HashMap},
    time::Instant,
};

use parking_lot::Mutex;
use uuid::Uuid;

use super::sent_requests::RequestHistory;

/// The earlier attempts of a keyed call. Sent with a retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PriorAttempt {
    /// When the first attempt was sent. Can be earlier than the actual time, but not later.
    pub first_sent_at: Instant,
    /// Whether an attempt may have reached another process than the target of this attempt, which then cannot know whether the
    /// call ran.
    pub sent_to_other_target: bool,
}

impl PriorAttempt {
    /// Combines what two clients know about the earlier attempts of a call.
    pub(crate) fn merge(a: Option<Self>, b: Option<Self>) -> Option<Self> {
        let (Some(a), Some(b)) = (a, b) else { return a.or(b) };
        Some(Self {
            first_sent_at: a.first_sent_at.min(b.first_sent_at),
            sent_to_other_target: a.sent_to_other_target || b.sent_to_other_target,
        })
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
    ids: Mutex<TrackedIds<T>>,
}

#[derive(Debug)]
struct TrackedIds<T> {
    requests: HashMap<Uuid, TrackedRequest<T>>,
    /// The ids by their numbers, from the oldest to the newest. Each refused attempt removes one from the middle.
    order: BTreeMap<u64, Uuid>,
}

#[derive(Debug)]
struct TrackedRequest<T> {
    number: u64,
    first_sent_at: Instant,
    /// The target of the first attempt that this client made.
    first_target: T,
    /// Whether an attempt may have reached another target.
    sent_to_other_target: bool,
    /// Whether more than one attempt was made.
    retried: bool,
    /// The number of attempts that are running or may have run.
    possible_runs: u32,
    /// Whether a call has returned the result of the method.
    has_response: bool,
}

impl<T: Copy + PartialEq> RequestIdTracker<T> {
    /// The maximum number of ids. At 1000 keyed calls per second, these are the calls of the last minute. They need at most
    /// about 10 MB.
    pub const IDS_MAX: usize = 65_536;

    /// Creates a tracker without ids.
    pub fn new() -> Self {
        Self { ids: Mutex::new(TrackedIds { requests: HashMap::new(), order: BTreeMap::new() }) }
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
        let mut ids = self.ids.lock();
        if let Some(request) = ids.requests.get_mut(&id) {
            request.retried = true;
            // It is not known where an attempt went that is older than the first one recorded here.
            let is_older = first_sent_at.is_some_and(|time| time < request.first_sent_at);
            request.possible_runs = request.possible_runs.saturating_add(1 + u32::from(is_older));
            request.sent_to_other_target |= request.first_target != target || is_older;
            request.first_sent_at =
                first_sent_at.map_or(request.first_sent_at, |time| time.min(request.first_sent_at));
            return Some(PriorAttempt {
                first_sent_at: request.first_sent_at,
                sent_to_other_target: request.sent_to_other_target,
            });
        }
        if ids.order.len() >= Self::IDS_MAX
            && let Some((_, oldest)) = ids.order.pop_first()
        {
            ids.requests.remove(&oldest);
        }
        let number = ids.order.last_key_value().map_or(0, |(newest, _)| newest + 1);
        ids.order.insert(number, id);
        let request = TrackedRequest {
            number,
            first_sent_at: first_sent_at.unwrap_or(now),
            first_target: target,
            // If another client made the first attempt, its target is not known.
            sent_to_other_target: first_sent_at.is_some(),
            retried: false,
            possible_runs: 1 + u32::from(first_sent_at.is_some()),
            has_response: false,
        };
        ids.requests.insert(id, request);
        first_sent_at.map(|time| PriorAttempt { first_sent_at: time, sent_to_other_target: true })
    }

    /// Returns the target of the first attempt, if the id is recorded. Send retries there: only the server that ran the call has
    /// a record of it.
    pub fn first_target(&self, id: Uuid) -> Option<T> {
        self.ids.lock().requests.get(&id).map(|request| request.first_target)
    }

    /// Records that one of the attempts has certainly not run. Not part of the API.
    #[doc(hidden)]
    pub fn record_rejection(&self, id: Uuid) {
        if let Some(request) = self.ids.lock().requests.get_mut(&id) {
            request.possible_runs = request.possible_runs.saturating_sub(1);
        }
    }

    /// Removes the id after its first attempt has certainly not run, so that the next attempt counts as the first. Keeps the id
    /// if another attempt was made in the meantime, because that one may have run.
    pub fn forget(&self, id: Uuid) {
        let mut ids = self.ids.lock();
        if ids.requests.get(&id).is_some_and(|request| !request.retried)
            && let Some(request) = ids.requests.remove(&id)
        {
            ids.order.remove(&request.number);
        }
    }
}

impl<T: Send> RequestHistory for RequestIdTracker<T> {
    fn record_response(&self, id: Uuid) {
        if let Some(request) = self.ids.lock().requests.get_mut(&id) {
            request.has_response = true;
        }
    }

    fn has_response(&self, id: Uuid) -> Option<bool> {
        self.ids
            .lock()
            .requests
            .get(&id)
            .filter(|request| request.possible_runs > 0)
            .map(|request| request.has_response)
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

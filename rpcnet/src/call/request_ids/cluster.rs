//! The tracker that the clients of a registry share with its channels. One entry has all that they know about a request id.

use std::{fmt::Debug, sync::Arc, time::Instant};

use uuid::Uuid;

use super::{
    ChannelHistory,
    sent_id::{PriorAttempt, SentAttempt, SentId},
    table::{IdState, IdTable, Retention},
};
use crate::{base::watch, call::sent_requests::RequestHistory};

/// The recent request ids, and those of all running calls. `W` identifies a worker.
#[derive(Debug)]
pub struct ClusterRequestIds<W>(IdTable<TrackedId<W>>);

#[derive(Debug)]
struct TrackedId<W> {
    /// The attempts by their worker, from the moment at which a call has selected it.
    at_workers: SentId<W>,
    /// The attempts by the records that their connection has led to. Workers can share records, and can lose them in a restart.
    at_records: SentId<Uuid>,
    is_untraceable: bool,
    running_calls: u32,
    first_call: Option<FirstCall>,
}

/// The first call of this process with the id, while it runs.
#[derive(Debug, Default)]
struct FirstCall {
    refusable_until: Option<Instant>,
    /// Wakes the waiting calls when it is dropped. Most calls have none.
    changed: Option<Box<watch::Sender<()>>>,
}

/// Keeps the entry of a request id while its call runs.
#[derive(Debug)]
pub struct TrackedCall<'a, W> {
    ids: &'a ClusterRequestIds<W>,
    id: Uuid,
    is_first: bool,
}

/// The running first call with a request id, as a later call sees it.
#[derive(Debug)]
pub struct Twin {
    /// Until when a full worker can refuse its attempt. `None` while it has no attempt.
    pub refusable_until: Option<Instant>,
    /// Closed when that time changes, or the call ends.
    pub changed: watch::Receiver<()>,
}

impl<W: Copy + PartialEq> ClusterRequestIds<W> {
    /// Registers a call.
    pub fn track(&self, id: Uuid) -> TrackedCall<'_, W> {
        let is_first = self.0.update(id, |tracked| {
            tracked.running_calls += 1;
            tracked.try_start_first_call()
        });
        TrackedCall { ids: self, id, is_first }
    }

    /// See [`RequestIdTracker::record_attempt`](crate::RequestIdTracker::record_attempt).
    pub fn record_attempt(
        &self,
        now: Instant,
        id: Uuid,
        worker: W,
        first_sent_at: Option<Instant>,
    ) -> Option<PriorAttempt> {
        self.0.update(id, |tracked| match tracked.is_untraceable {
            true => tracked.at_workers.record_attempt_after(now, worker, first_sent_at.or(Some(now))),
            false => tracked.at_workers.record_attempt(now, worker, first_sent_at),
        })
    }

    /// Records that an attempt has certainly not run. `is_first` is true if it had no earlier ones.
    pub fn record_rejection(&self, id: Uuid, is_first: bool) {
        self.0.update(id, |tracked| tracked.at_workers.record_rejection(is_first));
    }

    /// Records that the request of a running call may have run at an unknown time, on a worker that this client cannot ask.
    /// All its further attempts are retries that are older than any records.
    pub fn mark_untraceable(&self, id: Uuid) {
        self.0.update(id, |tracked| tracked.is_untraceable = true);
    }

    /// Returns the worker of the first attempt.
    pub fn first_target(&self, id: Uuid) -> Option<W> {
        self.0.read(id, |tracked| tracked.at_workers.first_target())
    }
}

impl<W> ClusterRequestIds<W> {
    /// See [`mark_untraceable`](Self::mark_untraceable).
    pub fn is_untraceable(&self, id: Uuid) -> bool {
        self.0.read(id, |tracked| Some(tracked.is_untraceable)) == Some(true)
    }
}

impl<W> Default for ClusterRequestIds<W> {
    fn default() -> Self {
        Self(IdTable::new())
    }
}

impl<W: Send> RequestHistory for ClusterRequestIds<W> {
    fn record_response(&self, id: Uuid) {
        self.0.update(id, |tracked| tracked.at_workers.record_response());
    }

    fn has_response(&self, id: Uuid) -> Option<bool> {
        self.0.read(id, |tracked| tracked.at_workers.has_response())
    }
}

impl<W> TrackedCall<'_, W> {
    /// Returns whether no earlier call with the id is running or may have run.
    pub fn is_first(&self) -> bool {
        self.is_first
    }

    /// Returns the first call while it runs. If it has ended without an attempt that may have run, this call takes its place.
    pub fn twin(&mut self) -> Option<Twin> {
        self.ids.0.update(self.id, |tracked| {
            self.is_first = self.is_first || tracked.try_start_first_call();

            let first = tracked.first_call.as_mut().filter(|_| !self.is_first)?;
            let changed = first.changed.get_or_insert_default().subscribe();
            Some(Twin { refusable_until: first.refusable_until, changed })
        })
    }

    /// Sets [`Twin::refusable_until`], if this is the first call.
    pub fn set_refusable_until(&self, refusable_until: Option<Instant>) {
        if self.is_first {
            self.ids.0.update(self.id, |tracked| {
                tracked.first_call.replace(FirstCall { refusable_until, changed: None })
            });
        }
    }
}

impl<W> Drop for TrackedCall<'_, W> {
    fn drop(&mut self) {
        self.ids.0.update(self.id, |tracked| {
            tracked.running_calls -= 1;
            tracked.first_call.take_if(|_| self.is_first)
        });
    }
}

impl<W> TrackedId<W> {
    fn try_start_first_call(&mut self) -> bool {
        let is_first = self.first_call.is_none() && self.at_workers.retention() == Retention::None;
        if is_first {
            self.first_call = Some(FirstCall::default());
        }
        is_first
    }
}

impl<W> Default for TrackedId<W> {
    fn default() -> Self {
        let (at_workers, at_records) = Default::default();
        Self { at_workers, at_records, is_untraceable: false, running_calls: 0, first_call: None }
    }
}

impl<W> IdState for TrackedId<W> {
    fn retention(&self) -> Retention {
        match self.at_workers.retention() {
            _ if self.running_calls > 0 => Retention::InUse,
            Retention::None => self.at_records.retention(),
            retention => retention,
        }
    }
}

/// The tracker as the channels use it. They also send the calls that a program makes directly to one worker.
#[derive(Debug)]
struct OfChannels<W>(Arc<ClusterRequestIds<W>>);

impl<W: Debug + Send + 'static> ClusterRequestIds<W> {
    pub(crate) fn for_channel(self: Arc<Self>) -> Arc<dyn ChannelHistory> {
        Arc::new(OfChannels(self))
    }
}

impl<W> OfChannels<W> {
    fn table(&self) -> &IdTable<TrackedId<W>> {
        &self.0.0
    }
}

impl<W: Send> RequestHistory for OfChannels<W> {
    fn record_response(&self, id: Uuid) {
        self.table().update(id, |tracked| tracked.at_records.record_response());
    }

    fn has_response(&self, id: Uuid) -> Option<bool> {
        self.table().read(id, |tracked| tracked.at_records.has_response())
    }
}

impl<W: Debug + Send> ChannelHistory for OfChannels<W> {
    fn handle_sent(&self, now: Instant, id: Uuid, records: Uuid) -> (Option<PriorAttempt>, SentAttempt) {
        self.table().update(id, |tracked| tracked.at_records.record_sent(now, records))
    }

    fn handle_rejected(&self, id: Uuid, attempt: SentAttempt) {
        self.table().update(id, |tracked| tracked.at_records.withdraw(attempt));
    }

    fn is_untraceable(&self, id: Uuid) -> bool {
        self.0.is_untraceable(id)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::table::IDS_MAX, *};

    const ID: Uuid = Uuid::max();

    fn send_other_ids(ids: &ClusterRequestIds<char>) {
        for number in 0..IDS_MAX as u128 {
            ids.record_attempt(Instant::now(), Uuid::from_u128(number), 'b', None);
        }
    }

    #[test]
    fn other_ids_displace_an_id_only_after_its_call_has_ended() {
        let ids = ClusterRequestIds::default();
        let call = ids.track(ID);
        ids.record_attempt(Instant::now(), ID, 'a', None);

        send_other_ids(&ids);
        drop(call);
        assert_eq!(ids.first_target(ID), Some('a'));

        send_other_ids(&ids);
        assert_eq!(ids.first_target(ID), None);
    }

    #[test]
    fn calls_without_an_attempt_displace_no_id_and_leave_no_entry() {
        let ids = ClusterRequestIds::default();
        ids.record_attempt(Instant::now(), ID, 'a', None);

        drop(Vec::from_iter((0..=IDS_MAX as u128).map(|number| ids.track(Uuid::from_u128(number)))));

        assert_eq!(ids.first_target(ID), Some('a'));
        assert_eq!(ids.0.read(Uuid::from_u128(1), |_| Some(())), None);
    }

    #[test]
    fn a_waiting_call_becomes_the_first_only_if_no_attempt_may_have_run() {
        for is_rejected in [true, false] {
            let ids = ClusterRequestIds::default();
            let (first, mut second) = (ids.track(ID), ids.track(ID));
            let twin = second.twin().expect("the first call runs");

            ids.record_attempt(Instant::now(), ID, 'a', None);
            if is_rejected {
                ids.record_rejection(ID, true);
            }
            drop(first);

            assert!(twin.changed.has_changed().is_err() && second.twin().is_none());
            assert_eq!(second.is_first(), is_rejected);
        }
    }

    #[test]
    fn only_an_attempt_that_may_have_run_in_another_store_hides_the_record_of_a_request() {
        let [payment, shipping] = [1, 2].map(Uuid::from_u128);

        for is_rejected in [true, false] {
            let history = Arc::new(ClusterRequestIds::<char>::default()).for_channel();
            history.handle_sent(Instant::now(), ID, payment);

            let (prior, attempt) = history.handle_sent(Instant::now(), ID, shipping);
            assert!(prior.expect("a retry").sent_to_other_target);
            if is_rejected {
                history.handle_rejected(ID, attempt);
            }

            let prior = history.handle_sent(Instant::now(), ID, payment).0.expect("a retry");
            assert_eq!(prior.sent_to_other_target, !is_rejected);
        }
    }

    #[test]
    fn an_untraceable_request_may_have_run_although_its_attempts_are_rejected() {
        let ids = Arc::new(ClusterRequestIds::default());
        let call = ids.track(ID);
        ids.mark_untraceable(ID);

        let prior = ids.record_attempt(Instant::now(), ID, 'a', None).expect("it counts as a retry");
        ids.record_rejection(ID, false);
        drop(call);

        assert!(prior.sent_to_other_target);
        assert_eq!(ids.has_response(ID), Some(false));
        assert!(ids.for_channel().is_untraceable(ID));
    }
}

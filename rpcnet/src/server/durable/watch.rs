//! Reads the state of requests for the callers that wait for them. All callers of a worker share one query at a time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, timeout_at},
};

use crate::{
    base::{Status, task},
    idempotency::{FoundRequest, FoundState, Records, store::RecordId},
    server::call::detached::aborted_status,
};

/// The pauses between two looks at an open request, which double.
const PAUSE_MIN: Duration = Duration::from_millis(10);
pub(super) const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The maximum number of requests in one query.
const BATCH_MAX: usize = 2000;

type Look = Result<Option<FoundRequest>, Status>;

/// The time at which a caller needs the state of its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    Now,
    /// After the pause of the request, or at once if this worker does not watch it yet.
    AfterPause,
}

#[derive(Debug)]
pub(super) struct Watcher {
    records: Arc<Records>,
    state: Mutex<State>,
    /// Wakes the task before its next look.
    is_due_earlier: Notify,
}

#[derive(Debug, Default)]
struct State {
    watched: BTreeMap<RecordId, Watched>,
    has_task: bool,
}

/// It outlives its callers by one pause, so a caller that asks again at once causes no further query.
#[derive(Debug)]
struct Watched {
    callers: Vec<oneshot::Sender<Look>>,
    pause: Duration,
    due_at: Instant,
}

impl Watcher {
    pub(super) fn new(records: Arc<Records>) -> Arc<Self> {
        Arc::new(Self { records, state: Mutex::default(), is_due_earlier: Notify::new() })
    }

    /// Returns the result of a query that starts after this call.
    pub(super) async fn look(self: &Arc<Self>, record: RecordId, pace: Pace) -> Look {
        let found = self.subscribe(record, pace).await.map_err(|_| aborted_status())??;
        if !matches!(found, Some(FoundRequest { state: FoundState::Responded(None), .. })) {
            return Ok(found);
        }

        // The shared query omits a large response.
        let store = self.records.durable_store().expect("a server with a durable method has such a store");
        store.find(record, false).await.map_err(|error| self.records.handle_side_error(&error))
    }

    /// Ends the pause of a request that this worker has just changed.
    pub(super) fn handle_change(&self, record: RecordId) {
        if let Some(watched) = self.state.lock().watched.get_mut(&record) {
            watched.due_at = Instant::now();
            self.is_due_earlier.notify_one();
        }
    }

    fn subscribe(self: &Arc<Self>, record: RecordId, pace: Pace) -> oneshot::Receiver<Look> {
        let (now, (sender, receiver)) = (Instant::now(), oneshot::channel());
        let mut state = self.state.lock();

        let new = Watched { callers: Vec::new(), pause: Duration::ZERO, due_at: now };
        let watched = state.watched.entry(record).or_insert(new);
        watched.callers.push(sender);
        if pace == Pace::Now {
            watched.due_at = watched.due_at.min(now);
        }
        if watched.due_at <= now {
            self.is_due_earlier.notify_one();
        }

        if !std::mem::replace(&mut state.has_task, true) {
            task::spawn(Arc::clone(self).run());
        }
        receiver
    }

    async fn run(self: Arc<Self>) {
        loop {
            let (batch, next_at) = self.state.lock().take_due(Instant::now());

            match next_at {
                _ if !batch.is_empty() => self.query(batch).await,
                Some(next_at) => _ = timeout_at(next_at, self.is_due_earlier.notified()).await,
                None => return,
            }
        }
    }

    async fn query(&self, batch: BTreeMap<RecordId, Vec<oneshot::Sender<Look>>>) {
        let store = self.records.durable_store().expect("a server with a durable method has such a store");
        let ids = Vec::from_iter(batch.keys().copied());
        let mut found = store.find_all(&ids).await.map_err(|error| self.records.handle_side_error(&error));

        for (record, callers) in batch {
            let look = found.as_mut().map(|found| found.remove(&record)).map_err(|error| error.clone());
            if !matches!(look, Ok(Some(FoundRequest { state: FoundState::Open { .. }, .. }))) {
                // The next caller must not wait for a state that cannot change any more.
                self.handle_change(record);
            }
            for caller in callers {
                // Sending fails if the caller has left.
                let _ = caller.send(look.clone());
            }
        }
    }
}

impl State {
    /// Returns the callers of the next query, and the time at which a request is due. Without such a time, the task must end.
    fn take_due(
        &mut self,
        now: Instant,
    ) -> (BTreeMap<RecordId, Vec<oneshot::Sender<Look>>>, Option<Instant>) {
        self.watched.retain(|_, watched| {
            watched.callers.retain(|caller| !caller.is_closed());
            !watched.callers.is_empty() || now < watched.due_at
        });

        let next_at = self.watched.values().map(|watched| watched.due_at).min();
        self.has_task = next_at.is_some();
        if next_at.is_none_or(|time| now < time) {
            return (BTreeMap::new(), next_at);
        }

        // A request also joins a query in the second half of its pause, so that all requests fall into step.
        let mut due =
            Vec::from_iter((self.watched.iter_mut()).filter(|(_, watched)| {
                !watched.callers.is_empty() && watched.due_at <= now + watched.pause / 2
            }));
        due.sort_by_key(|(_, watched)| watched.due_at);

        let take = |(record, watched): (&RecordId, &mut Watched)| {
            watched.pause = (watched.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
            watched.due_at = now + watched.pause;
            (*record, std::mem::take(&mut watched.callers))
        };
        (due.into_iter().take(BATCH_MAX).map(take).collect(), next_at)
    }
}

//! Reads the state of requests for the callers that wait for them. All callers of a worker share one query at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, timeout_at},
};

use crate::{
    base::{Status, task},
    idempotency::{DurableStore, FoundRequest, FoundState, Records, store::RecordId},
    server::call::detached::aborted_status,
};

/// The pauses between two looks at an open request, which double. Each ends at a multiple of its length, so that requests share a query.
const PAUSE_MIN: Duration = Duration::from_millis(8);
pub(super) const PAUSE_MAX: Duration = Duration::from_millis(512);

/// The maximum number of requests in one query.
const BATCH_MAX: usize = 2000;

type Look = Result<Option<FoundRequest>, Status>;
type Batch = BTreeMap<RecordId, Vec<oneshot::Sender<Look>>>;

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
    is_due_now: Notify,
}

#[derive(Debug)]
struct State {
    watched: BTreeMap<RecordId, Watched>,
    /// The requests that are not in the running query.
    queue: BTreeSet<(Instant, RecordId)>,
    /// The time from which the ends of pauses count.
    epoch: Instant,
    has_task: bool,
}

#[derive(Debug, Default)]
struct Watched {
    callers: Vec<oneshot::Sender<Look>>,
    pause: Duration,
    /// Its place in the queue.
    due_at: Option<Instant>,
    /// Whether its last pause has ended without a caller. It stays for one more, so a caller that asks again causes no further query.
    is_idle: bool,
}

impl Watcher {
    pub(super) fn new(records: Arc<Records>) -> Arc<Self> {
        let state = State {
            watched: BTreeMap::new(),
            queue: BTreeSet::new(),
            epoch: Instant::now(),
            has_task: false,
        };
        Arc::new(Self { records, state: Mutex::new(state), is_due_now: Notify::new() })
    }

    /// Returns the result of a query that starts after this call.
    pub(super) async fn look(self: &Arc<Self>, record: RecordId, pace: Pace) -> Look {
        let found = self.subscribe(record, pace).await.map_err(|_| aborted_status())??;
        if !matches!(found, Some(FoundRequest { state: FoundState::Responded(None), .. })) {
            return Ok(found);
        }

        // The shared query omits a large response.
        self.store().find(record, false).await.map_err(|error| self.records.handle_side_error(&error))
    }

    /// Ends the pause of a request that this worker has just changed.
    pub(super) fn handle_change(&self, record: RecordId) {
        if self.state.lock().schedule(record, Instant::now()) {
            self.is_due_now.notify_one();
        }
    }

    fn subscribe(self: &Arc<Self>, record: RecordId, pace: Pace) -> oneshot::Receiver<Look> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();

        let is_new = !state.watched.contains_key(&record);
        state.watched.entry(record).or_default().callers.push(sender);
        if is_new || pace == Pace::Now {
            state.schedule(record, Instant::now());
            self.is_due_now.notify_one();
        }

        if !std::mem::replace(&mut state.has_task, true) {
            task::spawn(Arc::clone(self).run());
        }
        receiver
    }

    async fn run(self: Arc<Self>) {
        while let Some((batch, next_at)) = self.take_due() {
            if batch.is_empty() {
                let _ = timeout_at(next_at, self.is_due_now.notified()).await;
            } else {
                self.query(batch).await;
            }
        }
    }

    /// Returns the callers of the next query, and the time of the one after it. Returns `None` if the task must end.
    fn take_due(&self) -> Option<(Batch, Instant)> {
        let (now, mut state) = (Instant::now(), self.state.lock());
        let batch = state.take_due(now);

        let next_at = state.queue.first().map(|(time, _)| *time);
        state.has_task = !state.watched.is_empty();
        state.has_task.then(|| (batch, next_at.unwrap_or(now)))
    }

    async fn query(&self, batch: Batch) {
        let ids = Vec::from_iter(batch.keys().copied());
        let mut found =
            self.store().find_all(&ids).await.map_err(|error| self.records.handle_side_error(&error));

        // The pause starts only now, so a slow store gets fewer queries.
        let now = Instant::now();
        for (record, callers) in batch {
            let look = found.as_mut().map(|found| found.remove(&record)).map_err(|error| error.clone());
            match look {
                Ok(Some(FoundRequest { state: FoundState::Open { .. }, .. })) => {
                    self.state.lock().pause(now, record);
                }
                _ => self.state.lock().end(now, record),
            }

            for caller in callers {
                // Sending fails if the caller has left.
                let _ = caller.send(look.clone());
            }
        }
    }

    fn store(&self) -> &dyn DurableStore {
        self.records.durable_store().expect("a server with a durable method has such a store")
    }
}

impl State {
    fn take_due(&mut self, now: Instant) -> Batch {
        let mut batch = Batch::new();

        while batch.len() < BATCH_MAX
            && let Some((due_at, record)) = self.queue.first().copied()
            && due_at <= now
        {
            self.queue.pop_first();
            let watched = self.watched.get_mut(&record).expect("the queue has only watched requests");
            watched.due_at = None;

            let mut callers = std::mem::take(&mut watched.callers);
            callers.retain(|caller| !caller.is_closed());
            let was_idle = std::mem::replace(&mut watched.is_idle, callers.is_empty());

            if !callers.is_empty() {
                batch.insert(record, callers);
            } else if was_idle {
                self.watched.remove(&record);
            } else {
                self.pause(now, record);
            }
        }
        batch
    }

    /// Makes a request due at `time` at the latest. Returns false if it is not watched.
    fn schedule(&mut self, record: RecordId, time: Instant) -> bool {
        let Some(watched) = self.watched.get_mut(&record) else { return false };

        if let Some(earlier) = watched.due_at {
            self.queue.remove(&(earlier, record));
        }
        let due_at = watched.due_at.map_or(time, |earlier| earlier.min(time));
        watched.due_at = Some(due_at);

        self.queue.insert((due_at, record));
        true
    }

    fn pause(&mut self, now: Instant, record: RecordId) {
        let Some(watched) = self.watched.get_mut(&record) else { return };
        watched.pause = (watched.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);

        let passed = (now - self.epoch).as_nanos() % watched.pause.as_nanos();
        let due_at = now + watched.pause - Duration::from_nanos(passed as u64);
        self.schedule(record, due_at);
    }

    /// Stops watching a request that is not open, unless a caller has arrived during its query.
    fn end(&mut self, now: Instant, record: RecordId) {
        let Some(watched) = self.watched.get(&record) else { return };
        if !watched.callers.is_empty() {
            self.schedule(record, now);
            return;
        }

        if let Some(due_at) = watched.due_at {
            self.queue.remove(&(due_at, record));
        }
        self.watched.remove(&record);
    }
}

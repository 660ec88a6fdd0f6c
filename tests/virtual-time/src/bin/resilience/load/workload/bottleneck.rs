//! The resources for which handlers wait.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore},
    time::{Instant, sleep, sleep_until},
};

/// The number of calls of the mean size that a bottleneck of four workers serves at once.
pub(super) const PLACES: usize = 16;

pub(super) const POOL: usize = 4;
const DATABASE_CONNECTIONS: usize = 20;
pub(super) const BATCH: usize = 64;

const COMMIT_TIME: Duration = Duration::from_millis(50);
/// The time per entry of a commit, and between two starts at the provider.
const ENTRY_TIME: Duration = Duration::from_micros(12_500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum Bottleneck {
    /// Each worker has a pool of this size.
    Pool(usize),
    /// The queries of all workers share 16 cores. Each worker has 20 connections.
    Database,
    /// All workers wait in one line for 16 places, and the work cannot be cancelled.
    Line,
    /// The calls of each worker share its 4 cores.
    Cores,
    /// Each worker runs up to 64 calls together, as for a language model.
    Batcher,
    /// The same, while the response is a stream.
    StreamBatcher,
    /// All workers write to one log, which commits the waiting entries together.
    GroupCommit,
    /// A provider starts 80 calls per second for all workers.
    RateLimit,
}

/// Returns the speed of each call in a batch, relative to a single one.
pub(super) fn batch_speed(calls: f64) -> f64 {
    16.0 / (15.0 + calls)
}

/// The bottleneck of one worker.
#[derive(Clone)]
pub(super) struct Resource {
    kind: Bottleneck,
    places: Arc<Semaphore>,
    processor: Arc<Processor>,
    log: Arc<Mutex<Log>>,
}

/// The numbers of entries.
#[derive(Default)]
struct Log {
    written: u32,
    committed: u32,
}

impl Resource {
    pub(super) fn new(kind: Bottleneck) -> Self {
        let (places, speed): (usize, fn(f64) -> f64) = match kind {
            Bottleneck::Pool(size) => (size, |_| 1.0),
            Bottleneck::Database => (DATABASE_CONNECTIONS, |calls| PLACES as f64 / calls),
            Bottleneck::Line => (PLACES, |_| 1.0),
            Bottleneck::Cores => (Semaphore::MAX_PERMITS, |calls| POOL as f64 / calls),
            Bottleneck::Batcher | Bottleneck::StreamBatcher => (BATCH, batch_speed),
            Bottleneck::GroupCommit | Bottleneck::RateLimit => (1, |_| 1.0),
        };

        let processor = Arc::new(Processor::new(speed));
        Self { kind, places: Arc::new(Semaphore::new(places)), processor, log: Arc::default() }
    }

    /// Returns the resource of a further worker.
    pub(super) fn for_worker(&self) -> Self {
        match self.kind {
            Bottleneck::Database => Self { processor: Arc::clone(&self.processor), ..Self::new(self.kind) },
            Bottleneck::Line | Bottleneck::GroupCommit | Bottleneck::RateLimit => self.clone(),
            _ => Self::new(self.kind),
        }
    }

    pub(super) async fn serve(self, work: Duration) {
        match self.kind {
            Bottleneck::Line => _ = tokio::spawn(self.compute(work)).await,
            Bottleneck::GroupCommit => _ = tokio::spawn(self.commit()).await,
            Bottleneck::RateLimit => {
                self.wait_for_start().await;
                sleep(work).await;
            }
            _ => self.compute(work).await,
        }
    }

    async fn compute(self, work: Duration) {
        let _place = self.places.acquire().await;
        self.processor.run(work).await;
    }

    fn write_entry(&self) -> u32 {
        let mut log = self.log.lock();
        log.written += 1;
        log.written
    }

    async fn commit(self) {
        let entry = self.write_entry();
        let _turn = self.places.acquire().await;

        let Log { written, committed } = *self.log.lock();
        if entry > committed {
            sleep(COMMIT_TIME + ENTRY_TIME * (written - committed)).await;
            self.log.lock().committed = written;
        }
    }

    async fn wait_for_start(&self) {
        let _turn = self.places.acquire().await;

        // Timers have whole milliseconds, so the pauses alternate.
        let start = self.write_entry();
        let millis = (ENTRY_TIME * start).as_millis() - (ENTRY_TIME * (start - 1)).as_millis();
        sleep(Duration::from_millis(millis as u64)).await;
    }
}

/// Runs all of its jobs at once, at a speed that depends on their number and is at most 1.
struct Processor(Mutex<Jobs>);

struct Jobs {
    speed: fn(f64) -> f64,
    /// The work that a job would have done if it had always run.
    progress: Duration,
    updated_at: Instant,
    /// By the progress at which they end. Only the first one sets a timer.
    running: BTreeMap<Duration, Arc<Notify>>,
}

/// Removes a job, also if it is cancelled.
struct JobGuard<'a>(&'a Processor, Duration);

impl Processor {
    fn new(speed: fn(f64) -> f64) -> Self {
        let running = BTreeMap::new();
        Self(Mutex::new(Jobs { speed, progress: Duration::ZERO, updated_at: Instant::now(), running }))
    }

    async fn run(&self, work: Duration) {
        let changed = Arc::new(Notify::new());
        let end = self.0.lock().add(work, Arc::clone(&changed));
        let _guard = JobGuard(self, end);

        loop {
            let ends_at = self.0.lock().end_of_first(end);
            tokio::select! {
                biased;
                () = changed.notified() => {}
                () = sleep_until(ends_at.unwrap_or_else(Instant::now)), if ends_at.is_some() => return,
            }
        }
    }
}

impl Jobs {
    fn speed(&self) -> f64 {
        (self.speed)(self.running.len() as f64).min(1.0)
    }

    fn advance(&mut self) {
        self.progress += self.updated_at.elapsed().mul_f64(self.speed());
        self.updated_at = Instant::now();
    }

    fn wake_first(&self) {
        self.running.values().take(1).for_each(|first| first.notify_one());
    }

    fn add(&mut self, work: Duration, changed: Arc<Notify>) -> Duration {
        self.advance();
        self.wake_first();

        let mut end = self.progress + work;
        while self.running.contains_key(&end) {
            end = end.saturating_sub(Duration::from_nanos(1));
        }
        self.running.insert(end, changed);
        end
    }

    /// Returns when a job ends at the current speed, if no other one ends before it.
    fn end_of_first(&self, end: Duration) -> Option<Instant> {
        let is_first = self.running.keys().next() == Some(&end);
        is_first.then(|| self.updated_at + end.saturating_sub(self.progress).div_f64(self.speed()))
    }
}

impl Drop for JobGuard<'_> {
    fn drop(&mut self) {
        let mut jobs = self.0.0.lock();
        jobs.advance();
        jobs.running.remove(&self.1);
        jobs.wake_first();
    }
}

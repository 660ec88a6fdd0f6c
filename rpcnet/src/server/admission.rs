//! Admission control: limits how many calls run at once on a server, and how many wait in its queue.
//!
//! Both limits are fixed, and the queue is first in, first out. A queued call is only useful while its client still waits for
//! it. The queue is therefore bounded, and a call whose client has given up does not run (Google's SRE book, "Addressing
//! Cascading Failures").

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::Instant};

use crate::{
    base::{Executed, Reason, Status},
    wire::ServerMemory,
};

/// The shortest and the longest retry delay that a rejected client gets. With a shorter one it would return at once, and the
/// load in more than a few seconds cannot be predicted.
const RETRY_AFTER_RANGE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(5));

/// The shortest period over which the completion rate is measured. In a shorter one, a few long calls would dominate it.
const COMPLETION_RATE_WINDOW: Duration = Duration::from_secs(1);

/// The admission control of a server.
#[derive(Debug)]
pub(crate) struct Admission {
    concurrent_calls_max: usize,
    queued_calls_max: usize,
    pub(crate) memory: Arc<ServerMemory>,
    /// Only for [`ServerLoad::connections`].
    pub(super) connections: AtomicUsize,
    run_permits: Semaphore,
    queued: AtomicUsize,
    shed: AtomicU64,
    /// The number of calls that have finished since the server was created.
    finished: AtomicU64,
    /// The number of calls that finish per second. Updated only when a call is rejected.
    completion_rate: Mutex<CompletionRate>,
}

/// Measures how many calls finish per second.
#[derive(Debug)]
struct CompletionRate {
    window_started_at: Instant,
    /// The value of [`Admission::finished`] at the start of the window.
    finished: u64,
    /// The rate of the last complete window.
    calls_per_second: f64,
}

impl CompletionRate {
    fn update(&mut self, now: Instant, finished: u64) -> f64 {
        let elapsed = now - self.window_started_at;
        if elapsed >= COMPLETION_RATE_WINDOW || self.calls_per_second == 0.0 && !elapsed.is_zero() {
            self.calls_per_second = (finished - self.finished) as f64 / elapsed.as_secs_f64();
            (self.window_started_at, self.finished) = (now, finished);
        }
        self.calls_per_second
    }
}

impl Admission {
    pub(crate) fn new(
        concurrent_calls_max: usize,
        queued_calls_max: usize,
        memory: Arc<ServerMemory>,
    ) -> Arc<Self> {
        let concurrent_calls_max = concurrent_calls_max.clamp(1, Semaphore::MAX_PERMITS);
        Arc::new(Self {
            concurrent_calls_max,
            queued_calls_max,
            memory,
            run_permits: Semaphore::new(concurrent_calls_max),
            connections: AtomicUsize::new(0),
            queued: AtomicUsize::new(0),
            shed: AtomicU64::new(0),
            finished: AtomicU64::new(0),
            completion_rate: Mutex::new(CompletionRate {
                window_started_at: Instant::now(),
                finished: 0,
                calls_per_second: 0.0,
            }),
        })
    }

    /// Admits a call: it may run now, or it gets a place in the queue.
    ///
    /// # Errors
    ///
    /// Returns an error if the queue is full. The call has not run.
    pub(crate) fn admit(self: &Arc<Self>) -> Result<AdmissionResult, Status> {
        match self.run_permits.try_acquire() {
            Ok(permit) => {
                permit.forget();
                Ok(AdmissionResult::Admitted(RunPermit(Arc::clone(self))))
            }
            Err(_) => self.enqueue().map(AdmissionResult::Queued),
        }
    }

    fn enqueue(self: &Arc<Self>) -> Result<QueuedAdmission, Status> {
        let increment = |queued: usize| (queued < self.queued_calls_max).then_some(queued + 1);
        if self.queued.fetch_update(Relaxed, Relaxed, increment).is_err() {
            self.shed.fetch_add(1, Relaxed);
            return Err(self.overloaded_error());
        }
        let (queue_permit, admission) = (QueuePermit(Arc::clone(self)), Arc::clone(self));
        Ok(Box::pin(async move {
            let _queue_permit = queue_permit;
            // This cannot fail, because the semaphore is never closed.
            if let Ok(permit) = admission.run_permits.acquire().await {
                permit.forget();
            }
            RunPermit(admission)
        }))
    }

    /// Returns the number of calls that are running or queued.
    pub(crate) fn in_flight(&self) -> usize {
        self.running() + self.queued.load(Relaxed)
    }

    fn running(&self) -> usize {
        self.concurrent_calls_max - self.run_permits.available_permits()
    }

    fn overloaded_error(&self) -> Status {
        let Self { concurrent_calls_max, queued_calls_max, .. } = self;
        let message = format!(
            "call rejected: {concurrent_calls_max} calls are running and {queued_calls_max} are queued on the server (limits: \
             `ServerBuilder::concurrent_calls_max`, `queued_calls_max`); retry later"
        );
        Status::new(Reason::Overloaded, Executed::No, message).with_retry_after(self.retry_after())
    }

    /// Estimates from the completion rate how long it takes until all calls that are queued now have run.
    fn retry_after(&self) -> Duration {
        let rate = self.completion_rate.lock().update(Instant::now(), self.finished.load(Relaxed));
        let (min, max) = RETRY_AFTER_RANGE;
        let wait = (self.queued.load(Relaxed) + 1) as f64 / rate;
        if wait < max.as_secs_f64() { Duration::from_secs_f64(wait).max(min) } else { max }
    }
}

/// The admission of a call that was not rejected.
pub(crate) enum AdmissionResult {
    Admitted(RunPermit),
    Queued(QueuedAdmission),
}

/// Counts a call as running until it is dropped.
#[derive(Debug)]
pub(crate) struct RunPermit(Arc<Admission>);

impl Drop for RunPermit {
    fn drop(&mut self) {
        self.0.finished.fetch_add(1, Relaxed);
        self.0.run_permits.add_permits(1);
    }
}

/// A future that waits in the queue until the call may run. Dropping it removes the call from the queue.
pub(crate) type QueuedAdmission = Pin<Box<dyn Future<Output = RunPermit> + Send + Sync>>;

/// Counts a call as queued until it is dropped.
struct QueuePermit(Arc<Admission>);

impl Drop for QueuePermit {
    fn drop(&mut self) {
        self.0.queued.fetch_sub(1, Relaxed);
    }
}

/// The current load of a server, returned by [`Server::load`](crate::Server::load).
///
/// The methods return current values as long as the server serves. A call counts until its handler has stopped, even if its
/// client gave up earlier. A call that returns a stream counts until its method has returned, not until the stream has ended.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet::Server;
///
/// let server = Server::builder().bind("127.0.0.1:0").await?;
/// let load = server.load();
/// tokio::spawn(server.serve());
/// assert_eq!((load.running(), load.queued(), load.shed()), (0, 0, 0));
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct ServerLoad(pub(super) Arc<Admission>);

impl ServerLoad {
    /// Returns the number of running calls.
    pub fn running(&self) -> usize {
        self.0.running()
    }

    /// Returns the number of calls that are waiting in the queue.
    pub fn queued(&self) -> usize {
        self.0.queued.load(Relaxed)
    }

    /// Returns the number of connections.
    pub fn connections(&self) -> usize {
        self.0.connections.load(Relaxed)
    }

    /// Returns the number of bytes that count towards [`request_bytes_max`](crate::ServerBuilder::request_bytes_max).
    pub fn request_bytes(&self) -> usize {
        self.0.memory.used()
    }

    /// Returns the number of calls that were rejected because the queue was full, since the server was created.
    pub fn shed(&self) -> u64 {
        self.0.shed.load(Relaxed)
    }
}

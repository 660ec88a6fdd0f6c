//! Calls to all workers that match a selector.

use std::{
    collections::BTreeSet,
    fmt,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use rpcnet::{CallError, CallOptions, Executed, Reason, Status, layer::BearerLayer};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::{attempt::connect_deadline, call::ClientShared};
use crate::{
    base::add_clamped,
    endpoint::BroadcastDeadline,
    registry::{Selector, Worker},
};

/// The default of [`Broadcast::concurrency_max`]. With 10 ms per call, a thousand workers take 160 ms.
const CONCURRENCY_MAX_DEFAULT: usize = 64;

/// A call to all matching workers, which starts when it is awaited. See [`ResilientClient::broadcast`](crate::ResilientClient::broadcast) for an example.
#[must_use = "a broadcast starts when it is awaited"]
pub struct Broadcast<'a, F> {
    shared: &'a ClientShared,
    options: &'a CallOptions,
    token: Option<&'a BearerLayer>,
    ready_timeout: Duration,
    selector: Selector,
    timeout: Option<Duration>,
    concurrency_max: usize,
    call: F,
}

impl<'a, F> Broadcast<'a, F> {
    pub(super) fn new(
        shared: &'a ClientShared,
        options: &'a CallOptions,
        token: Option<&'a BearerLayer>,
        ready_timeout: Duration,
        selector: Selector,
        call: F,
    ) -> Self {
        let concurrency_max = CONCURRENCY_MAX_DEFAULT;
        Self { shared, options, token, ready_timeout, selector, timeout: None, concurrency_max, call }
    }
}

impl<F> Broadcast<'_, F> {
    /// Limits the time of the whole broadcast. Default: the timeout of the client, or 10 s. A call with a longer timeout of its
    /// own, such as `#[rpc(timeout = "10m")]`, extends this default. In a handler, the deadline of its call also applies.
    ///
    /// At the deadline, running calls fail with [`CallError::OutcomeUnknown`]. Workers that were not called yet get
    /// [`Reason::DeadlineExceeded`](rpcnet::Reason::DeadlineExceeded) with [`Executed::No`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets how many workers are called at the same time; at least 1. Default: 64.
    pub fn concurrency_max(mut self, workers: usize) -> Self {
        self.concurrency_max = workers.max(1);
        self
    }
}

impl<'a, F, Fut, T, E> IntoFuture for Broadcast<'a, F>
where
    F: FnMut(Worker) -> Fut + Send + 'a,
    Fut: Future<Output = Result<T, CallError<E>>> + Send + 'a,
    T: Send + 'a,
    E: Send + 'a,
{
    type Output = Vec<(Worker, Result<T, CallError<E>>)>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let deadline = Arc::new(BroadcastDeadline::new(Instant::now(), self.timeout, self.options));
            let mut workers =
                wait_for_workers(self.shared, self.ready_timeout, &self.selector, deadline.get()).await;
            // Healthy workers first: unresponsive ones can occupy all concurrent calls until the deadline.
            workers.sort_by_cached_key(Worker::is_degraded);
            let run = BroadcastRun {
                call: Mutex::new(self.call),
                options: self.options.clone(),
                token: self.token.cloned(),
                deadline,
                called_processes: Mutex::default(),
            };
            let (mut running, mut results) = (FuturesUnordered::new(), Vec::with_capacity(workers.len()));
            for worker in workers {
                if running.len() == self.concurrency_max {
                    results.extend(running.next().await.flatten());
                }
                running.push(async {
                    run.call_worker(&worker).await.transpose().map(move |result| (worker, result))
                });
            }
            while let Some(result) = running.next().await {
                results.extend(result);
            }
            results.sort_by_key(|(worker, _): &(Worker, _)| worker.id);
            results
        })
    }
}

/// The state that the calls of a broadcast share.
struct BroadcastRun<F> {
    call: Mutex<F>,
    options: CallOptions,
    token: Option<BearerLayer>,
    deadline: Arc<BroadcastDeadline>,
    /// A process can have several entries in the registry: two addresses of a static list, or the entry of a stopped member
    /// whose address it has taken over.
    called_processes: Mutex<BTreeSet<Uuid>>,
}

impl<F> BroadcastRun<F> {
    /// Connects to a worker and runs the closure. Returns `None` if the closure has already started for its process.
    async fn call_worker<Fut, T, E>(&self, worker: &Worker) -> Result<Option<T>, CallError<E>>
    where
        F: FnMut(Worker) -> Fut,
        Fut: Future<Output = Result<T, CallError<E>>>,
    {
        if worker.is_starting() {
            let message = format!("{worker} is starting, and accepts no calls yet");
            return Err(Status::new(Reason::Draining, Executed::No, message).into());
        }
        if Instant::now() >= self.deadline.get() {
            return Err(self.deadline.error(worker.endpoint(), Executed::No).into());
        }

        let endpoint = worker.endpoint();
        endpoint.ready(connect_deadline(Instant::now() + self.deadline.call_timeout())).await?;
        if endpoint.connected_process().is_some_and(|id| !self.called_processes.lock().insert(id)) {
            return Ok(None);
        }

        let options = self.options.clone().timeout(self.deadline.call_timeout());
        let callee = worker.for_broadcast(options, self.token.clone(), Arc::clone(&self.deadline));
        let mut call = pin!((self.call.lock())(callee));
        loop {
            let deadline = self.deadline.get();
            match timeout_at(deadline, &mut call).await {
                Ok(result) => return result.map(Some),
                Err(_) if self.deadline.get() > deadline => {}
                Err(_) => return Err(self.deadline.error(worker.endpoint(), Executed::Unknown).into()),
            }
        }
    }
}

impl<F> fmt::Debug for Broadcast<'_, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broadcast")
            .field("selector", &self.selector)
            .field("timeout", &self.timeout)
            .field("concurrency_max", &self.concurrency_max)
            .finish_non_exhaustive()
    }
}

/// Returns the workers of a broadcast. Waits while there are none, because a new registry can still be empty.
async fn wait_for_workers(
    shared: &ClientShared,
    ready_timeout: Duration,
    selector: &Selector,
    deadline: Instant,
) -> Vec<Worker> {
    let matches = |worker: &Worker| shared.selection.matches(worker) && selector.matches(&worker.tags);
    // A lookup that hangs must leave time for the calls to the other workers.
    let loaded_by = connect_deadline(deadline);
    let deadline = deadline.min(add_clamped(Instant::now().into_std(), ready_timeout).into());
    let load = async {
        shared.registry.refresh().await;
        shared.registry.wait_until_loaded().await;
    };
    let _ = timeout_at(loaded_by.min(deadline), load).await;

    let mut snapshots = shared.registry.watch();
    let _ = timeout_at(deadline, snapshots.wait_for(|snapshot| snapshot.workers.iter().any(matches))).await;

    // A starting worker can already have loaded the state that the broadcast changes.
    let is_starting = |worker: &Worker| {
        worker.is_starting() && shared.selection.selects(worker) && selector.matches(&worker.tags)
    };
    let snapshot = shared.registry.snapshot();
    snapshot.workers.iter().filter(|worker| matches(worker) || is_starting(worker)).cloned().collect()
}

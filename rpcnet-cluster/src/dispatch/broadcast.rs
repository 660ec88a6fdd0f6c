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
use rpcnet::{CallError, CallOptions, Executed, Reason, Status};
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::{attempt::connect_deadline, resilient_client::ResilientClient};
use crate::{
    base::add_clamped,
    endpoint::BroadcastDeadline,
    registry::{Selector, SelectorError, Worker},
};

/// The default of [`Broadcast::concurrency_max`]. With 10 ms per call, a thousand workers take 160 ms.
const CONCURRENCY_MAX_DEFAULT: usize = 64;

impl ResilientClient {
    /// Runs `call` once for each worker that matches `selector`, for example to invalidate a cache. Await the returned
    /// [`Broadcast`] to get one result per worker, sorted by node id.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use rpcnet::prelude::*;
    /// # use rpcnet_cluster::prelude::*;
    /// #[rpc_trait]
    /// trait Cache {
    ///     async fn invalidate(&self, key: String) -> rpcnet::Result<()>;
    /// }
    /// # struct EmptyCache;
    /// # impl Cache for EmptyCache {
    /// #     async fn invalidate(&self, _: String) -> rpcnet::Result<()> { Ok(()) }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let server = Server::builder().service(CacheServer::new(EmptyCache)).bind("127.0.0.1:0").await?;
    /// # let registry = WorkerRegistry::static_list([server.local_addr().to_string()]).tag("role", "cache").build();
    /// # tokio::spawn(server.serve());
    /// # let client = ResilientClient::new(registry);
    ///
    /// let results = client
    ///     .broadcast("role=cache", |worker| async { CacheClient::new(worker).invalidate("user-17".into()).await })?
    ///     .timeout(Duration::from_secs(2))
    ///     .await;
    /// for (worker, result) in &results {
    ///     if let Err(error) = result {
    ///         eprintln!("{worker} may still have the old value: {error}");
    ///     }
    /// }
    /// # assert!(matches!(results[..], [(_, Ok(()))]));
    /// # Ok(()) }
    /// ```
    ///
    /// **Delivery is at most once, and nothing is stored.** Calls are not retried. A worker that joins later, or that the
    /// cluster has marked as failed, gets no call and has no result. If each worker must get each message, use a durable log
    /// such as NATS JetStream, Kafka or Redis Streams.
    ///
    /// `call` runs after the connection is open. If connecting fails, the result is [`Reason::ConnectFailed`](rpcnet::Reason::ConnectFailed). Workers that lead
    /// to the same server process count as one, and have one result.
    ///
    /// The workers must also match the client's own [selector](Self::select). Ejected and suspected workers are included, and
    /// draining ones are not. The result for an `App` that is still starting is [`Reason::Draining`]. If all matching workers
    /// are starting, or none matches, the broadcast first waits for up to [`ready_timeout`](Self::ready_timeout). The DNS
    /// names of a [static list](crate::WorkerRegistry::static_list) are resolved first, for at most 1 s.
    ///
    /// The calls have the client's [options](Self::with), such as its metadata. Dropping the future cancels them. A keyed
    /// method needs a different request id for each worker.
    ///
    /// # Errors
    ///
    /// Returns an error if the selector is invalid.
    pub fn broadcast<F, Fut, T, E>(&self, selector: &str, call: F) -> Result<Broadcast<'_, F>, SelectorError>
    where
        F: FnMut(Worker) -> Fut,
        Fut: Future<Output = Result<T, CallError<E>>>,
    {
        let selector = selector.parse()?;
        Ok(Broadcast {
            client: self,
            selector,
            timeout: None,
            concurrency_max: CONCURRENCY_MAX_DEFAULT,
            call,
        })
    }

    /// Returns the workers of a broadcast. Waits while there are none, because a new registry can still be empty.
    async fn wait_for_workers(&self, selector: &Selector, deadline: Instant) -> Vec<Worker> {
        let matches =
            |worker: &Worker| self.shared.selection.matches(worker) && selector.matches(&worker.tags);
        // A lookup that hangs must leave time for the calls to the other workers.
        let loaded_by = connect_deadline(deadline);
        let deadline = deadline.min(add_clamped(Instant::now().into_std(), self.policy.ready_timeout).into());
        let load = async {
            self.registry().refresh().await;
            self.registry().wait_until_loaded().await;
        };
        let _ = timeout_at(loaded_by.min(deadline), load).await;

        let mut snapshots = self.registry().watch();
        let _ =
            timeout_at(deadline, snapshots.wait_for(|snapshot| snapshot.workers.iter().any(matches))).await;

        // A starting worker can already have loaded the state that the broadcast changes.
        let own_selector = self.shared.selection.selector();
        let is_starting = |worker: &Worker| {
            worker.is_starting()
                && own_selector.into_iter().chain([selector]).all(|each| each.matches(&worker.tags))
        };
        let snapshot = self.registry().snapshot();
        snapshot.workers.iter().filter(|worker| matches(worker) || is_starting(worker)).cloned().collect()
    }
}

/// A call to all matching workers, which starts when it is awaited. See [`ResilientClient::broadcast`] for an example.
#[must_use = "a broadcast starts when it is awaited"]
pub struct Broadcast<'a, F> {
    client: &'a ResilientClient,
    selector: Selector,
    timeout: Option<Duration>,
    concurrency_max: usize,
    call: F,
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
            let deadline =
                Arc::new(BroadcastDeadline::new(Instant::now(), self.timeout, &self.client.options));
            let mut workers = self.client.wait_for_workers(&self.selector, deadline.get()).await;
            // Healthy workers first: unresponsive ones can occupy all concurrent calls until the deadline.
            workers.sort_by_cached_key(Worker::is_degraded);
            let run = BroadcastRun {
                call: Mutex::new(self.call),
                options: self.client.options.clone(),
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
        let mut call = pin!((self.call.lock())(worker.for_broadcast(options, Arc::clone(&self.deadline))));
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

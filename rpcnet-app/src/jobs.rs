//! The futures of the program that run beside the app: tasks, jobs and servers.

use std::{
    fmt,
    future::poll_fn,
    panic::{AssertUnwindSafe, Location, catch_unwind},
    pin::pin,
    sync::{Arc, Weak},
    task::Poll,
};

use rpcnet::{
    transport::BoxFuture,
    workspace::{task, watch},
};
use sync_wrapper::SyncWrapper;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};
use tracing::error;

/// A future that completes when a job must end.
pub(crate) type Stop = BoxFuture<'static, ()>;

type Start = Box<dyn FnOnce(Stop) -> BoxFuture<'static, Result<(), String>> + Send>;

/// A future of the program, before its start.
pub(crate) struct Job {
    /// Names the job in logs and errors, by its kind and the place at which the program has added it.
    name: String,
    start: SyncWrapper<Start>,
}

impl Job {
    #[track_caller]
    pub(crate) fn new<F, E>(kind: &str, start: impl FnOnce(Stop) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display,
    {
        let start: Start =
            Box::new(|stop| Box::pin(async { start(stop).await.map_err(|error| error.to_string()) }));
        Self { name: format!("the {kind} from {}", Location::caller()), start: SyncWrapper::new(start) }
    }

    /// Returns a job that first waits for `condition`.
    pub(crate) fn after(self, condition: impl Future<Output = ()> + Send + 'static) -> Self {
        let start = self.start.into_inner();
        let start: Start = Box::new(|stop| {
            Box::pin(async {
                condition.await;
                start(stop).await
            })
        });
        Self { name: self.name, start: SyncWrapper::new(start) }
    }

    /// Logs an error or a panic, and returns it.
    async fn run(self, stop: Stop) -> Result<(), String> {
        let cause = match catch_panic(self.start.into_inner()(stop)).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => format!("{} has failed: {error}", self.name),
            Err(panic) => format!("{} has panicked: {panic}", self.name),
        };

        error!("{cause}");
        Err(cause)
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// Jobs that run, and stop together. Dropping this cancels them.
pub(crate) struct RunningJobs {
    tasks: JoinSet<()>,
    /// The name of each job, and a handle that shows whether it has ended.
    names: Vec<(String, tokio::task::AbortHandle)>,
    stop_at: watch::Sender<Option<Instant>>,
    running: Weak<()>,
}

impl RunningJobs {
    /// Spawns the jobs. `on_failure` gets the cause for each one that fails or panics.
    pub(crate) fn start(jobs: Vec<Job>, on_failure: impl Fn(String) + Clone + Send + 'static) -> Self {
        let (token, stop_at) = (Arc::new(()), watch::Sender::new(None));
        let mut running =
            Self { tasks: JoinSet::new(), names: Vec::new(), stop_at, running: Arc::downgrade(&token) };

        for job in jobs {
            let (name, on_failure) = (job.name.clone(), on_failure.clone());
            let token = Arc::clone(&token);
            let run = job.run(Box::pin(wait_for_stop(running.stop_at.subscribe())));

            let handle = task::spawn_in(&mut running.tasks, async move {
                run.await.unwrap_or_else(on_failure);
                drop(token);
            });
            running.names.push((name, handle));
        }
        running
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns a reference that has one owner per running job.
    pub(crate) fn running(&self) -> Weak<()> {
        Weak::clone(&self.running)
    }

    /// Completes the future `stop` of each job at this time.
    pub(crate) fn stop_at(&self, time: Instant) {
        self.stop_at.send_replace(Some(time));
    }

    /// Waits until the jobs have ended. Cancel safe.
    pub(crate) async fn ended(&mut self) {
        while self.tasks.join_next().await.is_some() {}
    }

    /// Waits until the jobs have ended. At the deadline, cancels the remaining ones and returns an error that names them.
    pub(crate) async fn join_all(mut groups: Vec<Self>, deadline: Instant) -> Result<(), String> {
        for jobs in &mut groups {
            let _ = timeout_at(deadline, jobs.ended()).await;
        }

        let remaining =
            groups.iter().flat_map(|jobs| &jobs.names).filter(|(_, handle)| !handle.is_finished());
        let remaining = Vec::from_iter(remaining.map(|(name, _)| name.clone()));
        if remaining.is_empty() {
            return Ok(());
        }
        Err(format!(
            "{} did not end in time after `stop` (limit: RPCNET_DRAIN_SECONDS)",
            remaining.join(" and ")
        ))
    }

    /// Cancels the jobs, and waits until their futures are dropped.
    pub(crate) async fn cancel(mut self) {
        self.tasks.shutdown().await;
    }
}

async fn wait_for_stop(mut stop_at: watch::Receiver<Option<Instant>>) {
    let time = stop_at.wait_for(Option::is_some).await.ok().flatten();
    if let Some(time) = time {
        sleep_until(time).await;
    }
}

/// Returns the message of a panic as an error.
pub(crate) async fn catch_panic<T>(future: impl Future<Output = T>) -> Result<T, String> {
    let mut future = pin!(future);

    poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
        Ok(poll) => poll.map(Ok),
        Err(panic) => {
            let text = panic.downcast_ref::<&str>().copied();
            let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
            Poll::Ready(Err(text.unwrap_or("no message").to_owned()))
        }
    })
    .await
}

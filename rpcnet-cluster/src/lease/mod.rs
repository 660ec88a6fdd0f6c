//! Runs a job on one node at a time, with a lease from a store that all nodes share.
//!
//! [`Leases::run_while_held`] waits for a lease, runs your job, and stops it before another node can get the lease.
//!
//! A process can be paused between its last check of the lease and a write. So each holder gets a
//! [fencing token](Lease::token), and the storage must reject writes with an old one.
//!
//! The crate `rpcnet-postgres` has a store and a fence for PostgreSQL. In tests, use `TestCluster::leases` of the test kit. For other
//! systems, implement [`LeaseStore`].

mod error;
mod held;
mod renewal;
mod store;
#[cfg(test)]
#[cfg(feature = "testkit")]
mod tests;
mod turns;

use std::{
    fmt,
    future::poll_fn,
    io,
    pin::pin,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use rpcnet::workspace::{LastingFault, task};
use tokio::{sync::oneshot, time::sleep};

pub use self::{
    error::LeaseError,
    held::Lease,
    store::{Grant, LeaseRequest, LeaseStore},
};
use self::{
    renewal::{Renewal, Schedule},
    turns::Turns,
};
use crate::agent::clock;

/// The limit of a name in Kubernetes, which is the lowest one of the usual stores.
const NAME_BYTES_MAX: usize = 253;
/// A shorter lease leaves no time for a request to the store.
const DURATION_MIN: Duration = Duration::from_millis(100);
/// After a crash, no node runs the job for this time.
const DURATION_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The leases in one store. The handle is cheap to clone.
///
#[cfg_attr(feature = "testkit", doc = "```")]
#[cfg_attr(not(feature = "testkit"), doc = "```ignore")]
/// # #[tokio::main(flavor = "current_thread", start_paused = true)] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let leases = rpcnet_cluster::testkit::TestCluster::new(1).leases("a");
/// # async fn write_report(_token: u64) -> usize { 3 }
/// let rows = leases.run_while_held("nightly-report", |lease| write_report(lease.token())).await?;
/// # assert_eq!(rows, 3);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Leases {
    store: Arc<dyn LeaseStore>,
    holder: String,
    duration: Duration,
    turns: Arc<Turns>,
}

impl Leases {
    /// The default of [`duration`](Self::duration).
    pub const DURATION_DEFAULT: Duration = Duration::from_secs(15);

    /// Creates a handle for the leases in `store`.
    pub fn new(store: impl LeaseStore) -> Self {
        let holder = format!("process {}", std::process::id());
        Self { store: Arc::new(store), holder, duration: Self::DURATION_DEFAULT, turns: Arc::default() }
    }

    /// Sets the time after which a lease expires unless it is renewed: from 100 ms to one day. The default is 15 s.
    ///
    /// After a crash of the holder, the other nodes wait for up to this time. A job survives an outage of the store that is shorter
    /// than about half of it.
    #[must_use]
    pub fn duration(mut self, duration: Duration) -> Self {
        self.duration = duration;
        self
    }

    /// Sets the name that the store shows as the holder. It does not have to be unique. The default contains the process id.
    #[must_use]
    pub fn holder(mut self, holder: impl Into<String>) -> Self {
        self.holder = holder.into();
        self
    }

    /// Waits for the lease `name`, runs `job` while it renews the lease, and then releases the lease.
    ///
    /// The wait has no timeout, and continues while the store is unreachable. The next waiting node runs its job after the release.
    /// A job that must run only once therefore has to record that it is done. After a release, this handle and its clones leave the
    /// lease to other nodes for an eighth of its duration, at most 2 s, so that a job that fails on one node moves to another.
    ///
    /// If no renewal succeeds, the future of the job is dropped after four fifths of the lease's duration. This does not stop tasks
    /// and threads that the job has started: they can use [`Lease::ended`] and [`Lease::is_held`].
    ///
    /// Dropping the returned future stops the job, and releases the lease in the background. So does a panic of the job.
    ///
    /// # Errors
    ///
    /// Returns [`LeaseError::Lost`] if the job was stopped. Call the method again to wait for the next turn. Returns
    /// [`LeaseError::Invalid`] without running the job if the name or a setting is invalid.
    pub async fn run_while_held<F: Future>(
        &self,
        name: &str,
        job: impl FnOnce(Lease) -> F,
    ) -> Result<F::Output, LeaseError> {
        let invalid = |cause| LeaseError::Invalid { name: name.to_owned(), cause };
        let request = self.request(name).map_err(invalid)?;

        self.turns.wait(&request.name).await;
        let (grant, requested_at) = self.acquire(&request).await.map_err(invalid)?;
        let _turn = self.turns.start(&request.name, Schedule::new(request.duration).yield_time());

        let (renewal, lease) = Renewal::new(&request.name, grant, requested_at);
        tracing::info!(lease = lease.name(), token = lease.token(), "lease acquired");

        // The task releases the lease when `job_guard` is dropped, which is always after the job. As a separate task, it also renews
        // the lease while the job blocks its thread and cannot be stopped.
        let (job_guard, job_ended) = oneshot::channel();
        let renewal = task::spawn(renewal.run(job_ended));
        let output = run_until_ended(&lease, job).await;
        drop(job_guard);

        let cause = renewal.await.unwrap_or_else(|panic| Some(io::Error::other(panic)));
        output.ok_or_else(|| {
            let cause = cause.unwrap_or_else(|| io::Error::other("this process was paused or overloaded"));
            tracing::warn!(lease = lease.name(), token = lease.token(), %cause, "lease lost; its job was stopped");
            LeaseError::Lost { name: request.name, token: lease.token(), cause }
        })
    }

    fn request(&self, name: &str) -> io::Result<LeaseRequest> {
        // Otherwise a name from a file, with its line break, would be a second lease for the same job.
        let name = rpcnet::workspace::text::trim(name);
        let duration = self.duration;

        let problem = if name.is_empty() || name.len() > NAME_BYTES_MAX {
            format!("its name has {} bytes; use 1 to {NAME_BYTES_MAX}", name.len())
        } else if name.contains(char::is_control) {
            "its name contains a control character; remove it".to_owned()
        } else if !(DURATION_MIN..=DURATION_MAX).contains(&duration) {
            format!("its duration is {duration:?}; set `Leases::duration` to between 100 ms and one day")
        } else {
            let holder = self.holder.replace(char::is_control, " ");
            return Ok(LeaseRequest { name: name.to_owned(), holder, duration });
        };
        Err(io::Error::new(io::ErrorKind::InvalidInput, problem))
    }

    /// Repeats the request until the store grants the lease. Returns the grant, and the time before its request was sent.
    async fn acquire(&self, request: &LeaseRequest) -> io::Result<(Box<dyn Grant>, Instant)> {
        let schedule = Schedule::new(request.duration);
        let mut outage = LastingFault::default();

        loop {
            let requested_at = clock::now();
            let result = schedule.with_timeout(self.store.acquire(request)).await;
            if result.is_ok()
                && let Some(seconds) = outage.handle_success(requested_at)
            {
                tracing::info!(lease = request.name, seconds, "the store of the lease responds again");
            }

            match result {
                Ok(Some(grant)) => return Ok((grant, requested_at)),
                Ok(None) => {}
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => return Err(error),
                Err(error) => {
                    if let Some(seconds) = outage.handle_failure(requested_at) {
                        tracing::warn!(lease = request.name, %error, seconds, "cannot request the lease; retrying");
                    }
                }
            }

            // The jitter gives each waiting node the same chance.
            sleep(schedule.retry_delay().mul_f64(0.5 + fastrand::f64())).await;
        }
    }
}

impl fmt::Debug for Leases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leases")
            .field("holder", &self.holder)
            .field("duration", &self.duration)
            .finish_non_exhaustive()
    }
}

/// Runs a job, and drops it when the lease ends.
async fn run_until_ended<F: Future>(lease: &Lease, job: impl FnOnce(Lease) -> F) -> Option<F::Output> {
    let mut job = pin!(async { job(lease.clone()).await });
    let mut ended = pin!(lease.ended());

    poll_fn(|cx| {
        // After a pause of the process, the job can be woken before the timer of `ended` fires.
        if ended.as_mut().poll(cx).is_ready() || !lease.is_held() {
            return Poll::Ready(None);
        }
        job.as_mut().poll(cx).map(Some)
    })
    .await
}

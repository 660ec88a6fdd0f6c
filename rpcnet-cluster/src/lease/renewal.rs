//! The task that renews a lease and releases it.

use std::{
    convert::Infallible,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use rpcnet::workspace::watch;
use tokio::{
    sync::oneshot,
    time::{sleep_until, timeout},
};

use super::{DURATION_MAX, Grant, Lease};
use crate::agent::clock;

/// Limits the pause of a node that repeats a job with a long lease.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);

/// The times of a lease, as shares of its duration.
///
/// They count from before a request was sent. The store counts from a later moment, so the holder's time ends first.
#[derive(Debug, Clone, Copy)]
pub(super) struct Schedule {
    duration: Duration,
}

impl Schedule {
    pub(super) fn new(duration: Duration) -> Self {
        Self { duration: duration.min(DURATION_MAX) }
    }

    /// The last fifth is the reserve for a late timer, and for clocks that run at different speeds.
    fn job_time(self) -> Duration {
        self.duration * 4 / 5
    }

    fn renewal_delay(self) -> Duration {
        self.duration / 4
    }

    pub(super) fn retry_delay(self) -> Duration {
        (self.duration / 16).min(RETRY_DELAY_MAX)
    }

    /// The time for which a holder leaves a released lease to others. Each waiting node asks within one and a half retry delays.
    pub(super) fn yield_time(self) -> Duration {
        2 * self.retry_delay()
    }

    /// Limits a request, so that a renewal on a dead connection leaves time for another one.
    pub(super) async fn with_timeout<T>(self, request: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let limit = self.duration / 4;
        let timed_out = |_| {
            io::Error::new(io::ErrorKind::TimedOut, format!("the store did not respond within {limit:?}"))
        };

        timeout(limit, request).await.map_err(timed_out)?
    }
}

/// The state of the task.
pub(super) struct Renewal {
    name: Arc<str>,
    grant: Box<dyn Grant>,
    held_until: watch::Sender<Instant>,
    renew_at: Instant,
    /// Why the lease was not extended since the last successful renewal.
    failure: Option<io::Error>,
}

impl Renewal {
    pub(super) fn new(name: &str, grant: Box<dyn Grant>, requested_at: Instant) -> (Self, Lease) {
        let schedule = Schedule::new(grant.duration());
        let renew_at = requested_at + schedule.renewal_delay();
        let (held_until, receiver) = watch::channel(requested_at + schedule.job_time());

        let namespace = grant.namespace().map(Arc::from);
        let lease = Lease { name: name.into(), namespace, token: grant.token(), held_until: receiver };
        (Self { name: name.into(), grant, held_until, renew_at, failure: None }, lease)
    }

    /// Renews the lease until the job has ended, and releases it. Returns the error of the last renewal, if it failed.
    pub(super) async fn run(mut self, mut job_ended: oneshot::Receiver<Infallible>) -> Option<io::Error> {
        let has_job_ended = tokio::select! {
            biased;
            _ = &mut job_ended => true,
            () = self.renew_until_lost() => false,
        };

        let Self { name, grant, held_until, failure, .. } = self;
        drop(held_until);
        if !has_job_ended {
            let _ = job_ended.await;
        }

        let schedule = Schedule::new(grant.duration());
        match schedule.with_timeout(grant.release()).await {
            Ok(()) => tracing::debug!(lease = &*name, "lease released"),
            Err(error) => {
                tracing::info!(lease = &*name, %error, "cannot release the lease; it expires instead");
            }
        }
        failure
    }

    async fn renew_until_lost(&mut self) {
        loop {
            sleep_until(clock::to_timer(self.renew_at)).await;

            let requested_at = clock::now();
            if requested_at >= *self.held_until.borrow() {
                return;
            }

            let schedule = Schedule::new(self.grant.duration());
            match schedule.with_timeout(self.grant.renew()).await {
                Ok(true) => self.extend(requested_at),
                Ok(false) => {
                    self.failure = Some(io::Error::other("it has expired in the store"));
                    return;
                }
                Err(error) => {
                    tracing::debug!(lease = &*self.name, %error, "cannot renew the lease; retrying");
                    self.failure = Some(error);
                    self.renew_at = requested_at + schedule.retry_delay();
                }
            }
        }
    }

    fn extend(&mut self, requested_at: Instant) {
        let schedule = Schedule::new(self.grant.duration());
        self.renew_at = requested_at + schedule.renewal_delay();

        // A late response must not revive a lease whose end the job may have seen.
        self.held_until.send_if_modified(|held_until| {
            let is_in_time = clock::now() < *held_until;
            if is_in_time {
                *held_until = requested_at + schedule.job_time();
                self.failure = None;
            }
            is_in_time
        });
    }
}

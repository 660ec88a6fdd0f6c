//! The deadline that the calls of a broadcast share.

use std::time::Duration;

use parking_lot::Mutex;
use rpcnet::{CallOptions, Executed, Reason, Request, Status, workspace::DeadlineOrigin};
use tokio::time::Instant;

use super::Endpoint;
use crate::base::add_clamped;

/// The deadline of a broadcast. The broadcast does not know which methods its closure calls, so these calls extend a deadline
/// that is only a default.
#[derive(Debug)]
pub(crate) struct BroadcastDeadline {
    current: Mutex<Instant>,
    /// The time from the start to the first deadline.
    initial_timeout: Duration,
    /// The limit for extensions: [`Broadcast::timeout`](crate::Broadcast::timeout), or an inherited deadline.
    latest: Instant,
    latest_origin: DeadlineOrigin,
}

impl BroadcastDeadline {
    pub(crate) fn new(now: Instant, timeout: Option<Duration>, options: &CallOptions) -> Self {
        let deadline_with = |options| {
            let (deadline, origin) = Request::untyped("", "", options).deadline_with_origin(now.into_std());
            (Instant::from_std(deadline.expect("a call without streams has a deadline")), origin)
        };

        let (latest, latest_origin) =
            deadline_with(options.clone().timeout(timeout.unwrap_or(Duration::MAX)));
        let first = if timeout.is_some() { latest } else { deadline_with(options.clone()).0 };

        let initial_timeout = first.saturating_duration_since(now);
        Self { current: Mutex::new(first), initial_timeout, latest, latest_origin }
    }

    pub(crate) fn get(&self) -> Instant {
        *self.current.lock()
    }

    /// Lets the broadcast wait for a call that starts now, if it has a timeout of its own.
    pub(crate) fn extend_for(&self, request: &Request) {
        let Some(timeout) = request.options.get_timeout() else { return };
        let deadline = Instant::from_std(add_clamped(Instant::now().into_std(), timeout));

        let mut current = self.current.lock();
        *current = deadline.min(self.latest).max(*current);
    }

    /// Returns the timeout for a call that starts now and has none of its own.
    pub(crate) fn call_timeout(&self) -> Duration {
        self.get().saturating_duration_since(Instant::now()).min(self.initial_timeout)
    }

    pub(crate) fn error(&self, worker: &Endpoint, executed: Executed) -> Status {
        let detail = match executed {
            Executed::No => "was called; raise `timeout` or `concurrency_max`",
            Executed::Unknown | Executed::Yes => "responded; check the worker or raise `timeout`",
        };
        let message = format!("the deadline of the broadcast passed before {worker} {detail}");
        let status = Status::new(Reason::DeadlineExceeded, executed, message);

        if self.get() == self.latest { self.latest_origin.explain(status) } else { status }
    }
}

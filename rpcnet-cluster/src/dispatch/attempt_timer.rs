//! Measures attempts and records them in the load estimate of their worker.

use std::time::Instant;

use rpcnet::{Reason, Status};

use super::failure_class::FailureClass;
use crate::balance::{AttemptOutcome, WorkerLoad};

/// A running attempt. Dropping it before [`finish`](Self::finish) records the attempt as cancelled.
#[derive(Debug)]
pub(crate) struct AttemptTimer<'a> {
    load: &'a WorkerLoad,
    started_at: Instant,
    ended: bool,
}

impl<'a> AttemptTimer<'a> {
    /// Starts the timer. Call it after the connection is open: connecting does not show how fast the worker responds.
    pub(crate) fn start(load: &'a WorkerLoad, now: tokio::time::Instant) -> Self {
        let started_at = now.into_std();
        load.handle_started(started_at);
        Self { load, started_at, ended: false }
    }

    pub(crate) fn finish<T>(mut self, result: &Result<T, Status>) {
        self.record(result.as_ref().map_or_else(failure_outcome, |_| AttemptOutcome::Responded));
    }

    fn record(&mut self, outcome: AttemptOutcome) {
        let now = now();
        self.load.handle_ended(now, now.saturating_duration_since(self.started_at), outcome);
        self.ended = true;
    }
}

impl Drop for AttemptTimer<'_> {
    fn drop(&mut self) {
        if !self.ended {
            self.record(AttemptOutcome::Cancelled);
        }
    }
}

/// Returns how a failed attempt affects the load estimate of its worker.
fn failure_outcome(status: &Status) -> AttemptOutcome {
    if status.reason() == Reason::DeadlineExceeded {
        return AttemptOutcome::TimedOut;
    }
    match FailureClass::from_status(status) {
        FailureClass::Rejected | FailureClass::Unknown | FailureClass::ServerError => {
            AttemptOutcome::Failed { retry_after: status.retry_after() }
        }
        FailureClass::NotSent
        | FailureClass::AtCapacity
        | FailureClass::Draining
        | FailureClass::MissingMethod
        | FailureClass::Incompatible
        | FailureClass::ClientError => AttemptOutcome::Ignored,
    }
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rpcnet::Executed;

    use super::*;

    #[test]
    fn only_failures_of_the_worker_affect_its_load() {
        let failed = AttemptOutcome::Failed { retry_after: None };
        let table = [
            (Reason::ConnectFailed, Executed::No, AttemptOutcome::Ignored),
            (Reason::Draining, Executed::No, AttemptOutcome::Ignored),
            (Reason::TooManyCalls, Executed::No, AttemptOutcome::Ignored),
            (Reason::UnknownMethod, Executed::No, AttemptOutcome::Ignored),
            (Reason::UndecodableResponse, Executed::Yes, AttemptOutcome::Ignored),
            (Reason::DeadlineExceeded, Executed::No, AttemptOutcome::TimedOut),
            (Reason::DeadlineExceeded, Executed::Unknown, AttemptOutcome::TimedOut),
            (Reason::Overloaded, Executed::No, failed),
            (Reason::ConnectionLost, Executed::Unknown, failed),
            (Reason::Panicked, Executed::Yes, failed),
        ];
        for (reason, executed, outcome) in table {
            assert_eq!(failure_outcome(&Status::new(reason, executed, "")), outcome, "{reason:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_dropped_attempt_is_recorded_as_cancelled_with_its_elapsed_time() {
        let load = WorkerLoad::new(now());
        let completed = AttemptTimer::start(&load, tokio::time::Instant::now());
        tokio::time::sleep(Duration::from_millis(10)).await;
        completed.finish(&Ok(()));
        let cancelled = AttemptTimer::start(&load, tokio::time::Instant::now());
        tokio::time::sleep(Duration::from_millis(70)).await;
        drop(cancelled);
        assert_eq!(load.snapshot(now()).latency, Some(0.07));
    }
}

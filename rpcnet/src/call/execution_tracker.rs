//! Tracks whether a call may have run, for the errors of layers.

use std::{
    error::Error as StdError,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use tokio::time::Instant;
use tower::{Service, load_shed::error::Overloaded, timeout::error::Elapsed};

use super::{MethodName, Response};
use crate::base::{Code, Executed, Reason, Status};

/// The error of any layer, as in `tower`.
pub type BoxError = Box<dyn StdError + Send + Sync>;

/// The future of a call that passes through layers.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response, Status>> + Send>>;

/// The state of one call, shared by its layers and the service inside them.
#[derive(Debug, Clone)]
pub struct ExecutionTracker {
    /// The number of times that the layers passed the call on, without those that certainly did not run. More than one if a
    /// layer retries the call.
    possible_executions: Arc<AtomicUsize>,
    started_at: Instant,
    /// The name of the method, for the messages of a client. `None` at a server, because the client adds the name.
    method_name: Option<MethodName>,
}

/// Replaces the number of possible executions after the call has failed with [`Executed::No`].
const REJECTED: usize = usize::MAX;

impl ExecutionTracker {
    pub(crate) fn new(method_name: Option<MethodName>) -> Self {
        Self { possible_executions: Arc::default(), started_at: Instant::now(), method_name }
    }

    /// Returns when the call reached the first layer.
    pub(crate) fn started_at(&self) -> Instant {
        self.started_at
    }

    /// Runs the call after the layers passed it on. If the future is dropped after its first poll, the call may have run.
    pub(crate) async fn track(
        self,
        call: impl Future<Output = Result<Response, Status>>,
    ) -> Result<Response, Status> {
        let increment = |count| (count != REJECTED).then(|| count + 1);
        if self.possible_executions.fetch_update(Ordering::AcqRel, Ordering::Acquire, increment).is_err() {
            let message = "call rejected: a layer passed it on after it had failed";
            return Err(Status::with_code(Code::Cancelled, Reason::Unspecified, Executed::No, message));
        }
        let result = call.await;
        if matches!(&result, Err(status) if status.executed() == Executed::No) {
            self.possible_executions.fetch_sub(1, Ordering::AcqRel);
        }
        result
    }

    /// Returns the final status of a call. If it has [`Executed::No`], the call cannot run any more, even if a layer has moved
    /// it to another task.
    pub(crate) fn finish(&self, status: Status) -> Status {
        if status.executed() != Executed::No {
            return status;
        }
        match self.possible_executions.compare_exchange(0, REJECTED, Ordering::AcqRel, Ordering::Acquire) {
            Ok(_) => status,
            Err(_) => status.with_executed(Executed::Unknown),
        }
    }

    /// Returns whether the call ran, if no response has arrived.
    pub(crate) fn executed(&self) -> Executed {
        match self.possible_executions.load(Ordering::Acquire) {
            0 | REJECTED => Executed::No,
            _ => Executed::Unknown,
        }
    }

    /// Converts the error of a layer to the status that the caller gets.
    pub(crate) fn status_from_error(&self, error: impl Into<BoxError>) -> Status {
        let executed = self.executed();
        let error = match error.into().downcast::<Status>() {
            // A layer cannot know that a call which it passed on did not run.
            Ok(status) if status.executed() == Executed::No => return status.with_executed(executed),
            Ok(status) => return *status,
            Err(error) => error,
        };
        let status = if error.is::<Elapsed>() {
            Status::new(Reason::DeadlineExceeded, executed, "the timeout of a layer has passed")
        } else if error.is::<Overloaded>() {
            Status::new(Reason::Overloaded, executed, "call rejected by a layer: too many calls are running")
        } else {
            Status::with_code(Code::Internal, Reason::Unspecified, executed, error.to_string())
        };
        self.with_method_name(status.caused_by_shared(error.into()))
    }

    /// Adds the name of the method to the message. At a server, returns the status unchanged.
    pub(crate) fn with_method_name(&self, status: Status) -> Status {
        match &self.method_name {
            Some(name) => status.with_context(name),
            None => status,
        }
    }
}

/// Waits until the service is ready, and calls it.
pub(crate) async fn ready_and_call<R, S>(
    mut service: S,
    request: R,
    tracker: &ExecutionTracker,
) -> Result<Response, Status>
where
    S: Service<R, Response = Response>,
    S::Error: Into<BoxError>,
{
    let response = async {
        std::future::poll_fn(|cx| service.poll_ready(cx)).await?;
        service.call(request).await
    };
    response.await.map_err(|error: S::Error| tracker.status_from_error(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overloaded(executed: Executed) -> Status {
        Status::new(Reason::Overloaded, executed, "too many calls")
    }

    #[tokio::test]
    async fn call_that_was_not_passed_on_did_not_run() {
        let tracker = ExecutionTracker::new(None);
        assert_eq!(tracker.status_from_error("layer failed").executed(), Executed::No);
        drop(tracker.clone().track(std::future::pending()));
        assert_eq!(tracker.executed(), Executed::No, "the future was never polled");
    }

    #[tokio::test]
    async fn call_that_the_service_rejected_did_not_run() {
        let tracker = ExecutionTracker::new(None);
        let rejected = tracker.clone().track(std::future::ready(Err(overloaded(Executed::No)))).await;
        assert_eq!(tracker.status_from_error(rejected.unwrap_err()).executed(), Executed::No);
    }

    #[tokio::test]
    async fn call_that_was_dropped_while_it_ran_may_have_run() {
        let tracker = ExecutionTracker::new(None);
        let mut running = Box::pin(tracker.clone().track(std::future::pending()));
        let poll = std::future::poll_fn(|cx| std::task::Poll::Ready(running.as_mut().poll(cx))).await;
        assert!(poll.is_pending());
        drop(running);

        let _ = tracker.clone().track(std::future::ready(Err(overloaded(Executed::No)))).await;
        for error in [BoxError::from("layer failed"), overloaded(Executed::No).into()] {
            assert_eq!(tracker.status_from_error(error).executed(), Executed::Unknown);
        }
        let status = tracker.status_from_error(overloaded(Executed::Yes));
        assert_eq!(status.executed(), Executed::Yes, "`Yes` is kept");
    }

    #[test]
    fn unknown_error_keeps_its_text_and_becomes_the_cause() {
        let tracker = ExecutionTracker::new(Some(MethodName::Static("Orders/count")));
        let status = tracker.status_from_error("cannot read the quota");
        assert_eq!((status.code(), status.reason()), (Code::Internal, Reason::Unspecified));
        assert_eq!(status.message(), "Orders/count: cannot read the quota");
        assert_eq!(status.cause().map(ToString::to_string).as_deref(), Some("cannot read the quota"));
    }
}

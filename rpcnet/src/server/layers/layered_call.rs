//! The future of a call that passes through layers.

use std::{
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context as TaskContext, Poll},
};

use tower::Service;

use super::{server_request::ServerRequest, stack::LayerStack};
use crate::{
    base::{Reason, Status},
    call::{Context, ExecutionTracker, Response, ResponseFuture},
    server::{
        call::{detached::DetachedCalls, execution::log_panic},
        routing::route::Route,
    },
};

/// The future of a call that passes through the layers of its server.
///
/// A panic in a layer fails only this call.
pub(super) struct LayeredCall {
    route: Arc<Route>,
    context: Context,
    tracker: ExecutionTracker,
    detached: Arc<DetachedCalls>,
    /// The future of the response, or `None` after the response has arrived.
    response: Option<ResponseFuture>,
}

impl LayeredCall {
    pub(super) fn new(stack: Arc<LayerStack>, request: ServerRequest) -> Self {
        let route = Arc::clone(&request.route);
        let context = request.context().clone();
        let tracker = request.tracker.clone();
        let detached = Arc::clone(&stack.detached);

        // The future of each `async fn` that took the request would keep room for it until the end of the call.
        let response = async move {
            let tracker = request.tracker.clone();
            let to_status = |error| tracker.status_from_error(error);

            // Cloned inside the future, where panics are caught: `clone` is code of the user.
            let mut service = stack.service.clone();
            poll_fn(|cx| service.poll_ready(cx)).await.map_err(to_status)?;
            service.call(request).await.map_err(to_status)
        };
        Self { route, context, tracker, detached, response: Some(Box::pin(response)) }
    }
}

impl Future for LayeredCall {
    type Output = Result<Response, Status>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Self::Output> {
        let Self { route, context, tracker, response, .. } = &mut *self;
        let Some(running) = response else { unreachable!("a completed future is not polled again") };
        let poll = match catch_unwind(AssertUnwindSafe(|| context.enter(|| running.as_mut().poll(cx)))) {
            Ok(poll) => poll,
            Err(panic) => {
                log_panic(&route.name, "layer panicked", panic);
                let message = "a layer of the server panicked";
                Poll::Ready(Err(Status::new(Reason::Panicked, tracker.executed(), message)))
            }
        };
        if poll.is_ready() {
            *response = None;
        }
        poll.map_err(|status| tracker.finish(status))
    }
}

impl Drop for LayeredCall {
    /// Cancels the context if the caller did not wait for the response.
    fn drop(&mut self) {
        let Some(mut response) = self.response.take() else { return };
        self.context.cancel();

        // The layers continue with a write, because they can hold its task-local values, its permit or its transaction.
        if self.context.runs_to_end() {
            let context = self.context.clone();
            let layers = poll_fn(move |cx| context.enter(|| response.as_mut().poll(cx)));
            self.detached.detach(&self.route, self.context.clone(), Box::pin(layers));
        }
    }
}

//! Runs the handler of a call: sets its context and catches its panics.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::Poll,
};

use bytes::Bytes;
use futures_core::Stream;

use crate::{
    base::{Executed, Reason, ResponseKind, Status, lasting::Due, log_limit::error_due},
    call::{Context, Response},
    server::{
        admission::RunPermit,
        routing::{
            handler::{HandlerFuture, ReceivedRequest},
            route::Route,
        },
    },
    streaming::{ItemSource, PollFill, Streaming},
    wire::{Reservation, flow_control::ItemQueue},
};

/// A running call: a future that returns the response of its handler.
///
/// If the handler panics, only this call fails.
pub(crate) struct Execution {
    pub(super) route: Arc<Route>,
    /// Declared before `request`, so that the permits are released after the destructors of the handler have run.
    stage: Stage,
    pub(crate) request: ReceivedRequest,
}

enum Stage {
    Admitted,
    Running(HandlerFuture),
    Finished,
}

impl Execution {
    /// Creates the execution of a call that is admitted. Its arguments are decoded when it is polled.
    #[inline]
    pub(crate) fn new(route: &Arc<Route>, request: ReceivedRequest) -> Self {
        Self { route: Arc::clone(route), stage: Stage::Admitted, request }
    }

    /// Returns whether the handler has started, and has not returned.
    #[inline]
    pub(super) fn is_running(&self) -> bool {
        matches!(self.stage, Stage::Running(_))
    }

    /// Decodes the arguments at the first poll, and polls the method. Both run code of the user, which can panic.
    #[inline]
    fn poll_handler(&mut self, cx: &mut std::task::Context<'_>) -> Poll<Result<Response, Status>> {
        let Self { route, stage, request } = self;
        if let Stage::Admitted = stage {
            request.permits.server.iter_mut().for_each(RunPermit::handle_started);
            let handler = catch_unwind(AssertUnwindSafe(|| route.handler.handle(request)));
            *stage = Stage::Running(handler.map_err(|panic| decoding_panicked_status(route, panic))??);
            request.payload = Bytes::new();
        }
        let Stage::Running(handler) = stage else {
            unreachable!("an execution is not polled after it has returned")
        };
        let poll = AssertUnwindSafe(|| request.context.enter(|| handler.as_mut().poll(cx)));
        catch_unwind(poll).map_err(|panic| panicked_status(&route.name, panic))?
    }
}

impl Future for Execution {
    type Output = Result<Response, Status>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Self::Output> {
        let is_first_poll = matches!(self.stage, Stage::Admitted);
        let Poll::Ready(mut result) = self.poll_handler(cx) else {
            let ReceivedRequest { context, permits, .. } = &mut self.request;
            if context.runs_to_end() && context.is_cancelled() {
                permits.server.iter_mut().for_each(RunPermit::handle_given_up);
            }
            return Poll::Pending;
        };
        self.stage = Stage::Finished;

        let nested_time = self.request.context.nested_time().get();
        if let Some(permit) = &mut self.request.permits.server {
            permit.handle_returned(is_first_poll, nested_time);
        }

        if let Some(error) = result.as_ref().ok().filter(|response| response.kind != ResponseKind::Ok) {
            self.route.errors.handle_returned(self.route.method, &self.request.context, error);

            // A nested call times out together with this one, and the handler can return that error before the timer of this call fires.
            // The call then ends as if the timer had fired, also for the tasks that the handler has spawned.
            if self.request.context.time_remaining().is_some_and(|remaining| remaining.is_zero()) {
                self.request.context.cancel();
                result = Err(timed_out_status());
            }
        }

        if let Ok(response) = &mut result
            && let Some(items) = response.items.take()
        {
            let (route, context) = (Arc::clone(&self.route), self.request.context.clone());
            route.open_streams.fetch_add(1, Relaxed);
            let _memory = std::mem::take(&mut self.request.permits.memory);
            response.items =
                Some(Streaming::from_source(ResponseItems { route, context, items, ended: false, _memory }));
            self.request
                .permits
                .server
                .take()
                .into_iter()
                .for_each(|permit| permit.pass_place_to(response, &self.request.context));
        }
        Poll::Ready(result)
    }
}

impl Drop for Execution {
    /// Cancels the context if the handler has not returned, so that tasks which the handler spawned can stop too.
    fn drop(&mut self) {
        if matches!(self.stage, Stage::Finished) {
            return;
        }

        self.request.context.cancel();
        self.request.permits.server.iter_mut().for_each(RunPermit::handle_dropped);
    }
}

/// The response stream of a handler. It runs in the context of the call, and a panic ends only this stream.
struct ResponseItems {
    route: Arc<Route>,
    context: Context,
    items: Streaming<Bytes>,
    ended: bool,
    /// The stream can own the arguments.
    _memory: Reservation,
}

impl ResponseItems {
    /// Runs code of the handler in its context. Returns an error if it panics.
    fn run_in_context<T>(&mut self, run: impl FnOnce(&mut Streaming<Bytes>) -> T) -> Result<T, Status> {
        let Self { route, context, items, .. } = self;
        let run = AssertUnwindSafe(|| context.enter(|| run(items)));
        catch_unwind(run).map_err(|panic| panicked_status(&route.name, panic))
    }
}

impl ItemSource<Bytes> for ResponseItems {
    fn poll_item(
        mut self: Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        let poll = self.run_in_context(|items| Pin::new(items).poll_next(cx));
        let poll = poll.unwrap_or_else(|status| Poll::Ready(Some(Err(status))));
        self.ended = !matches!(poll, Poll::Pending | Poll::Ready(Some(Ok(_))));
        poll.map_err(as_executed)
    }

    fn poll_fill(
        mut self: Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
        queue: &mut ItemQueue,
        bytes: usize,
    ) -> PollFill {
        let poll = self.run_in_context(|items| items.poll_fill(cx, queue, bytes));
        let poll = poll.unwrap_or_else(|status| Poll::Ready(Some(Err(status))));
        self.ended = matches!(poll, Poll::Ready(Some(_)));
        poll.map_err(as_executed)
    }
}

impl Drop for ResponseItems {
    fn drop(&mut self) {
        self.route.open_streams.fetch_sub(1, Relaxed);
        if !self.ended {
            self.context.cancel();
        }
    }
}

/// Corrects the error of a response stream, which can come from another call that did not run. This method has run.
fn as_executed(status: Status) -> Status {
    if status.executed() == Executed::No { status.with_executed(Executed::Yes) } else { status }
}

/// The status for an error that a handler returns after its deadline. It equals that of the timer, because either can come first.
fn timed_out_status() -> Status {
    Status::new(Reason::DeadlineExceeded, Executed::Unknown, "the deadline passed while the method ran")
}

/// Fails a call that panics outside of its method, for example in the destructors of its handler.
#[inline]
pub(crate) fn poll_or_catch_panic(
    method: &str,
    poll: impl FnOnce() -> Poll<Result<Response, Status>>,
) -> Poll<Result<Response, Status>> {
    catch_unwind(AssertUnwindSafe(poll)).map_err(|panic| panicked_status(method, panic))?
}

fn panicked_status(method: &str, panic: Box<dyn Any + Send>) -> Status {
    log_panic(method, "handler panicked", panic);
    let message = "the handler panicked, and changes that it made before remain; see the log of the server";
    Status::new(Reason::Panicked, Executed::Yes, message)
}

/// The status for a panic before the method started, such as in an implementation of `Deserialize`.
fn decoding_panicked_status(route: &Route, panic: Box<dyn Any + Send>) -> Status {
    log_panic(&route.name, "decoding the arguments panicked", panic);
    let message = "call rejected: decoding its arguments panicked; see the log of the server";
    Status::new(Reason::UndecodableArguments, Executed::No, message)
}

/// Logs a panic of the user's code with `event` as the message, and drops its payload.
pub(crate) fn log_panic(method: &str, event: &'static str, panic: Box<dyn Any + Send>) {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message");
    if let Some(Due { suppressed, surge, note }) = error_due(event, method, text) {
        tracing::error!(method, panic = text, suppressed, surge, "{event}{note}");
    }

    // The payload can be any type of the user, and its destructor can panic again.
    if let Err(second_panic) = catch_unwind(AssertUnwindSafe(|| drop(panic))) {
        std::mem::forget(second_panic);
    }
}

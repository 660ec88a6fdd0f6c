//! Calls a service in the same process, without a network.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context as TaskContext, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_core::Stream;
use tokio::time::{Instant, Sleep};

use super::{
    bind_error::BindError,
    dispatcher::RequestDispatcher,
    handler::{CallPermits, ReceivedRequest},
    router::Router,
    routes::Service,
    settings::ServerSettings,
};
use crate::{
    base::{Executed, Reason, Status},
    call::{Context, Request, RequestIdTracker, Response},
    client::invoker::CallInvoker,
    codec::Codecs,
    descriptor::MethodLayout,
    streaming::Streaming,
    telemetry::metrics::{BatchTimer, CallTimer},
    wire::{CallHead, RetryHead},
};

/// Calls a service in the same process, without a network. The function `in_process` of every generated client creates one.
///
/// Calls behave as over a network: arguments and responses are encoded, deadlines apply, panics are caught, dropping the future
/// cancels the call, and a repeated request id gets the stored response. The method runs in the task of the caller, or in its own
/// task if it cannot be cancelled. Needs a tokio runtime.
///
/// ```
/// # use rpcnet::prelude::*;
/// #[rpc_trait]
/// trait Greeter {
///     async fn greet(&self, name: String) -> rpcnet::Result<String>;
/// }
///
/// struct EnglishGreeter;
///
/// impl Greeter for EnglishGreeter {
///     async fn greet(&self, name: String) -> rpcnet::Result<String> {
///         Ok(format!("hello, {name}"))
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), CallError> {
/// let greeter = GreeterClient::in_process(EnglishGreeter);
/// assert_eq!(greeter.greet("Ann".into()).await?, "hello, Ann");
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct InProcessChannel {
    dispatcher: Arc<RequestDispatcher>,
    request_ids: Arc<RequestIdTracker<()>>,
}

impl InProcessChannel {
    /// Creates a channel to `service`, which runs with the default limits of a server.
    ///
    /// To use the settings and layers of a server, call [`ServerBuilder::in_process`](crate::ServerBuilder::in_process).
    ///
    /// # Errors
    ///
    /// Returns an error if two methods of the service have the same id. The macro prevents this.
    pub fn new(service: impl Service) -> Result<Self, BindError> {
        let mut router = Router::default();
        router.add_service(service)?;
        Ok(Self::from_router(router, ServerSettings::default()))
    }

    pub(crate) fn from_router(router: Router, settings: ServerSettings) -> Self {
        // The records must be older than the first call, even if the clock is paused. Otherwise its retries would be rejected.
        let started_at = Instant::now() - Duration::from_micros(1);
        let dispatcher = RequestDispatcher::new(router, settings, started_at.into_std());
        Self { dispatcher, request_ids: Arc::default() }
    }

    /// Runs a call until the method has responded or the deadline has passed.
    async fn run(&self, mut request: Request, deadline: Option<Instant>) -> Result<Response, Status> {
        if deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            let message = "the deadline had passed before the call was sent";
            return Err(Status::new(Reason::DeadlineExceeded, Executed::No, message));
        }
        request.adapt_to(&self.dispatcher.methods)?;
        let head = CallHead { retry: self.record_attempt(&request), ..request.head(None) };
        let context = Context::new(head, deadline.map(Instant::into_std), &Arc::default());
        let Request { payload, items, .. } = request;
        let response = self
            .dispatcher
            .dispatch(
                &mut BatchTimer::new(Instant::now()),
                ReceivedRequest {
                    context,
                    payload,
                    response_codecs: Codecs::ALL,
                    items,
                    permits: CallPermits::default(),
                },
            )?
            .response();
        let Some(deadline) = deadline else { return response.await };
        let response = tokio::time::timeout_at(deadline, response).await.map_err(|_| {
            let message = "the deadline passed before the method responded";
            Status::new(Reason::DeadlineExceeded, Executed::Unknown, message)
        })??;
        let items = response.items.map(|items| {
            let timer = Box::pin(tokio::time::sleep_until(deadline));
            Streaming::from_results(DeadlineStream { items, timer })
        });
        Ok(Response { items, ..response })
    }

    /// Records an attempt of a keyed call, and returns the earlier ones.
    fn record_attempt(&self, request: &Request) -> Option<Box<RetryHead>> {
        let (id, now) = (request.tracking_id()?, Instant::now().into_std());
        let prior = self.request_ids.record_attempt(now, id, (), request.options.get_first_sent_at())?;
        let age = now.saturating_duration_since(prior.first_sent_at);
        Some(Box::new(RetryHead {
            first_attempt_age: age,
            connection_age: age,
            may_have_run_elsewhere: false,
        }))
    }
}

impl CallInvoker for InProcessChannel {
    fn codecs(&self, method: Option<&MethodLayout>) -> Codecs {
        method.map_or(Codecs::ALL, |method| method.codecs_for(&self.dispatcher.methods))
    }

    async fn invoke(&self, mut request: Request) -> Result<Response, Status> {
        let now = Instant::now();
        let name = request.name.clone();
        let (deadline, origin) = request.deadline_with_origin(now.into_std());
        let new_id = request.tracking_id().filter(|id| self.request_ids.first_target(*id).is_none());

        let mut timer = CallTimer::start(&mut request, now);
        let result = self.run(request, deadline.map(Instant::from_std)).await;
        timer.finish(result.as_ref());

        origin.explain_result(result).map_err(|status| {
            if let (Some(id), Executed::No) = (new_id, status.executed()) {
                self.request_ids.forget(id);
            }
            status.with_context(name)
        })
    }
}

/// The stream of a method, which fails when the deadline of the call passes.
struct DeadlineStream {
    items: Streaming<Bytes>,
    timer: Pin<Box<Sleep>>,
}

impl Stream for DeadlineStream {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Option<Self::Item>> {
        // The timer is checked first, because otherwise a stream that is always ready would never reach its deadline.
        if self.timer.as_mut().poll(cx).is_ready() {
            let message = "the deadline passed before the stream was complete";
            return Poll::Ready(Some(Err(Status::new(Reason::DeadlineExceeded, Executed::Yes, message))));
        }
        Pin::new(&mut self.items).poll_next(cx)
    }
}

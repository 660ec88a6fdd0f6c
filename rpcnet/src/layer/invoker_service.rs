//! Adapters between `CallInvoker` and `tower::Service`, which let a client use layers.

use std::{
    any::type_name,
    task::{Context, Poll},
};

use tokio::time::Instant;
use tower::{Layer, Service};

use super::{BoxError, ClientRequest, ResponseFuture};
use crate::{
    base::{Reason, Status},
    call::{CallOptions, ExecutionTracker, Request, Response, SentCall, SentRequests, ready_and_call},
    client::invoker::CallInvoker,
    codec::Codecs,
    descriptor::MethodLayout,
    server::layers::hides_messages,
    telemetry::span::Destination,
};

/// Adds layers to any [`CallInvoker`].
pub trait CallInvokerExt: CallInvoker {
    /// Wraps this invoker in a layer, or in all layers of a `tower::ServiceBuilder`. The result is an invoker for any generated
    /// client.
    ///
    /// ```
    /// # use rpcnet::prelude::*;
    /// use std::time::Duration;
    /// use tower::ServiceBuilder;
    ///
    /// # fn example(channel: Channel) {
    /// let layers = ServiceBuilder::new().timeout(Duration::from_secs(1)).concurrency_limit(64);
    /// let channel = channel.layer(layers);
    /// # }
    /// ```
    fn layer<L>(self, layer: L) -> LayeredInvoker<L::Service>
    where
        L: Layer<InvokerService<Self>>,
        L::Service: Service<ClientRequest, Response = Response>,
    {
        let (default_options, destination) = (self.default_options(), self.destination());
        let hides_messages = self.codecs(None).named && hides_messages(type_name::<L::Service>());
        LayeredInvoker {
            sent_requests: self.sent_requests(),
            service: layer.layer(InvokerService { invoker: self }),
            default_options,
            destination,
            hides_messages,
        }
    }
}

impl<C: CallInvoker> CallInvokerExt for C {}

/// A [`CallInvoker`] as a `tower::Service`: the service inside the layers of a client.
///
/// It is always ready. Waiting, for example for a connection, is part of the call.
#[derive(Debug, Clone)]
pub struct InvokerService<C> {
    invoker: C,
}

impl<C: CallInvoker> Service<ClientRequest> for InvokerService<C> {
    type Response = Response;
    type Error = Status;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: ClientRequest) -> ResponseFuture {
        let invoker = self.invoker.clone();
        Box::pin(async move {
            let (mut request, tracker) = request.into_parts();
            if !invoker.accepts_attachments() {
                request.make_contiguous();
            }
            tracker.track(invoker.invoke(request)).await
        })
    }
}

/// A `tower::Service` as a [`CallInvoker`]. Created by [`CallInvokerExt::layer`].
#[derive(Debug, Clone)]
pub struct LayeredInvoker<S> {
    sent_requests: SentRequests,
    service: S,
    /// The default options of the invoker inside the layers.
    default_options: CallOptions,
    destination: Destination,
    /// Whether no code of the user can read the messages of a call.
    hides_messages: bool,
}

fn deadline_exceeded(tracker: &ExecutionTracker) -> Status {
    let message = "the deadline passed before the layers of the client returned a response";
    tracker.with_method_name(Status::new(Reason::DeadlineExceeded, tracker.executed(), message))
}

/// Sends each call through the layers, and fails when its deadline passes.
impl<S> CallInvoker for LayeredInvoker<S>
where
    S: Service<ClientRequest, Response = Response> + Clone + Send + Sync + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send,
{
    async fn invoke(&self, request: Request) -> Result<Response, Status> {
        let request = ClientRequest::new(request, &self.default_options, self.destination());
        let (tracker, deadline) = (request.tracker.clone(), request.deadline());
        let call = SentCall::of(&request.request);
        let origin = request.deadline_origin;
        let response = ready_and_call(self.service.clone(), request, &tracker);
        let result = match deadline {
            None => response.await,
            Some(deadline) => tokio::time::timeout_at(deadline, response)
                .await
                .unwrap_or_else(|_| Err(deadline_exceeded(&tracker))),
        };
        let mut result = result.map_err(|status| tracker.finish(status));
        call.settle(&self.sent_requests, &mut result);

        // A layer can have a timeout of its own, which passes before the deadline.
        let is_early_error = result.is_err() && deadline.is_some_and(|deadline| Instant::now() < deadline);
        if is_early_error { result } else { origin.explain_result(result) }
    }

    fn default_options(&self) -> CallOptions {
        self.default_options.clone()
    }

    fn codecs(&self, _: Option<&MethodLayout>) -> Codecs {
        let named = self.default_options.get_named_codec().unwrap_or(self.hides_messages);
        Codecs { named, ..Codecs::ALL }
    }

    fn accepts_attachments(&self) -> bool {
        true
    }

    fn sent_requests(&self) -> SentRequests {
        self.sent_requests.clone()
    }

    fn destination(&self) -> Destination {
        self.destination.clone()
    }
}

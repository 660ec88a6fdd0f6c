//! A layer that creates a span for each call.

use std::task::{Context, Poll};

use tower::{Layer, Service};
use tracing::Instrument;

use super::{BoxError, ClientRequest, ResponseFuture, ServerRequest};
use crate::{
    base::Status,
    call::{ExecutionTracker, MethodName, Response},
    telemetry::span::{CallSpan, Destination},
};

/// Creates a `tracing` span for each call of a client or a server, with the target `rpcnet::span` and the level debug.
///
/// With the feature `otel` and a subscriber of `tracing-opentelemetry` 0.34, the span of a server is the child of the span of
/// its client. The page "Tracing" of the book shows the setup.
///
/// | field | value |
/// |---|---|
/// | `otel.kind` | `client` or `server` |
/// | `otel.name`, `rpc.method` | the name of the method, such as `Orders/count`. `rpcnet` and `_OTHER` if an untyped call has an unknown method |
/// | `rpc.method_original` | the name of an unknown method |
/// | `rpc.system.name` | `rpcnet` |
/// | `rpc.status_code` | `OK`, `APP_ERROR` if the method returned an error, or the [name](crate::Code::name) of another code |
/// | `error.type`, `otel.status_description` | the code and the message of a failed call |
/// | `server.address`, `server.port` | at a client: the address of the server |
/// | `network.peer.address`, `network.peer.port` | at a server: the address of the client, if the transport has addresses |
/// | `rpcnet.executed` | whether the method ran: `yes`, `no` or `unknown` |
/// | `rpcnet.latency_us` | the time from the first layer to the response, in microseconds |
/// | `trace_id` | the id of the trace, if the call has one |
///
/// The inner layers and the handler run inside the span. An event with the target `rpcnet::layer::trace` and the level debug
/// marks the end of the call. The span of a streaming method ends with the response, before the stream ends. A call that is
/// dropped before its deadline has the code `CANCELLED`.
///
/// Around a `ResilientClient`, which creates its own spans, the layer adds none.
///
/// As the outermost layer, it records the result that the caller gets. Further inside, it records the result before the outer
/// layers change it.
///
/// ```
/// use rpcnet::{Server, layer::TraceLayer};
///
/// let server = Server::builder().layer(TraceLayer::new());
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct TraceLayer {}

impl TraceLayer {
    /// Creates the layer.
    pub fn new() -> Self {
        Self::default()
    }
}

impl<S> Layer<S> for TraceLayer {
    type Service = Trace<S>;

    fn layer(&self, inner: S) -> Trace<S> {
        Trace { inner }
    }
}

/// A call at a client ([`ClientRequest`]) or a server ([`ServerRequest`]).
pub trait TraceableRequest: sealed::Sealed {}

impl TraceableRequest for ClientRequest {}

impl TraceableRequest for ServerRequest {}

mod sealed {
    //! The private methods of [`TraceableRequest`](super::TraceableRequest).

    use super::{CallSpan, ExecutionTracker, MethodName};

    pub trait Sealed {
        fn tracker(&self) -> &ExecutionTracker;

        fn method_name(&self) -> MethodName;

        /// Returns `None` if the call needs no span.
        fn new_span(&mut self) -> Option<CallSpan>;
    }
}

impl sealed::Sealed for ClientRequest {
    fn method_name(&self) -> MethodName {
        self.request.name.clone()
    }

    fn tracker(&self) -> &ExecutionTracker {
        &self.tracker
    }

    fn new_span(&mut self) -> Option<CallSpan> {
        if matches!(self.destination, Destination::Cluster) {
            return None;
        }
        let parent = self.request.options.get_trace();
        let request = &self.request;
        let call = CallSpan::at_client("client", request, self.deadline(), || {
            parent.and_then(|_| request.options.current_parent())
        });
        if !call.is_enabled() {
            return None;
        }
        if let Destination::Server(address) = &self.destination {
            call.record_server(address);
        }
        self.options_mut().set_trace(call.trace().or(parent));
        Some(call)
    }
}

impl sealed::Sealed for ServerRequest {
    fn method_name(&self) -> MethodName {
        self.descriptor()
            .map_or_else(|| MethodName::Owned(self.method().into()), |method| MethodName::Static(method.path))
    }

    fn tracker(&self) -> &ExecutionTracker {
        &self.tracker
    }

    fn new_span(&mut self) -> Option<CallSpan> {
        let context = self.context();
        let call =
            CallSpan::at_server(self.method(), context.deadline().map(Into::into), || context.trace_parent());
        if !call.is_enabled() {
            return None;
        }
        if let Some(peer) = context.peer() {
            call.span()
                .record("network.peer.address", tracing::field::display(peer.ip()))
                .record("network.peer.port", i64::from(peer.port()));
        }
        Some(call)
    }
}

/// The service that [`TraceLayer`] creates.
#[derive(Debug, Clone)]
pub struct Trace<S> {
    inner: S,
}

impl<R, S> Service<R> for Trace<S>
where
    R: TraceableRequest,
    S: Service<R, Response = Response>,
    S::Error: Into<BoxError>,
    S::Future: Send + 'static,
{
    type Response = Response;
    type Error = Status;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.inner.poll_ready(cx).map_err(|error| ExecutionTracker::new(None).status_from_error(error))
    }

    fn call(&mut self, mut request: R) -> ResponseFuture {
        let tracker = request.tracker().clone();
        let Some(call) = request.new_span() else {
            let response = self.inner.call(request);
            return Box::pin(async move { response.await.map_err(|error| tracker.status_from_error(error)) });
        };
        let span = call.span().clone();
        let method = request.method_name();
        let started_at = tokio::time::Instant::now();
        let mut outcome = SpanOutcome { call, tracker };
        let response = span.in_scope(|| self.inner.call(request));
        let traced = async move {
            let mut result = response.await.map_err(|error| outcome.tracker.status_from_error(error));
            outcome.call.finish(result.as_ref());
            outcome.call.watch_stream(&method, started_at, &mut result);
            result
        };
        Box::pin(traced.instrument(span))
    }
}

/// Records the end of a call in its span, also if the call is dropped.
struct SpanOutcome {
    call: CallSpan,
    tracker: ExecutionTracker,
}

impl Drop for SpanOutcome {
    fn drop(&mut self) {
        self.call.finish_dropped(self.tracker.executed());
        let latency = i64::try_from(self.tracker.started_at().elapsed().as_micros()).unwrap_or(i64::MAX);
        self.call.span().record("rpcnet.latency_us", latency);
        tracing::debug!(parent: self.call.span(), "call finished");
    }
}

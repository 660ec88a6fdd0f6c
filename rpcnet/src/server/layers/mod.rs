//! The layers of a server, and the future of a call that passes through them.

mod expiry;
mod keyed;
mod queries;
mod router_service;
mod server_request;

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context as TaskContext, Poll},
};

use tower::{Layer, Service};

pub(super) use self::queries::LayerIdentities;
pub use self::{router_service::RouterService, server_request::ServerRequest};
use super::{
    call::execution::log_panic,
    routing::{handler::HandlerFuture, route::Route},
};
use crate::{
    base::{Reason, Status},
    call::{BoxError, Context, ExecutionTracker, Response, ResponseFuture},
    descriptor::Idempotency,
};

/// The layers of a server that is being built, from the outermost to the innermost.
#[derive(Default)]
pub(crate) struct Layers {
    wrappers: Vec<Box<dyn FnOnce(RouterService) -> RouterService + Send>>,
    /// Whether code of the user gets a [`Response`], whose public `payload` must then be whole.
    pub(super) can_read_responses: bool,
}

impl Layers {
    /// Adds a layer inside the existing ones.
    pub(crate) fn push<L>(&mut self, layer: L)
    where
        L: Layer<RouterService> + Send + 'static,
        L::Service: Service<ServerRequest, Response = Response> + Clone + Send + Sync + 'static,
        <L::Service as Service<ServerRequest>>::Error: Into<BoxError>,
        <L::Service as Service<ServerRequest>>::Future: Send + 'static,
    {
        self.wrappers.push(Box::new(move |inner| RouterService::from_service(layer.layer(inner))));
        self.can_read_responses |= !hides_messages(std::any::type_name::<L::Service>());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.wrappers.is_empty()
    }

    /// Estimates the memory that a call needs for the futures of the layers. Measured with `TraceLayer` and tower's `TimeoutLayer`.
    pub(crate) fn bytes_per_call(&self) -> usize {
        if self.wrappers.is_empty() { 0 } else { (3 << 10) + 512 * self.wrappers.len() }
    }

    /// Returns the methods of the server wrapped in the layers, or `None` if there are no layers.
    pub(crate) fn build(self) -> Option<RouterService> {
        let has_layers = !self.wrappers.is_empty();
        has_layers
            .then(|| self.wrappers.into_iter().rfold(RouterService::default(), |inner, layer| layer(inner)))
    }
}

impl fmt::Debug for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Layers").field(&self.wrappers.len()).finish()
    }
}

/// Returns whether a service with this type name consists only of types from RpcNet and tower. A layer or
/// an invoker of the user has its own type, and so has each closure that it passes to tower.
pub(crate) fn hides_messages(service: &str) -> bool {
    let paths = service.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
    let mut crates = paths.filter_map(|path| Some(path.split_once("::")?.0));

    // The type of a boxed service or a function pointer does not show its code.
    let is_erased = ["Box", "Buffer", "fn("].iter().any(|name| service.contains(name));
    !is_erased && crates.all(|name| ["rpcnet", "rpcnet_cluster", "tower"].contains(&name))
}

/// Passes a call to the layers of its server.
pub(super) fn call(request: ServerRequest) -> HandlerFuture {
    if request.is_query() {
        return Box::pin(queries::call(request));
    }
    if request.route.idempotency == Idempotency::Keyed {
        return Box::pin(keyed::call(request));
    }
    Box::pin(LayeredCall::new(request))
}

/// Passes an admitted call to the layers of `layer_once`, unless it must go to another server.
pub(super) async fn call_once(mut request: ServerRequest) -> Result<Response, Status> {
    request.is_admitted = true;
    if request.route.idempotency == Idempotency::Keyed {
        let context = request.context().clone();
        request.dispatcher.check_stays(&request.route, &context, &request.request.payload).await?;
        return Box::pin(keyed::call(request)).await;
    }

    LayeredCall::new(request).await
}

/// The future of a call that passes through the layers of its server.
///
/// A panic in a layer fails only this call.
struct LayeredCall {
    route: Arc<Route>,
    context: Context,
    tracker: ExecutionTracker,
    /// The future of the response, or `None` after the response has arrived.
    response: Option<ResponseFuture>,
}

impl LayeredCall {
    fn new(request: ServerRequest) -> Self {
        let (route, context, tracker) =
            (Arc::clone(&request.route), request.context().clone(), request.tracker.clone());
        let response = async move {
            // Cloned inside the future, where panics are caught: `clone` is code of the user.
            let dispatcher = &request.dispatcher;
            let layers = if request.is_admitted { &dispatcher.once_layers } else { &dispatcher.layers };
            layers.clone().unwrap_or_default().oneshot(request).await
        };
        Self { route, context, tracker, response: Some(Box::pin(response)) }
    }
}

impl Future for LayeredCall {
    type Output = Result<Response, Status>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Self::Output> {
        let Self { route, context, tracker, response } = &mut *self;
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
        if self.response.is_some() {
            self.context.cancel();
        }
    }
}

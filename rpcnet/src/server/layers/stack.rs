//! The layers of a server: while it is built, and while it serves.

use std::{fmt, sync::Arc};

use parking_lot::Mutex;
use tower::{Layer, Service};

use super::{
    router_service::RouterService,
    server_request::{Next, Pass, ServerRequest},
    trail::LayerIdentities,
};
use crate::{
    base::Status,
    call::{BoxError, Response},
    server::{
        call::detached::DetachedCalls,
        keyed::{KeyedCalls, handover::reply_to_query},
        routing::{
            handler::{HandlerFuture, ReceivedRequest},
            route::Route,
        },
    },
};

type Wrapper = Box<dyn FnOnce(RouterService) -> RouterService + Send>;

/// The layers of a server that is being built, from the outermost to the innermost.
#[derive(Default)]
pub(crate) struct Layers {
    /// Never locked. The mutex makes the server `Sync`, which a layer need not be.
    wrappers: Vec<Mutex<Wrapper>>,
    /// Whether code of the user gets a [`Response`], whose public `payload` must then be whole.
    can_read_responses: bool,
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
        self.wrappers
            .push(Mutex::new(Box::new(move |inner| RouterService::from_service(layer.layer(inner)))));
        self.can_read_responses |= !hides_messages(std::any::type_name::<L::Service>());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.wrappers.is_empty()
    }

    /// Estimates the memory that a call needs for the futures of the layers. Measured with `TraceLayer` and tower's `TimeoutLayer`.
    pub(crate) fn bytes_per_call(&self) -> usize {
        if self.wrappers.is_empty() { 0 } else { (3 << 10) + 512 * self.wrappers.len() }
    }

    /// Returns the stack that passes its calls to `next`, or `None` if there are no layers.
    pub(crate) fn build(
        self,
        keyed: &Arc<KeyedCalls>,
        detached: &Arc<DetachedCalls>,
        next: impl Fn(&Arc<Route>, ReceivedRequest) -> Result<HandlerFuture, Status> + Send + Sync + 'static,
    ) -> Option<Arc<LayerStack>> {
        if self.wrappers.is_empty() {
            return None;
        }

        let calls = Arc::clone(keyed);
        Some(Arc::new(LayerStack {
            service: self
                .wrappers
                .into_iter()
                .rfold(RouterService::default(), |inner, layer| layer.into_inner()(inner)),
            keyed: Arc::clone(keyed),
            detached: Arc::clone(detached),
            identities: Arc::new(LayerIdentities::new(Arc::clone(&keyed.cache))),
            can_read_responses: self.can_read_responses,
            after_call: Arc::new(next),
            after_query: Arc::new(move |route, request| reply_to_query(&calls, route, &request.context)),
        }))
    }
}

impl fmt::Debug for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Layers").field(&self.wrappers.len()).finish()
    }
}

/// The layers of a running server, with the part of the path that follows them.
pub(crate) struct LayerStack {
    pub(super) service: RouterService,
    pub(super) keyed: Arc<KeyedCalls>,
    pub(super) detached: Arc<DetachedCalls>,
    pub(super) identities: Arc<LayerIdentities>,
    can_read_responses: bool,
    after_call: Next,
    after_query: Next,
}

impl LayerStack {
    /// Returns a call in the form that the layers get.
    pub(super) fn request(
        &self,
        route: &Arc<Route>,
        mut request: ReceivedRequest,
        pass: Pass,
    ) -> ServerRequest {
        request.response_codecs.attachments &= !self.can_read_responses;

        let next = if pass == Pass::Query { &self.after_query } else { &self.after_call };
        ServerRequest::new(Arc::clone(route), request, pass, Arc::clone(next))
    }
}

impl fmt::Debug for LayerStack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LayerStack").finish_non_exhaustive()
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

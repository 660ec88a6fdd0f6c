//! The tower layers of a server. A `stack` of them ends in a function that passes the call on, so they do not depend on what follows.
//!
//! A layer sees a `server_request`, and wraps a `router_service`. If it rejects a `keyed` call or one of the `queries` of a handover,
//! the `trail` of that call has what the server still needs for its reply.

mod authorize;
mod expiry;
mod keyed;
mod layered_call;
mod queries;
mod router_service;
mod server_request;
mod stack;
mod trail;

use std::sync::Arc;

pub(crate) use self::stack::{LayerStack, Layers, hides_messages};
pub use self::{
    authorize::{Authorize, AuthorizeLayer},
    router_service::RouterService,
    server_request::ServerRequest,
};
use self::{layered_call::LayeredCall, server_request::Pass};
use super::{
    keyed::handover::check_stays,
    routing::{
        handler::{HandlerFuture, ReceivedRequest},
        route::Route,
    },
};
use crate::{base::Status, descriptor::Idempotency};

/// Passes an ordinary call to the layers of `ServerBuilder::layer`.
pub(super) fn call(stack: &Arc<LayerStack>, route: &Arc<Route>, request: ReceivedRequest) -> HandlerFuture {
    let request = stack.request(route, request, Pass::Arrival);
    let stack = Arc::clone(stack);

    if route.idempotency == Idempotency::Keyed {
        return keyed::call(stack, request);
    }
    Box::pin(LayeredCall::new(stack, request))
}

/// Passes a call that has left the queue to the layers of `ServerBuilder::layer_once`.
pub(super) fn call_once(
    stack: &Arc<LayerStack>,
    route: &Arc<Route>,
    request: ReceivedRequest,
) -> HandlerFuture {
    let request = stack.request(route, request, Pass::Admitted);
    let stack = Arc::clone(stack);

    if route.idempotency != Idempotency::Keyed {
        return Box::pin(LayeredCall::new(stack, request));
    }

    // If the call continues at another server, these layers must see it only there. The check has its own allocation, because a
    // running call does not need its memory.
    let check = Box::pin(async move {
        let context = request.context().clone();
        check_stays(&stack.keyed, &request.route, &context, &request.request.payload).await?;
        Ok::<_, Status>(keyed::call(stack, request))
    });
    Box::pin(async move {
        let call = check.await?;
        call.await
    })
}

/// Passes a query to the layers of `ServerBuilder::layer`, and replies to it.
pub(super) fn query(stack: &Arc<LayerStack>, route: &Arc<Route>, request: ReceivedRequest) -> HandlerFuture {
    let request = stack.request(route, request, Pass::Query);
    Box::pin(queries::call(Arc::clone(stack), request))
}

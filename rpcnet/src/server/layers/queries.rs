//! Replies to the query of a handover although a layer rejects it, for example to shed load.
//!
//! A request id leaves a server only after its reply. Without one, the calls that the layer rejects could not go to other servers.
//! The reply contains no response: a request with a record stays here, and its call must pass the layers.

use std::sync::Arc;

use super::{
    layered_call::LayeredCall,
    server_request::ServerRequest,
    stack::LayerStack,
    trail::{Marks, Trail, omitted_arguments_error},
};
use crate::{
    base::{Code, HandoverNote, Reason, Status},
    call::Response,
    server::keyed::handover::reply_to_rejected_query,
};

/// Passes a query to the layers, and replies to it if they are out of service and the caller is known.
pub(super) async fn call(stack: Arc<LayerStack>, mut request: ServerRequest) -> Result<Response, Status> {
    let route = Arc::clone(&request.route);
    let mut context = request.context().clone();
    let trail = Arc::clone(request.trail.insert(Trail::new(&stack.identities)));

    let result = LayeredCall::new(Arc::clone(&stack), request).await;
    let Marks { mut identities, lacks_arguments, .. } = std::mem::take(&mut *trail.marks());
    let rejection = match result {
        _ if lacks_arguments => return Err(omitted_arguments_error()),
        Err(status) if is_out_of_service(&status) => status,
        result => return result,
    };

    if !stack.identities.is_final(route.id, identities.len()) {
        return Err(rejection);
    }
    if let Some(identity) = identities.pop() {
        context.set_identity(identity);
    }
    if context.connection_identity().is_none() {
        route.authorize_after_layers(context.identity()).map_err(|_| rejection)?;
    }
    reply_to_rejected_query(&stack.keyed, &route, &context)?.await
}

/// Returns whether a status describes the state of the server, and not the caller or its call.
fn is_out_of_service(status: &Status) -> bool {
    use Code::{Aborted, FailedPrecondition, ResourceExhausted, Unavailable, Unknown};

    matches!(status.code(), ResourceExhausted | Unavailable | FailedPrecondition | Aborted | Unknown)
        && status.reason() != Reason::PermissionDenied
        && HandoverNote::of(status).is_none()
}

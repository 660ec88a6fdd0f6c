//! Replies to the query of a handover although a layer rejects it, for example to shed load.
//!
//! A request id leaves a server only after its reply. Without one, the calls that the layer rejects could not go to other servers.
//! The reply contains no response: a request with a record stays here, and its call must pass the layers.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{LayeredCall, ServerRequest};
use crate::{
    base::{Code, Executed, HandoverNote, MethodId, Reason, Status},
    call::{Context, Response},
    idempotency::IdempotencyCache,
    transport::Identity,
};

/// Decides whether the identity of a rejected query is that of its record, or whether a further layer would have replaced it.
#[derive(Debug, Default)]
pub(crate) struct LayerIdentities(Mutex<BTreeMap<MethodId, MethodIdentities>>);

#[derive(Debug, Default)]
struct MethodIdentities {
    /// The highest number of identities that the layers have set for one call.
    count_max: usize,
    /// Whether a reply has relied on `count_max`.
    is_used: bool,
}

/// Records the identities that the layers set for a keyed call or a query. Its context cannot keep them, because a layer that rejects the
/// call drops it.
#[derive(Default)]
pub(super) struct Trail {
    pub(crate) identities: Vec<Identity>,
    /// Whether a layer has read arguments that the client has omitted. Its decision then does not count.
    pub(super) lacks_arguments: bool,
    /// Whether all layers have passed the call on.
    pub(super) has_passed: bool,
}

/// Returns the status after which a client repeats its query with the arguments.
pub(super) fn omitted_arguments_error() -> Status {
    Status::new(
        Reason::UndecodableArguments,
        Executed::No,
        "a layer reads the arguments: send them with the query",
    )
}

impl LayerIdentities {
    /// Records that a keyed call has passed all layers, which have set `count` identities.
    pub(super) fn handle_passed(
        &self,
        context: &Context,
        method: MethodId,
        count: usize,
        cache: &IdempotencyCache,
    ) {
        let mut methods = self.0.lock();
        let method = methods.entry(method).or_default();

        // The notes of earlier replies can belong to the wrong caller.
        if count > method.count_max && std::mem::take(&mut method.is_used) {
            cache.handovers.handle_missed(Instant::now().into_std(), context.head().timeout);
        }
        method.count_max = method.count_max.max(count);
    }

    /// Returns whether no call of the method has got more than `count` identities.
    fn is_final(&self, method: MethodId, count: usize) -> bool {
        let mut methods = self.0.lock();
        let method = methods.entry(method).or_default();

        method.is_used |= count >= method.count_max;
        count >= method.count_max
    }
}

/// Passes a query to the layers, and replies to it if they are out of service and the caller is known.
pub(crate) async fn call(mut request: ServerRequest) -> Result<Response, Status> {
    let (dispatcher, route) = (Arc::clone(&request.dispatcher), Arc::clone(&request.route));
    let mut context = request.context().clone();
    let trail = Arc::clone(request.trail.insert(Arc::default()));

    let result = LayeredCall::new(request).await;
    let Trail { mut identities, lacks_arguments, .. } = std::mem::take(&mut *trail.lock());
    let rejection = match result {
        _ if lacks_arguments => return Err(omitted_arguments_error()),
        Err(status) if is_out_of_service(&status) => status,
        result => return result,
    };

    if !dispatcher.layer_identities.is_final(route.id, identities.len()) {
        return Err(rejection);
    }
    if let Some(identity) = identities.pop() {
        context.set_identity(identity);
    }
    if context.connection_identity().is_none() {
        route.check_access_after_layers(context.identity()).map_err(|_| rejection)?;
    }
    dispatcher.dispatch_query(&route, &context, true)?.await
}

/// Returns whether a status describes the state of the server, and not the caller or its call.
fn is_out_of_service(status: &Status) -> bool {
    use Code::{Aborted, FailedPrecondition, ResourceExhausted, Unavailable, Unknown};

    matches!(status.code(), ResourceExhausted | Unavailable | FailedPrecondition | Aborted | Unknown)
        && status.reason() != Reason::PermissionDenied
        && HandoverNote::of(status).is_none()
}

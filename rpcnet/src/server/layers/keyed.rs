//! Reports an earlier run in the error of a layer that rejects a repeat. Its client can be another one than that of the
//! first call, and then has no other way to find out.

use std::sync::Arc;

use super::{LayeredCall, ServerRequest, queries::Trail};
use crate::{
    base::{Executed, Reason, Status},
    call::Response,
};

/// Passes a keyed call to the layers.
pub(crate) async fn call(mut request: ServerRequest) -> Result<Response, Status> {
    // Weak, so that a running call does not keep all services alive.
    let dispatcher = Arc::downgrade(&request.dispatcher);
    let (route, is_admitted) = (Arc::clone(&request.route), request.is_admitted);
    let (mut context, message) = (request.context().clone(), request.request.payload.clone());
    let trail = Arc::clone(request.trail.insert(Arc::default()));

    // The other rejections before the queue must stay quick and cheap. They shed load, deny access, or send the call to another worker.
    let rejection = match LayeredCall::new(request).await {
        Err(status)
            if status.executed() == Executed::No
                && (is_admitted || status.reason() == Reason::QuotaExceeded) =>
        {
            status
        }
        result => return result,
    };

    let Trail { mut identities, has_passed, .. } = std::mem::take(&mut *trail.lock());
    let Some(dispatcher) = dispatcher.upgrade().filter(|_| !has_passed) else { return Err(rejection) };
    if let Some(identity) = identities.pop() {
        context.set_identity(identity);
    }

    let may_have_run = Box::pin(dispatcher.may_have_record(&route, &context, &message)).await;
    Err(if may_have_run { rejection.with_earlier_attempt() } else { rejection })
}

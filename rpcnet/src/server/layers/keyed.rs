//! Reports an earlier run in the error of a layer that rejects a repeat. Its client can be another one than that of the
//! first call, and then has no other way to find out.

use std::sync::Arc;

use super::{
    layered_call::LayeredCall,
    server_request::{Pass, ServerRequest},
    stack::LayerStack,
    trail::{Marks, Trail},
};
use crate::{
    base::{Executed, Reason},
    server::routing::handler::HandlerFuture,
    wire::truncate_text,
};

/// Leaves room for the sentence about the earlier run, because a connection cuts a message at 4 KiB.
const REJECTION_BYTES_MAX: usize = 3 << 10;

/// Passes a keyed call to the layers.
pub(super) fn call(stack: Arc<LayerStack>, mut request: ServerRequest) -> HandlerFuture {
    let calls = Arc::clone(&stack.keyed);
    let route = Arc::clone(&request.route);
    let is_admitted = request.pass == Pass::Admitted;
    let mut context = request.context().clone();
    let message = request.request.payload.clone();
    let trail = Arc::clone(request.trail.insert(Trail::new(&stack.identities)));
    let call = LayeredCall::new(stack, request);

    Box::pin(async move {
        // The other rejections before the queue must stay quick and cheap. They shed load, deny access, or send the call to another
        // worker.
        let rejection = match call.await {
            Err(status)
                if status.executed() == Executed::No
                    && (is_admitted || status.reason() == Reason::QuotaExceeded) =>
            {
                status
            }
            result => return result,
        };

        let Marks { mut identities, has_passed, .. } = std::mem::take(&mut *trail.marks());
        if has_passed {
            return Err(rejection);
        }
        if let Some(identity) = identities.pop() {
            context.set_identity(identity);
        }

        let may_have_run = Box::pin(calls.may_have_record(&route, &context, &message)).await;
        if !may_have_run {
            return Err(rejection);
        }

        let message = truncate_text(rejection.message(), REJECTION_BYTES_MAX).to_owned();
        Err(rejection.with_message(message).with_earlier_attempt())
    })
}

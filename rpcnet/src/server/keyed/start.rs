//! Starts a keyed call. A retry is recognized here: it joins the running request with its id, or gets the recorded response.
//!
//! A new request continues if its client disconnects, so that a retry finds the result.

use std::{future::ready, sync::Arc};

use super::{calls::KeyedCalls, execute::execute, handover::check_routing, lookup::alias_of};
use crate::{
    base::{Executed, Reason, ResponseKind, Sentence::NotKeyed, Status},
    call::{Context, Response},
    codec::Codecs,
    descriptor::{Idempotency, MethodLayout},
    idempotency::{AttachedCall, KeyedCallAction, statuses::request_cancelled, store::StoredResponse},
    server::{
        call::detached::DetachedCalls,
        routing::{
            handler::{HandlerFuture, ReceivedRequest},
            route::Route,
        },
    },
    wire::Reservation,
};

/// Returns an error if the client expects this server to recognize a retry, and the server cannot do that.
#[inline]
pub(crate) fn check_request_id(calls: &KeyedCalls, route: &Route, context: &Context) -> Result<(), Status> {
    if route.idempotency != Idempotency::Keyed && context.head().request_id.is_some() {
        return Err(not_keyed_error());
    }
    check_routing(calls, route, context)
}

/// Starts a keyed call that has passed all checks, unless the same request is running or has run.
pub(crate) fn start(
    calls: &KeyedCalls,
    detached: &DetachedCalls,
    route: &Arc<Route>,
    mut request: ReceivedRequest,
) -> Result<HandlerFuture, Status> {
    let records = &calls.cache.records;
    let name = calls.identify(route, &request.context)?;
    let key = name.key();

    calls.mark_used();

    // A stored response can be replayed by a server of another version, which could not convert it from bincode.
    if records.has_store() {
        request.response_codecs = Codecs::ONLY_JSON;
    }
    let convert_with = route.method.map(|method| (method, request.response_codecs));

    let deadline = request.context.deadline();
    let alias = alias_of(calls, key, &request.context);

    let response: HandlerFuture = match calls.find_or_claim(route, key, &request) {
        // The request is new.
        KeyedCallAction::Run(lease) => detached.start(route, request, |request| {
            execute(Arc::clone(route), request, Arc::clone(&calls.admission), lease, alias)
        }),

        // The call is a retry of a request that still runs.
        KeyedCallAction::Wait(response) => {
            let context = request.context.clone();
            Box::pin(await_attached(response, context, convert_with, request.permits.memory))
        }

        // The call is a retry of a request that has ended.
        KeyedCallAction::Return(recorded) => {
            Box::pin(ready(replay(&recorded?, &request.context, convert_with)))
        }

        // The record can be in the store. The claim is detached, because its outcome must be recorded even if the client gives up.
        KeyedCallAction::ClaimFromStore(claim) => {
            let claimed_route = Arc::clone(route);
            let admission = Arc::clone(&calls.admission);

            detached.start(route, request, |mut request| async move {
                // A call that waits for another process must not keep others from running.
                let claimed = claim.resolve_with(|| request.permits.server = None).await;
                match claimed {
                    Ok(lease) => execute(claimed_route, request, admission, lease, alias).await,
                    Err(recorded) => replay(&recorded?, &request.context, None),
                }
            })
        }
    };

    // With a shared store, the call can wait for the lease of another server. Its client must learn that before its own timeout.
    match deadline {
        Some(deadline) if records.is_shared() => {
            Ok(fail_early(response, records.lease_timeout(key, deadline)))
        }
        _ => Ok(response),
    }
}

/// Returns the result of `response`, or the status of `timeout` if that completes first.
fn fail_early(
    response: HandlerFuture,
    timeout: impl Future<Output = Status> + Send + 'static,
) -> HandlerFuture {
    Box::pin(async move {
        tokio::select! {
            biased;
            result = response => result,
            status = timeout => Err(status),
        }
    })
}

/// Waits for the response of a request that another call has started.
pub(crate) async fn await_attached(
    response: AttachedCall,
    context: Context,
    convert_with: Option<(&MethodLayout, Codecs)>,
    _memory: Reservation,
) -> Result<Response, Status> {
    let aborted = |_| {
        let message = "the request was aborted while it ran, and it is not known what it did; check the data that the method \
                       changes before you send a new request id";
        Status::new(Reason::OutcomeUnknown, Executed::Unknown, message)
    };

    let (recorded, executed) = response.await.map_err(aborted)??;
    // Each client can then try another worker, and not only that of the first call.
    context.response_extras().is_not_executed |= executed != Executed::Yes;
    context.response_extras().follows_unknown_run = executed == Executed::Unknown;
    replay(&recorded, &context, convert_with)
}

/// Returns a response that this server has recorded. `convert_with` has the codecs of the client: the first call can have come
/// from a client of another version.
pub(crate) fn replay(
    recorded: &StoredResponse,
    context: &Context,
    convert_with: Option<(&MethodLayout, Codecs)>,
) -> Result<Response, Status> {
    if recorded.is_cancellation() {
        return Err(request_cancelled());
    }

    context.response_extras().is_replayed = true;
    let response = recorded.to_response();
    let Some((method, codecs)) = convert_with else { return Ok(response) };
    let layout = if response.kind == ResponseKind::Ok { &method.ok } else { &method.err };
    let payload = layout.convert(&response.payload, codecs, false).map_err(|error| {
        Status::new(
            Reason::Unencodable,
            Executed::Yes,
            format!("cannot convert the recorded response for this client: {error}"),
        )
    })?;
    Ok(Response::new(response.kind, payload))
}

/// Rejects a call with a request id for a method that is not keyed: the client expects that the server recognizes a retry, and
/// this method would run again.
fn not_keyed_error() -> Status {
    let message = format!(
        "call rejected: it has a request id, but {NotKeyed}, and a retry would run again; send it without a request id, or add \
         the parameter `request_id` to the server's method"
    );
    Status::new(Reason::RequestIdReused, Executed::No, message)
}

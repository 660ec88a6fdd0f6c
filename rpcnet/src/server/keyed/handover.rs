//! The server's part of a handover, in which a client moves a request id between servers that do not share their records.
//!
//! [`Handover`] describes the protocol. A query and a report never run their method, and their reply is a status with a
//! [`HandoverNote`].

use std::{
    task::{Poll, Waker},
    time::Duration,
};

#[cfg(feature = "tower")]
use bytes::Bytes;
use tokio::time::Instant;

use super::calls::KeyedCalls;
#[cfg(feature = "tower")]
use super::{calls::turn_of, execute::draining_error};
use crate::{
    base::{Executed, Handover, HandoverNote, HandoverStep, Reason, Status},
    call::Context,
    idempotency::HandoverQuery,
    server::routing::{handler::HandlerFuture, route::Route},
};

/// Replies to a query that has passed all layers.
pub(crate) fn reply_to_query(
    calls: &KeyedCalls,
    route: &Route,
    context: &Context,
) -> Result<HandlerFuture, Status> {
    reply(calls, route, context, false)
}

/// Replies to a query that a layer has rejected. Its caller counts as verified only if it has an identity.
#[cfg(feature = "tower")]
pub(crate) fn reply_to_rejected_query(
    calls: &KeyedCalls,
    route: &Route,
    context: &Context,
) -> Result<HandlerFuture, Status> {
    reply(calls, route, context, context.request_id_owner().is_none())
}

/// Returns the reply to a query that passes no layer, or `None` if it must wait for the store or for a record.
pub(crate) fn reply_from_memory(calls: &KeyedCalls, route: &Route, context: &Context) -> Option<Status> {
    if calls.cache.records.has_store() {
        return None;
    }

    let mut reply = match reply_to_query(calls, route, context) {
        Ok(reply) => reply,
        Err(rejection) => return Some(rejection),
    };
    match reply.as_mut().poll(&mut std::task::Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result.err(),
        Poll::Pending => None,
    }
}

fn reply(
    calls: &KeyedCalls,
    route: &Route,
    context: &Context,
    is_unverified: bool,
) -> Result<HandlerFuture, Status> {
    let head = context.head();
    let Some(&Handover { turn, step: HandoverStep::Query { target, is_note_optional } }) =
        head.handover.as_deref()
    else {
        unreachable!("the dispatcher has classified the call")
    };

    let name = calls.identify(route, context)?;
    calls.mark_used();
    calls.check_absence();

    let query = HandoverQuery {
        key: name.key(),
        turn,
        target,
        is_note_optional,
        is_unverified,
        worker: if context.is_lookup_only() { context.identity() } else { None },
        timeout: head.timeout.unwrap_or(Duration::MAX),
    };
    let note = calls.cache.handovers.handle_query(Instant::now().into_std(), query);
    Ok(Box::pin(async move { Err(note.await?.into()) }))
}

/// Replies to a client which reports that requests have passed this server by. The report has no credentials, because the cause
/// can be that the server rejects them. Its only effect is that keyed calls ask another server first.
#[cold]
pub(crate) fn reply_to_report(calls: &KeyedCalls, context: &Context) -> Status {
    let timeout = context.head().timeout.unwrap_or(Duration::MAX).min(Handover::UNVERIFIED_TIMEOUT_MAX);
    calls.cache.handovers.handle_missed(Instant::now().into_std(), Some(timeout));

    HandoverNote { was_missed: true, ..HandoverNote::default() }.into()
}

/// Rejects a keyed call whose client has ranked the workers by request id, while other clients rank them by its route. Neither
/// handover would find the record of the other.
#[inline]
pub(super) fn check_routing(calls: &KeyedCalls, route: &Route, context: &Context) -> Result<(), Status> {
    let is_unrouted = context.head().handover.is_some() && !context.head().is_routed;
    if is_unrouted
        && route.method.is_some_and(|method| method.descriptor.route.is_some())
        && !calls.cache.records.is_shared()
    {
        let message = "call rejected: the client lacks the method's `route`, so the request id could run twice; update its \
                       trait, the `forwarded_services` of a gateway, or the `--schema` of the command";
        return Err(Status::new(Reason::IncompatibleMethod, Executed::No, message));
    }
    Ok(())
}

/// Returns an error if a call has no record, and a note or a drain sends it to another server.
#[cfg(feature = "tower")]
pub(crate) async fn check_stays(
    calls: &KeyedCalls,
    route: &Route,
    context: &Context,
    message: &Bytes,
) -> Result<(), Status> {
    let Some(turn) = turn_of(context) else { return Ok(()) };
    let name = calls.identify(route, context)?;
    let key = name.key();
    calls.check_absence();

    let handovers = &calls.cache.handovers;
    let now = Instant::now().into_std();
    let is_drained = context.is_replay_only()
        && context.retry().is_none()
        && !handovers.has_answer_in_memory(now, key, Some(turn));

    let refusal = match handovers.blocking_note(now, key, turn) {
        Some(note) => Status::from(note),
        None if is_drained => draining_error(),
        None => return Ok(()),
    };
    if calls.may_be_in_store(route, key, context, message).await { Ok(()) } else { Err(refusal) }
}

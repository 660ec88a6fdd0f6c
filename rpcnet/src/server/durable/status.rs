//! Returns the state of a request to its caller, and can wait for its result. It starts nothing, and needs no permit.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};

use super::{
    state::{DurableCalls, Engine},
    wait::give_up_time,
    watch::{PAUSE_MAX, Pace},
};
use crate::{
    base::{Status, time::saturating_add},
    call::{Context, Response, StatusQuery, StatusReply},
    idempotency::{FoundRequest, FoundState, RequestKey, now, statuses},
    server::routing::{
        handler::{HandlerFuture, ReceivedRequest},
        route::Route,
    },
};

/// Starts a call of `status` that has passed the access rules and the layers of its method.
pub(crate) fn status(
    calls: &DurableCalls,
    route: &Route,
    request: ReceivedRequest,
) -> Result<HandlerFuture, Status> {
    let ReceivedRequest { context, payload, permits, .. } = request;
    let engine = Arc::clone(&calls.engine);
    let name = engine.keyed.identify(route, &context)?;
    let mut wait = StatusQuery::decode(&payload)?;

    // The buyers that wait during an outage must leave room on the connection of their front for its new orders.
    if permits
        ._connection
        .as_ref()
        .is_some_and(|permit| permit.semaphore().available_permits() < calls.reserved_calls)
    {
        wait = wait.min(PAUSE_MAX);
    }

    Ok(Box::pin(async move {
        let _permits = permits;
        let mut key = name.key();
        let mut found = watch(&engine, key, &context, wait).await?;

        // A step also sees the requests that its worker has started outside of a step.
        if found.is_none() && key.is_step() {
            engine.keyed.check_not_moved(key, &context)?;
            key.caller = context.request_id_owner();
            found = watch(&engine, key, &context, wait).await?;
        }
        if found.is_none() {
            engine.keyed.check_not_moved(key, &context)?;
        }
        encode(found, key)
    }))
}

/// Returns the state of a request once it is not open, or when the wait has ended.
async fn watch(
    engine: &Engine,
    key: RequestKey<'_>,
    context: &Context,
    wait: Duration,
) -> Result<Option<FoundRequest>, Status> {
    let record = engine.records().secret().record_id(key);
    let started_at = now();
    let give_up_at = give_up_time(context, wait).min(Instant::from(saturating_add(started_at, wait)));

    let can_pause = Instant::from(started_at) + PAUSE_MAX <= give_up_at;
    let mut found = engine.watcher.look(record, if can_pause { Pace::AfterPause } else { Pace::Now }).await?;

    while matches!(found, Some(FoundRequest { state: FoundState::Open { .. }, .. }))
        && Instant::now() < give_up_at
    {
        tokio::select! {
            biased;
            () = sleep_until(give_up_at) => break,
            () = context.draining() => break,
            look = engine.watcher.look(record, Pace::AfterPause) => found = look?,
        }
    }
    Ok(found)
}

fn encode(found: Option<FoundRequest>, key: RequestKey<'_>) -> Result<Response, Status> {
    let response_is_gone = || statuses::already_completed(key.request_id);

    let reply = match found.map(|found| (found.is_running, found.state)) {
        // No worker continues the record of a method without `durable`.
        None | Some((_, FoundState::Unfinished(_))) => StatusReply::Unknown,
        Some((is_running, FoundState::Open { stop, last_step, .. })) => {
            StatusReply::Open(stop.current_step(is_running, last_step))
        }
        Some((_, FoundState::Responded(Some(response)))) if response.is_cancellation() => {
            StatusReply::Cancelled
        }
        Some((_, FoundState::Responded(response))) => {
            StatusReply::Finished(response.ok_or_else(response_is_gone)?.to_response())
        }
    };
    reply.encode().ok_or_else(response_is_gone)
}

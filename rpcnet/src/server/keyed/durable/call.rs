//! The call of a durable method. It runs a new request, and waits for the runners if its request is open.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{arguments, state::DurableCalls};
use crate::{
    base::{Executed, Reason, Status, time::saturating_add},
    call::{CallOptions, Context, Response},
    descriptor::MethodLayout,
    idempotency::{
        DurableRequest, DurableRun, IdempotencyCache, StillOpen, continued_by_workers, wait_for_run,
    },
    server::{
        keyed::{
            request_name::RequestName,
            start::{replay, start as start_keyed},
        },
        routing::{
            handler::{HandlerFuture, ReceivedRequest},
            route::Route,
        },
    },
};

/// The time before its deadline at which a call stops waiting for a run. Its error must reach the client in time.
const DEADLINE_MARGIN: Duration = Duration::from_millis(250);

/// Starts a call that has passed all checks. They are not repeated for the later runs of its request.
pub(crate) fn start(
    calls: &DurableCalls,
    route: &Arc<Route>,
    method: &'static MethodLayout,
    mut request: ReceivedRequest,
) -> Result<HandlerFuture, Status> {
    let context = request.context.clone();
    let name = calls.keyed.identify(route, &context)?;

    let stored = Arc::new(DurableRequest {
        cluster: calls.cluster_name().to_owned(),
        method: route.name.to_string(),
        method_id: route.id.to_bits(),
        request_id: name.key().request_id,
        owner: name.key().caller.cloned(),
        identity: context.identity().cloned(),
        trace: context.trace(),
        arguments: arguments::to_json(method, &mut request)?,
    });
    let run = DurableRun {
        request: Arc::clone(&stored),
        method,
        history: None,
        warned_calls: calls.warned_calls.clone(),
    };

    let started = start_keyed(&calls.keyed, &calls.detached, route, request, Some(run));
    let cache = Arc::clone(&calls.keyed.cache);

    Ok(Box::pin(async move {
        let result = match started {
            Ok(response) => response.await,
            Err(status) => Err(status),
        };
        let Err(status) = result else { return result };

        let open = match StillOpen::of(&status) {
            Some(open) => open,
            None if status.reason() == Reason::RequestIdReused => {
                find_with_equal_arguments(&cache, &name, method, &stored.arguments).await?.ok_or(status)?
            }
            None => return Err(status),
        };

        drop(stored);
        wait_for_result(&cache, &name, open, &context).await
    }))
}

/// Returns the open request of a call whose bytes differ from those of the first one, if their values are equal. A new version of the
/// arguments can have a further field.
async fn find_with_equal_arguments(
    cache: &IdempotencyCache,
    name: &RequestName,
    method: &MethodLayout,
    json: &str,
) -> Result<Option<StillOpen>, Status> {
    let records = &cache.records;
    let Some(store) = records.durable_store() else { return Ok(None) };

    let found = store.find_open(records.secret().record_id(name.key())).await;
    let found = found.map_err(|error| records.handle_side_error(&error).with_executed(Executed::Unknown))?;

    let equal = found.filter(|open| arguments::are_equal(method, &open.request.arguments, json));
    Ok(equal.map(|open| StillOpen { fingerprints: open.fingerprints, run_in: open.run_in }))
}

/// Waits for the next run of an open request, but neither beyond the deadline of the call nor into a drain.
async fn wait_for_result(
    cache: &IdempotencyCache,
    name: &RequestName,
    open: StillOpen,
    context: &Context,
) -> Result<Response, Status> {
    let time_left = context.time_remaining().unwrap_or(CallOptions::TIMEOUT_DEFAULT);
    let give_up_at = saturating_add(Instant::now().into_std(), time_left.saturating_sub(DEADLINE_MARGIN));

    let recorded = tokio::select! {
        biased;
        () = context.draining() => return Err(continued_by_workers()),
        recorded = wait_for_run(&cache.records, name.key(), open, give_up_at) => recorded?,
    };
    replay(&recorded, context, None)
}

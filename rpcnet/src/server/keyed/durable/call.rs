//! The call of a durable method. It runs a new request, and waits for the runners if its request is open.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{arguments, state::DurableCalls};
use crate::{
    base::{Executed, Reason, Status, time::saturating_add},
    call::{CallOptions, Context, Response},
    descriptor::MethodLayout,
    idempotency::{
        DurableRequest, DurableRun, IdempotencyCache, LostClaim, StillOpen, continued_by_workers,
        store::RecordState, wait_for_run,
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
    calls: &Arc<DurableCalls>,
    route: &Arc<Route>,
    method: &'static MethodLayout,
    mut request: ReceivedRequest,
) -> Result<HandlerFuture, Status> {
    let context = request.context.clone();
    let name = calls.keyed.identify(route, &context)?;

    let arguments = match arguments::to_json(method, &request) {
        Ok(arguments) => arguments,
        Err(refusal) => {
            return Ok(Box::pin(refuse_if_new(Arc::clone(calls), Arc::clone(route), name, request, refusal)));
        }
    };
    request.permits.memory.grow_decoded(arguments.len())?;

    let stored = Arc::new(DurableRequest {
        cluster: calls.cluster_name().to_owned(),
        method: route.name.to_string(),
        method_id: route.id.to_bits(),
        request_id: name.key().request_id,
        owner: name.key().caller.cloned(),
        identity: context.identity().cloned(),
        trace: context.trace(),
        arguments,
    });
    let run =
        DurableRun { request: Arc::clone(&stored), history: None, warned_calls: calls.warned_calls.clone() };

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
            None if status.reason() == Reason::RequestIdReused || LostClaim::is_cause_of(&status) => {
                find_with_equal_arguments(&cache, &name, method, &stored.arguments).await?.ok_or(status)?
            }
            None => return Err(status),
        };

        drop(stored);
        wait_for_result(&cache, &name, open, &context).await
    }))
}

/// Refuses a call whose arguments cannot be stored, unless its request has begun before the method became durable. That one continues as
/// before, with the retries of its caller. If another version of the method has opened the request, the call waits for the runners.
async fn refuse_if_new(
    calls: Arc<DurableCalls>,
    route: Arc<Route>,
    name: RequestName,
    request: ReceivedRequest,
    refusal: Status,
) -> Result<Response, Status> {
    let records = &calls.keyed.cache.records;
    let claim = records.side_claim(name.key(), &[]);
    if records.read_record(&claim).await? == RecordState::Missing {
        return Err(refusal);
    }

    let (cache, context) = (Arc::clone(&calls.keyed.cache), request.context.clone());
    let response = start_keyed(&calls.keyed, &calls.detached, &route, request, None)?;
    drop(calls);

    match response.await {
        Err(status) if let Some(open) = StillOpen::of(&status) => {
            wait_for_result(&cache, &name, open, &context).await
        }
        result => result,
    }
}

/// Returns the stored request of a call, if their arguments have equal values. Their bytes can differ, because a new version of the
/// arguments can have a further field.
async fn find_with_equal_arguments(
    cache: &IdempotencyCache,
    name: &RequestName,
    method: &MethodLayout,
    json: &str,
) -> Result<Option<StillOpen>, Status> {
    let records = &cache.records;
    let Some(store) = records.durable_store() else { return Ok(None) };

    let record = records.secret().record_id(name.key());
    let unavailable = |error| records.handle_side_error(&error).with_executed(Executed::Unknown);

    // In this order, a request that ends meanwhile is found.
    let (stored, found) = match store.find_open(record).await.map_err(unavailable)? {
        Some(open) => {
            (open.request.arguments, StillOpen { fingerprints: open.fingerprints, run_in: open.run_in })
        }
        None => match store.find_ended(record).await.map_err(unavailable)? {
            Some(ended) => (
                ended.arguments,
                StillOpen { fingerprints: ended.fingerprints, run_in: Some(Duration::ZERO) },
            ),
            None => return Ok(None),
        },
    };
    Ok(arguments::are_equal(method, &stored, json).then_some(found))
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

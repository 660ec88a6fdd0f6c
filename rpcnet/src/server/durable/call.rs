//! The call of a durable method. It stores and runs a new request, and waits for the runners if its request is open. A `start` returns
//! once its request is on the disk.
//!
//! All refusals precede the write of the request. After that, the workers own it, and no error counts as not executed.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::{
    arguments,
    execute::{Origin, RunEnd, execute},
    held_request::HeldRequest,
    runner::run_started,
    state::{DurableCalls, Engine},
    wait::{self, StillOpen, wait_for_result},
};
use crate::{
    base::{Executed, Reason, ResponseKind, Status},
    call::{HttpKey, Response, Verb},
    descriptor::MethodLayout,
    idempotency::{
        Alias, ClaimedRequest, DurableRequest, FoundState, KeyedCallAction, Opened, PendingClaim,
        RequestFacts, RequestKey, RunHistory, Stop, statuses,
        store::{ClaimResult, StoreError},
    },
    server::{
        call::gateways::hidden_record_error,
        keyed::{await_attached, confirm_admission, confirm_alias, lookup::alias_of, replay},
        routing::{
            handler::{HandlerFuture, ReceivedRequest},
            route::Route,
        },
    },
};

/// The time between two looks at a request that a worker without `durable` runs.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The time for which a client should avoid a store without room.
const FULL_STORE_DELAY: Duration = Duration::from_secs(3);

/// A call whose request has no run in this process.
struct NewCall {
    engine: Arc<Engine>,
    route: Arc<Route>,
    method: &'static MethodLayout,
    request: ReceivedRequest,
    /// The request to store.
    stored: DurableRequest,
    /// The reason why this version of the method cannot store the arguments. `stored` lacks them then.
    refusal: Option<Status>,
    alias: Option<Box<Alias>>,
    pending: Box<PendingClaim>,
    /// Whether an earlier call may have run the request.
    is_known: bool,
    /// Set for a `start`, whose run outlives its call.
    starts_in: Option<Weak<DurableCalls>>,
}

/// The reason why a call does not run its request.
enum NoRun {
    /// The store has this reply, as for any keyed call.
    Found(ClaimResult),
    Status(Status),
}

/// Starts a call that has passed all checks. They are not repeated for the later runs of its request.
pub(crate) fn start(
    calls: &Arc<DurableCalls>,
    route: &Arc<Route>,
    method: &'static MethodLayout,
    mut request: ReceivedRequest,
) -> Result<HandlerFuture, Status> {
    let (engine, context) = (Arc::clone(&calls.engine), request.context.clone());
    let name = engine.keyed.identify(route, &context)?;
    let key = name.key();
    let is_start = route.verb(context.head().method) == Some(Verb::Start);
    engine.keyed.mark_used();

    let (arguments, refusal) = match arguments::to_json(method, &request) {
        Ok(json) => (json, None),
        Err(refusal) => (String::new(), Some(refusal)),
    };
    request.permits.memory.grow_decoded(arguments.len())?;
    let payload = refusal.as_ref().is_none_or(arguments::is_too_large).then(|| request.payload.clone());

    let action = engine.keyed.find_or_claim(route, key, &request);
    let is_attached = matches!(action, KeyedCallAction::Wait(_));

    let response: HandlerFuture = match action {
        KeyedCallAction::ClaimFromStore(pending) => {
            let stored = DurableRequest {
                cluster: calls.cluster_name().to_owned(),
                method: route.name.to_string(),
                method_id: route.id.to_bits(),
                request_id: key.request_id,
                owner: key.caller.cloned(),
                identity: context.identity().cloned(),
                trace: context.trace(),
                arguments,
                http_key: HttpKey::id_in(&context).filter(|id| *id != key.request_id),
                has_undo: method.descriptor.undo,
            };
            let alias = alias_of(&engine.keyed, key, &context);
            let (engine, is_known) = (Arc::clone(&engine), context.retry().is_some());
            let starts_in = is_start.then(|| Arc::downgrade(calls));

            calls.detached.start(route, request, |request| {
                NewCall {
                    engine,
                    route: Arc::clone(route),
                    method,
                    request,
                    stored,
                    refusal,
                    alias,
                    pending,
                    is_known,
                    starts_in,
                }
                .run()
            })
        }
        KeyedCallAction::Wait(attached) => {
            Box::pin(await_attached(attached, context.clone(), None, request.permits.memory))
        }
        KeyedCallAction::Return(recorded) => {
            Box::pin(std::future::ready(recorded.and_then(|recorded| replay(&recorded, &context, None))))
        }
        KeyedCallAction::Run(_) => unreachable!("a server with a durable method has a store"),
    };

    if is_start {
        return Ok(Box::pin(async move {
            confirm_start(&engine, name.key(), method, payload, response, is_attached).await?;
            Ok(started())
        }));
    }

    // The wait is not detached, so it ends when its caller leaves.
    Ok(Box::pin(async move {
        let key = name.key();

        match response.await {
            Err(status) if StillOpen::is_cause_of(&status) => {}
            Err(status) if status.reason() == Reason::RequestIdReused => {
                if !has_stored_arguments(&engine, key, method, payload).await? {
                    return Err(status);
                }
            }
            result => return result,
        }
        replay(&wait_for_result(&engine, key, &context).await?, &context, None)
    }))
}

/// Returns once the request is on the disk with the arguments of the call. `response` is that of the call, or of the one to which it is
/// attached.
async fn confirm_start(
    engine: &Engine,
    key: RequestKey<'_>,
    method: &MethodLayout,
    payload: Option<Bytes>,
    response: HandlerFuture,
    is_attached: bool,
) -> Result<(), Status> {
    // An ordinary call in this process returns only after its run.
    let stored_by_other_call = async {
        while !matches!(has_stored_arguments(engine, key, method, payload.clone()).await, Ok(true)) {
            sleep(POLL_INTERVAL).await;
        }
    };
    let result = tokio::select! {
        biased;
        result = response => result,
        () = stored_by_other_call, if is_attached => return Ok(()),
    };
    let Err(status) = result else { return Ok(()) };

    match status.reason() {
        Reason::RequestCancelled | Reason::AlreadyCompleted => Ok(()),
        Reason::RequestIdReused if has_stored_arguments(engine, key, method, payload).await? => Ok(()),
        Reason::StepIncomplete => match wait::find(engine, key, false).await?.map(|found| found.state) {
            Some(FoundState::Open { .. } | FoundState::Responded(_)) => Ok(()),
            _ => Err(statuses::commit_unresolved(key.request_id)),
        },
        _ => Err(status),
    }
}

fn started() -> Response {
    Response::new(ResponseKind::Ok, arguments::json_message("null"))
}

/// Compares the values. Their bytes can differ, because a new version of the arguments can have a further field.
async fn has_stored_arguments(
    engine: &Engine,
    key: RequestKey<'_>,
    method: &MethodLayout,
    payload: Option<Bytes>,
) -> Result<bool, Status> {
    let Some(payload) = payload else { return Ok(false) };

    let stored = wait::find(engine, key, true).await?.and_then(|found| found.arguments);
    Ok(stored.is_some_and(|stored| arguments::are_equal(method, &stored, &payload)))
}

impl NewCall {
    async fn run(mut self) -> Result<Response, Status> {
        let claimed = self.store_request().await;
        let Self { engine, route, request, pending, starts_in, .. } = self;

        let result = match claimed {
            Ok((held, origin)) if let Some(calls) = starts_in => {
                // Without its server, the request is dropped, and so is due for other workers.
                if let Some(calls) = calls.upgrade() {
                    run_started(&calls, &route, request, held, origin);
                }
                drop(pending.finish(Err(StillOpen::status())));
                return Ok(started());
            }
            Ok((held, origin)) => match execute(&engine, &route, request, held, origin).await {
                RunEnd::Responded(response) => Ok(response),
                RunEnd::Failed(status) => Err(status),
                RunEnd::Superseded => Err(StillOpen::status()),
            },
            Err(NoRun::Found(found)) => return replay(&pending.refuse(found)?, &request.context, None),
            Err(NoRun::Status(status)) => Err(status),
        };
        Ok(pending.finish(result)?.to_response())
    }

    /// Stores the request with its first claim, unless its id is known or the call is refused.
    async fn store_request(&mut self) -> Result<(HeldRequest, Origin), NoRun> {
        let context = &self.request.context;
        let is_admitted = self.request.permits.server.is_some() && !context.is_replay_only();
        let is_storable = self.refusal.is_none();

        // Most calls are new, and need no look-up. A refusal must not hide the result of an earlier call.
        let mut adopts =
            if is_admitted && is_storable && !self.is_known { None } else { self.look_up().await? };
        loop {
            self.check_refusals(adopts.is_some()).await.map_err(NoRun::Status)?;
            let stored = &self.stored;

            let flushes = self.starts_in.is_some();
            let fence = match self.engine.store().open(self.pending.claim(), stored, adopts, flushes).await {
                Ok(Opened::Claimed(fence)) => fence,
                Ok(Opened::Exists) => {
                    self.is_known = true;
                    adopts = self.look_up().await?;
                    continue;
                }
                Ok(Opened::MaybeForgotten) => return Err(NoRun::Found(ClaimResult::MaybeForgotten)),
                Ok(Opened::Full) => {
                    let full =
                        ClaimResult::Full { retry_after: FULL_STORE_DELAY, caller_limit_reached: false };
                    return Err(NoRun::Found(full));
                }
                Ok(Opened::NotStored(error)) => return Err(self.store_failed(&error)),
                Err(error) => {
                    self.is_known = true;
                    return Err(self.store_failed(&error));
                }
            };

            let claimed = ClaimedRequest {
                record: self.pending.claim().record,
                fence,
                request: stored.clone(),
                history: RunHistory::default(),
                stop: Stop::default(),
                has_crashed: false,
                is_cancelled: false,
                facts: RequestFacts::default(),
                steps: adopts.is_none().then(Vec::new),
            };
            let origin = if adopts.is_some() { Origin::AdoptedRequest } else { Origin::NewRequest };
            return Ok((HeldRequest::new(self.engine.records(), claimed), origin));
        }
    }

    /// Returns `None` if the request is new, and the fence of its record if a method without `durable` has left it unfinished.
    async fn look_up(&mut self) -> Result<Option<u64>, NoRun> {
        let engine = Arc::clone(&self.engine);
        let (records, mut expired_at) = (engine.records(), None);

        loop {
            let found = engine.store().find(self.pending.claim().record, false).await;
            let Some(found) = found.map_err(|error| self.store_failed(&error))? else { return Ok(None) };
            self.is_known = true;
            self.pending.handle_record_found();

            if !found.fingerprints.is_some_and(|fingerprints| self.pending.matches(fingerprints)) {
                return Err(NoRun::Found(ClaimResult::ArgumentsMismatch));
            }
            let fence = match found.state {
                FoundState::Responded(response) => {
                    return Err(NoRun::Found(
                        response.map_or(ClaimResult::ResponseDiscarded, ClaimResult::Responded),
                    ));
                }
                FoundState::Open { .. } => return Err(NoRun::Status(StillOpen::status())),
                FoundState::Unfinished(fence) => fence,
            };

            if found.is_running {
                expired_at = None;
            } else if !records.may_have_delayed_renewals(*expired_at.get_or_insert_with(Instant::now)) {
                return Ok(Some(fence));
            }

            // A call that waits for another process must not keep others from running.
            self.request.permits.server = None;
            if self.request.context.is_cancelled() {
                return Err(NoRun::Status(StillOpen::status()));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// An adopted request has begun, so its arguments are stored at any size.
    async fn check_refusals(&mut self, is_adopted: bool) -> Result<(), Status> {
        let checked = async {
            match &self.refusal {
                Some(refusal) if is_adopted && arguments::is_too_large(refusal) => {
                    self.stored.arguments = arguments::to_json_of_any_size(self.method, &self.request)?;
                    self.request.permits.memory.grow_decoded(self.stored.arguments.len())?;
                }
                Some(refusal) => return Err(refusal.clone()),
                None => {}
            }

            confirm_admission(&self.route, &mut self.request, &self.engine.keyed.admission).await?;
            if confirm_alias(self.alias.take()).await? { Ok(()) } else { Err(hidden_record_error()) }
        };

        checked.await.map_err(|refusal| match refusal.reason() {
            // Unchanged, so that the client continues with another server.
            Reason::Draining => refusal,
            _ if is_adopted => refusal.with_executed(Executed::Unknown),
            _ => refusal,
        })
    }

    fn store_failed(&self, error: &StoreError) -> NoRun {
        let executed = if self.is_known { Executed::Unknown } else { Executed::No };
        NoRun::Status(self.engine.records().handle_store_error(error, executed))
    }
}

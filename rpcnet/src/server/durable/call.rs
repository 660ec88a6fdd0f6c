//! The call of a durable method. It stores and runs a new request, and waits for the runners if its request is open.
//!
//! All refusals precede the write of the request. After that, the workers own it, and no error counts as not executed.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::{
    arguments,
    execute::{Origin, RunEnd, execute},
    held_request::HeldRequest,
    state::{DurableCalls, Engine},
    wait::{self, StillOpen, wait_for_result},
};
use crate::{
    base::{Executed, Reason, Status},
    call::Response,
    descriptor::MethodLayout,
    idempotency::{
        Alias, ClaimedRequest, DurableRequest, FoundState, KeyedCallAction, Opened, PendingClaim,
        RequestFacts, RequestKey, RunHistory, Stop,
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
    request: ReceivedRequest,
    /// The request to store, or the reason why this version of the method cannot.
    stored: Result<DurableRequest, Status>,
    alias: Option<Box<Alias>>,
    pending: Box<PendingClaim>,
    /// Whether an earlier call may have run the request.
    is_known: bool,
}

/// The reason why a call does not run its request.
enum NoRun {
    /// The store has this reply, as for any keyed call.
    Found(ClaimResult),
    Status(Status),
}

/// Starts a call that has passed all checks. They are not repeated for the later runs of its request.
pub(crate) fn start(
    calls: &DurableCalls,
    route: &Arc<Route>,
    method: &'static MethodLayout,
    mut request: ReceivedRequest,
) -> Result<HandlerFuture, Status> {
    let (engine, context) = (Arc::clone(&calls.engine), request.context.clone());
    let name = engine.keyed.identify(route, &context)?;
    let key = name.key();
    engine.keyed.mark_used();

    let json = arguments::to_json(method, &request);
    request.permits.memory.grow_decoded(json.as_ref().map_or(0, String::len))?;
    let payload = json.is_ok().then(|| request.payload.clone());

    let response: HandlerFuture = match engine.keyed.find_or_claim(route, key, &request) {
        KeyedCallAction::ClaimFromStore(pending) => {
            let stored = json.map(|arguments| DurableRequest {
                cluster: calls.cluster_name().to_owned(),
                method: route.name.to_string(),
                method_id: route.id.to_bits(),
                request_id: key.request_id,
                owner: key.caller.cloned(),
                identity: context.identity().cloned(),
                trace: context.trace(),
                arguments,
            });
            let alias = alias_of(&engine.keyed, key, &context);
            let (engine, is_known) = (Arc::clone(&engine), context.retry().is_some());

            calls.detached.start(route, request, |request| {
                NewCall { engine, route: Arc::clone(route), request, stored, alias, pending, is_known }.run()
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
        let Self { engine, route, request, pending, .. } = self;

        let result = match claimed {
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
        let is_storable =
            self.stored.as_ref().is_ok_and(|stored| arguments::check_size(&stored.arguments).is_ok());

        // Most calls are new, and need no look-up. A refusal must not hide the result of an earlier call.
        let mut adopts =
            if is_admitted && is_storable && !self.is_known { None } else { self.look_up().await? };
        loop {
            self.check_refusals(adopts.is_some()).await.map_err(NoRun::Status)?;
            let stored = self.stored.as_ref().map_err(|refusal| NoRun::Status(refusal.clone()))?;

            let fence = match self.engine.store().open(self.pending.claim(), stored, adopts).await {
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
            let stored = self.stored.as_ref().map_err(Status::clone)?;
            if !is_adopted {
                arguments::check_size(&stored.arguments)?;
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

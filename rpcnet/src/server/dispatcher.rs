//! Dispatches received calls: finds the method, checks the access rules, and starts the handler.
//!
//! The layers run before the record of a keyed call is looked up. They can therefore reject a client before
//! it gets the response of another one.
//!
//! A keyed call continues if its client disconnects, so that a retry finds the result.

use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context as TaskContext, Poll},
};

use parking_lot::Mutex;
use tokio::{sync::oneshot, task::JoinSet, time::Instant};
use tracing::Instrument;
use uuid::Uuid;

#[cfg(feature = "tower")]
use super::layers::{LayeredCall, RouterService, ServerRequest};
use super::{
    admission::Admission,
    execution::Execution,
    gateways::TrustedGateways,
    handler::ReceivedRequest,
    router::{Route, Router},
    settings::ServerSettings,
    started_call::StartedCall,
};
use crate::{
    base::{Executed, MethodId, Reason, ResponseKind, Status},
    call::{Context, MethodName, Response},
    codec::{Codecs, original_message, plain_json},
    descriptor::{Idempotency, MethodLayout},
    idempotency::{
        AttachedCall, ExecutionLease, IdempotencyCache, KeyedCall, KeyedCallAction, PendingClaim, RequestKey,
        store::StoredResponse,
    },
    telemetry::metrics::{self, BatchTimer, CallTimer},
    wire::{Limits, MethodVersions, Reservation, ServerIds},
};

/// The services, records and limits of a server, shared by all its connections.
#[derive(Debug)]
pub(crate) struct RequestDispatcher {
    pub(crate) router: Router,
    pub(crate) cache: Arc<IdempotencyCache>,
    pub(crate) gateways: TrustedGateways,
    pub(crate) limits: Limits,
    pub(crate) compression: bool,
    /// The ids that the server announces on each connection.
    process_id: Uuid,
    pub(crate) methods: MethodVersions,
    pub(crate) admission: Arc<Admission>,
    /// The tower layers around every method, if the server has any.
    #[cfg(feature = "tower")]
    pub(crate) layers: Option<RouterService>,
    /// The tasks of calls that run to their end even if the client gives up. They outlive their connection, and are aborted
    /// when the server is dropped.
    detached: Mutex<JoinSet<()>>,
    /// Set by the first keyed call.
    has_keyed_calls: OnceLock<()>,
}

impl RequestDispatcher {
    pub(crate) fn new(router: Router, settings: ServerSettings, started_at: std::time::Instant) -> Arc<Self> {
        router.resolve_access_rules();
        let cache = IdempotencyCache::new(settings.cache, settings.store.clone(), started_at);
        settings.keyed_gauge.set_cache(&cache);
        Arc::new(Self {
            methods: router.method_versions(),
            router,
            cache,
            limits: settings.limits,
            compression: settings.compression,
            process_id: Uuid::new_v4(),
            admission: settings.admission(),
            #[cfg(feature = "tower")]
            layers: settings.layers.build(),
            gateways: settings.gateways,
            detached: Mutex::default(),
            has_keyed_calls: OnceLock::new(),
        })
    }

    /// Returns the ids for the hello of a new connection.
    pub(crate) fn ids(&self) -> ServerIds {
        ServerIds { process: self.process_id, records: self.cache.records_id() }
    }

    /// Checks the health of the store while the future is polled.
    pub(crate) fn monitor_store(&self) -> impl Future<Output = std::convert::Infallible> + Send + use<> {
        let cache = Arc::clone(&self.cache);
        async move { cache.monitor_store().await }
    }

    /// Starts and measures a call. Returns an error if it is rejected or fails immediately.
    #[inline]
    pub(crate) fn dispatch(
        self: &Arc<Self>,
        timer: &mut BatchTimer,
        request: ReceivedRequest,
    ) -> Result<StartedCall, Status> {
        let method = request.context.head().method;
        let route = self.router.find(method);

        let mut started = self.start_at_route(route, request);
        if metrics::is_enabled() {
            measure(&mut started, timer, method, metric_name(route));
        }
        started
    }

    /// Like [`dispatch`](Self::dispatch), for a caller that measures the call with [`start_timer`](Self::start_timer).
    pub(super) fn start(self: &Arc<Self>, request: ReceivedRequest) -> Result<StartedCall, Status> {
        self.start_at_route(self.router.find(request.context.head().method), request)
    }

    pub(super) fn start_timer(&self, method: MethodId, now: Instant) -> CallTimer {
        CallTimer::start_at_server(method, metric_name(self.router.find(method)), now)
    }

    #[inline]
    fn start_at_route(
        self: &Arc<Self>,
        route: Option<&Arc<Route>>,
        request: ReceivedRequest,
    ) -> Result<StartedCall, Status> {
        let (method, caller) = (request.context.head().method, request.context.identity());
        let plain_call = request.payload.starts_with(plain_json::PREFIX).then(|| request.context.clone());
        let mut started = match route {
            None => Err(self.router.unknown_method_error(method, caller, self.has_layers())),
            Some(route) if let Err(status) = route.check_access(caller) => {
                route.record_denied_call(caller);
                Err(status)
            }
            #[cfg(feature = "tower")]
            Some(route) if self.has_layers() => {
                StartedCall::poll_if_cheap(route, LayeredCall::new(ServerRequest::new(self, route, request)))
            }
            Some(route) => self.dispatch_to_handler(route, request),
        };
        if let (Some(context), Some(layout), Ok(started)) =
            (plain_call, route.and_then(|route| route.method), &mut started)
        {
            started.add_error_details(layout, context);
        }
        started
    }

    fn has_layers(&self) -> bool {
        #[cfg(feature = "tower")]
        return self.layers.is_some();
        #[cfg(not(feature = "tower"))]
        false
    }

    /// Starts a call that has passed the access check and all layers.
    #[inline]
    pub(crate) fn dispatch_to_handler(
        &self,
        route: &Arc<Route>,
        mut request: ReceivedRequest,
    ) -> Result<StartedCall, Status> {
        // Its error contains the server's signature, which a client must not get before the layers have authorized the call.
        route.check_version(&mut request)?;
        match route.idempotency {
            Idempotency::Keyed => self.dispatch_keyed(route, request),
            _ if request.context.head().request_id.is_some() => Err(not_keyed_error()),
            _ if route.no_cancel => {
                let context = remove_deadline(&mut request);
                self.detach(route, context, Execution::admit(route, request, &self.admission)?)
            }
            _ => StartedCall::poll_if_cheap(route, Execution::admit(route, request, &self.admission)?),
        }
    }

    /// Starts a keyed call, unless the same request is running or has run.
    fn dispatch_keyed(
        &self,
        route: &Arc<Route>,
        mut request: ReceivedRequest,
    ) -> Result<StartedCall, Status> {
        let context = &request.context;
        let request_id = require_request_id(context)?;
        let owner = self.gateways.record_owner(context)?;
        self.has_keyed_calls.get_or_init(|| ());
        if !context.is_in_process() {
            self.cache.warn_if_not_shared(&route.name);
        }
        let canonical = route.method.and_then(|method| method.arguments.canonical_message(&request.payload));
        let arguments = original_message(&request.payload);
        let keyed = KeyedCall {
            key: RequestKey { caller: owner.as_ref(), method: route.id, request_id },
            arguments: &arguments,
            canonical_arguments: canonical.as_deref(),
            retry: context.retry(),
            rerun_on_unknown: route.rerun_on_unknown,
        };
        // A stored response can be replayed by a server of another version, which could not convert it from bincode.
        if self.cache.has_store() {
            request.response_codecs = Codecs::ONLY_JSON;
        }
        let convert_with = route.method.map(|method| (method, request.response_codecs));
        let deadline = context.deadline().filter(|_| self.cache.is_shared());
        let lease_timeout = deadline.map(|deadline| self.cache.lease_timeout(keyed.key, deadline));

        let mut started = match self.cache.begin(now(), &keyed) {
            // Detached, because the outcome of a claimed request must be recorded even if the client gives up.
            KeyedCallAction::ClaimFromStore(mut claim) => {
                if let Some(method) = route.method {
                    claim.include_legacy_records(
                        keyed.key,
                        context.connection_identity(),
                        method,
                        &request.payload,
                    );
                }
                let (context, admission) = (remove_deadline(&mut request), Arc::clone(&self.admission));
                self.detach(route, context, claim_and_run(claim, Arc::clone(route), request, admission))
            }
            KeyedCallAction::Run(lease) => {
                let context = remove_deadline(&mut request);
                self.detach(route, context, run_keyed(admit_keyed(route, request, &self.admission), lease))
            }
            KeyedCallAction::Wait(response) => Ok(StartedCall::Pending {
                response: Box::pin(await_attached(response, convert_with, request.permits.memory)),
                may_block: false,
                polled: None,
            }),
            KeyedCallAction::Replay(result) => replay(&result?, convert_with).map(StartedCall::Completed),
            KeyedCallAction::Reject(status) => Err(status),
        }?;

        if let Some(timeout) = lease_timeout {
            started.fail_at(timeout);
        }
        Ok(started)
    }

    /// Starts a call that continues if the client gives up.
    fn detach(
        &self,
        route: &Arc<Route>,
        context: Context,
        call: impl Future<Output = Result<Response, Status>> + Send + 'static,
    ) -> Result<StartedCall, Status> {
        let mut started = StartedCall::poll_if_cheap(route, Box::pin(call))?;
        if let StartedCall::Pending { response, .. } = &mut started {
            let (sender, receiver) = oneshot::channel();
            let call = std::mem::replace(
                response,
                Box::pin(DetachedResponse { context: Some(context), response: receiver }),
            );
            let mut detached = self.detached.lock();
            // Removes finished tasks.
            while detached.try_join_next().is_some() {}
            detached.spawn(async move { drop(sender.send(call.await)) }.in_current_span());
        }
        Ok(started)
    }

    /// Returns whether there can be retries of keyed calls that no other server can answer.
    pub(crate) fn has_exclusive_records(&self) -> bool {
        self.has_keyed_calls.get().is_some() && !self.cache.is_shared()
    }

    /// Waits until all detached calls have finished.
    pub(crate) async fn join_detached(&self) {
        let mut detached = std::mem::take(&mut *self.detached.lock());
        while detached.join_next().await.is_some() {}
    }
}

#[inline]
fn metric_name(route: Option<&Arc<Route>>) -> &MethodName {
    route.map_or(&MethodName::Static(metrics::OTHER_METHOD), |route| &route.name)
}

/// Measures a call until it has its response.
#[inline]
fn measure(
    started: &mut Result<StartedCall, Status>,
    timer: &mut BatchTimer,
    method: MethodId,
    name: &MethodName,
) {
    match started {
        Ok(StartedCall::Completed(response)) => timer.add_completed(method, name, Ok(response)),
        Err(status) => timer.add_completed(method, name, Err(status)),
        Ok(pending @ StartedCall::Pending { .. }) => {
            let mut timer = timer.add_pending(method, name);
            pending.wrap_pending(|call| async move {
                let result = call.await;
                timer.finish(result.as_ref());
                result
            });
        }
    }
}

/// Waits for the response of a detached call. Dropping it tells the handler that the client gave up.
struct DetachedResponse {
    /// The context of the call, or `None` after the response has arrived.
    context: Option<Context>,
    response: oneshot::Receiver<Result<Response, Status>>,
}

impl Future for DetachedResponse {
    type Output = Result<Response, Status>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.response).poll(cx).map(|result| {
            self.context = None;
            result.unwrap_or_else(|_| {
                let message = "the call was aborted because the server or its runtime was shut down";
                Err(Status::new(Reason::ConnectionLost, Executed::Unknown, message))
            })
        })
    }
}

impl Drop for DetachedResponse {
    fn drop(&mut self) {
        self.context.iter().for_each(Context::cancel);
    }
}

/// Waits for the response of a request that another call has started.
async fn await_attached(
    response: AttachedCall,
    convert_with: Option<(&MethodLayout, Codecs)>,
    _memory: Reservation,
) -> Result<Response, Status> {
    let aborted = |_| {
        let message = "the request was aborted while it ran, and it is not known what it did; check the data that the method \
                       changes before you send a new request id";
        Err(Status::new(Reason::OutcomeUnknown, Executed::Unknown, message))
    };
    replay(&response.await.unwrap_or_else(aborted)?, convert_with)
}

/// Returns a response that this server has recorded. `convert_with` has the codecs of the client: the first call can have come
/// from a client of another version.
fn replay(
    recorded: &StoredResponse,
    convert_with: Option<(&MethodLayout, Codecs)>,
) -> Result<Response, Status> {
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

/// Looks up a request in the store, and runs it if it is new.
async fn claim_and_run(
    claim: Box<PendingClaim>,
    route: Arc<Route>,
    request: ReceivedRequest,
    admission: Arc<Admission>,
) -> Result<Response, Status> {
    match claim.resolve().await {
        KeyedCallAction::Run(lease) => run_keyed(admit_keyed(&route, request, &admission), lease).await,
        KeyedCallAction::Replay(result) => result.map(|stored| stored.to_response()),
        KeyedCallAction::Reject(status) => Err(status),
        KeyedCallAction::Wait(response) => await_attached(response, None, request.permits.memory).await,
        KeyedCallAction::ClaimFromStore(_) => unreachable!("`resolve` has already asked the store"),
    }
}

/// Admits a keyed request that has no recorded result, unless its connection was accepted during the shutdown.
fn admit_keyed(
    route: &Arc<Route>,
    request: ReceivedRequest,
    admission: &Arc<Admission>,
) -> Result<Execution, Status> {
    if request.context.is_replay_only() {
        let message = "the server is draining and accepts no new calls: it has no result for this request id";
        return Err(Status::new(Reason::Draining, Executed::No, message));
    }
    Execution::admit(route, request, admission)
}

/// Runs a keyed request, and records its response before returning it.
///
/// A request that did not run, because it was not admitted or its callers gave up while it was queued, leaves no record.
async fn run_keyed(
    execution: Result<Execution, Status>,
    mut lease: ExecutionLease,
) -> Result<Response, Status> {
    let result = match execution {
        Err(status) => Err(status),
        Ok(mut execution) => {
            execution.request.context.set_running_request(lease.running_request());
            let result = tokio::select! {
                biased;
                result = &mut execution => result,
                () = lease.renew_periodically() => unreachable!("the renewal never completes"),
            };

            let result = lease.apply_report(&execution.request.context, result);
            if execution.request.context.is_marked_not_executed() {
                lease.mark_not_executed();
            }
            result
        }
    };
    let result = result.map_err(|status| match status.reason() {
        // Unchanged, so that the client continues with another server.
        Reason::Draining => status,
        _ => lease.rejected_status(status),
    });
    lease.finish(result.as_ref().map(StoredResponse::new)).await;
    result
}

fn now() -> std::time::Instant {
    Instant::now().into_std()
}

/// Removes the deadline of a call that continues if its client gives up. Otherwise the calls that its handler makes would inherit
/// the client's deadline. Returns the new context.
fn remove_deadline(request: &mut ReceivedRequest) -> Context {
    request.context = request.context.fork(None);
    request.context.clone()
}

/// The part of a message by which a gateway without a schema recognizes a method that is not keyed. Earlier releases send it too.
pub const NOT_KEYED: &str = "the method is not keyed on the server";

/// Rejects a call with a request id for a method that is not keyed: the client expects that the server recognizes a retry, and
/// this method would run again.
fn not_keyed_error() -> Status {
    let message = format!(
        "call rejected: it has a request id, but {NOT_KEYED}, and a retry would run again; send it without a request id, or add \
         the parameter `request_id` to the server's method"
    );
    Status::new(Reason::RequestIdReused, Executed::No, message)
}

/// Returns the request id of a keyed call. Rejects the nil and the max UUID: they are defaults that programs forget to replace,
/// and the second request with such an id would get the response of the first.
fn require_request_id(context: &Context) -> Result<Uuid, Status> {
    let rejected = |message: String| {
        Status::new(Reason::UndecodableArguments, Executed::No, format!("call rejected: {message}"))
    };
    match context.request_id() {
        None => Err(rejected(
            "the method is keyed, but the call has no request id; send one, or compare both ends with `rpcnet schema check`"
                .to_owned(),
        )),
        Some(id) if id.is_nil() || id.is_max() => Err(rejected(format!(
            "the request id {id} is a placeholder; create an id for each request, such as `Uuid::new_v4()`"
        ))),
        Some(id) => Ok(id),
    }
}

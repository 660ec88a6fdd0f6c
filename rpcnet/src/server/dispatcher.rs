//! Dispatches received calls: finds the method, checks the access rules, and starts the handler.
//!
//! The layers run before the record of a keyed call is looked up. They can therefore reject a client before
//! it gets the response of another one.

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
    keyed::not_keyed_error,
    router::{Route, Router},
    settings::ServerSettings,
    started_call::StartedCall,
};
use crate::{
    base::{Executed, MethodId, Reason, Status},
    call::{Context, MethodName, Response},
    codec::plain_json,
    descriptor::Idempotency,
    idempotency::IdempotencyCache,
    telemetry::metrics::{self, BatchTimer, CallTimer},
    wire::{Limits, MethodVersions, ServerIds},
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
    pub(super) has_keyed_calls: OnceLock<()>,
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

    /// Starts a call that continues if the client gives up.
    pub(super) fn detach(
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

/// Removes the deadline of a call that continues if its client gives up. Otherwise the calls that its handler makes would inherit
/// the client's deadline. Returns the new context.
pub(super) fn remove_deadline(request: &mut ReceivedRequest) -> Context {
    request.context = request.context.fork(None);
    request.context.clone()
}

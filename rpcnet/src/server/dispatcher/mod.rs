//! Dispatches received calls: finds the method, checks the access rules, and starts the handler.
//!
//! The layers run before the record of a keyed call is looked up. They can therefore reject a client before
//! it gets the response of another one.

use std::{
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, OnceLock},
    task::{Poll, ready},
};

use tokio::time::Instant;
use uuid::Uuid;

#[cfg(feature = "tower")]
use super::layers::{self, LayerIdentities, RouterService, ServerRequest};
use super::{
    admission::{Admission, RunPermit},
    call::{
        detached::DetachedCalls,
        execution::{Execution, poll_or_catch_panic},
        gateways::TrustedGateways,
    },
    full_limits::OpenConnections,
    keyed::{node::ServerNode, not_keyed_error},
    routing::{
        handler::{HandlerFuture, ReceivedRequest},
        resumable::{DrainCutoff, drain_cutoff},
        route::Route,
        router::Router,
        versions::check_version,
    },
    settings::ServerSettings,
};
use crate::{
    base::{Executed, Reason, ResponseKind, Status},
    call::{Context, Response},
    codec::plain_json::{self, ErrorDetails},
    descriptor::{Idempotency, MethodLayout},
    idempotency::IdempotencyCache,
    telemetry::call_end::ServedCall,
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
    pub(super) node: Option<Arc<dyn ServerNode>>,
    pub(crate) methods: MethodVersions,
    pub(crate) admission: Arc<Admission>,
    pub(super) connections: OpenConnections,
    /// The tower layers around every method, if the server has any.
    #[cfg(feature = "tower")]
    pub(crate) layers: Option<RouterService>,
    /// The layers between the queue and the method.
    #[cfg(feature = "tower")]
    pub(super) once_layers: Option<RouterService>,
    #[cfg(feature = "tower")]
    pub(super) layers_can_read_responses: bool,
    #[cfg(feature = "tower")]
    pub(super) layer_identities: LayerIdentities,
    pub(super) detached: DetachedCalls,
    /// Set by the first keyed call.
    pub(super) has_keyed_calls: OnceLock<()>,
}

impl RequestDispatcher {
    pub(crate) fn new(router: Router, settings: ServerSettings, started_at: std::time::Instant) -> Arc<Self> {
        router.resolve_access_rules(settings.gateways.on_behalf.as_deref().unwrap_or_default());
        router.pass_worker_to_routes();
        settings.method_limits.apply(&router, &settings.admission());

        let cache = IdempotencyCache::new(settings.cache, settings.store.clone(), started_at);
        settings.keyed_gauge.set_records(&cache.records);

        let mut methods = router.method_versions().with_on_behalf(true);
        methods.accepts_steps = true;
        Arc::new(Self {
            methods,
            router,
            cache,
            limits: settings.limits,
            compression: settings.compression,
            process_id: Uuid::new_v4(),
            node: settings.node.get().cloned(),
            admission: settings.admission(),
            connections: OpenConnections::new(settings.total_connections_max()),
            #[cfg(feature = "tower")]
            layers_can_read_responses: settings.layers.can_read_responses
                || settings.once_layers.can_read_responses,
            #[cfg(feature = "tower")]
            layers: settings.layers.build(),
            #[cfg(feature = "tower")]
            once_layers: settings.once_layers.build(),
            #[cfg(feature = "tower")]
            layer_identities: LayerIdentities::default(),
            gateways: settings.gateways,
            detached: Default::default(),
            has_keyed_calls: OnceLock::new(),
        })
    }

    /// Returns the ids for the hello of a new connection.
    pub(crate) fn ids(&self) -> ServerIds {
        ServerIds { process: self.process_id, records: self.cache.records.records_id() }
    }

    /// Returns the methods for the hello of a new connection.
    pub(crate) fn methods_for_hello(&self) -> MethodVersions {
        let node = self.node.as_deref().map(ServerNode::id);
        let terms = self.cache.handovers.handover_terms(Instant::now().into_std(), node);
        let methods = self.methods.clone().with_on_behalf(self.gateways.on_behalf.is_some());
        methods
            .with_handover(terms)
            .with_short_queries(true)
            .with_shared_records(self.cache.records.is_shared())
    }

    /// Checks the health of the store while the future is polled.
    pub(crate) fn monitor_store(&self) -> impl Future<Output = std::convert::Infallible> + Send + use<> {
        let cache = Arc::clone(&self.cache);
        async move { cache.records.monitor_store().await }
    }

    /// Starts to measure a call that has arrived at `now`.
    #[inline]
    pub(super) fn start_call(&self, context: Context, now: Instant) -> ServedCall {
        let route = self.router.find(context.head().method);
        ServedCall::new(route.map_or(&self.router.unknown_method_errors, |route| &route.errors), context, now)
    }

    /// Finds the method of a call, and checks the access rules. Returns the future that runs the call.
    ///
    /// Only the future runs code of the user, so it needs its own task. Dropping it cancels the call.
    pub(super) fn dispatch(
        self: &Arc<Self>,
        mut request: ReceivedRequest,
    ) -> Result<impl Future<Output = Result<Response, Status>> + Send + Unpin + use<>, Status> {
        self.handle_missed(&request.context)?;
        let route = Arc::clone(self.find_route(&request.context)?);
        if request.context.head().is_query() {
            self.reply_from_memory(&route, &request.context)?;
        }

        request.context.set_method_priority(route.method.and_then(|method| method.descriptor.priority));
        let plain_call = request.payload.starts_with(plain_json::PREFIX).then(|| request.context.clone());

        // An `async` block would have room for several copies of the request, and tokio copies the future of a task about eight times.
        let mut received = Some((Arc::clone(self), request));
        let mut handler = None;

        Ok(poll_fn(move |cx| {
            let mut response = ready!(poll_or_catch_panic(&route.name, || {
                let mut running = match received.take() {
                    Some((dispatcher, request)) => dispatcher.start(&route, request)?,
                    None => handler.take().expect("the call is not polled after its end"),
                };

                let poll = running.as_mut().poll(cx);
                handler = poll.is_pending().then_some(running);
                poll
            }))?;

            if let (Some(context), Some(layout)) = (&plain_call, route.method) {
                add_error_details(&mut response, layout, context);
            }
            Poll::Ready(Ok(response))
        }))
    }

    /// See [`drain_cutoff`].
    #[inline]
    pub(super) fn drain_cutoff(&self, context: &Context) -> Option<DrainCutoff> {
        let head = context.head();
        if !head.streaming {
            return None;
        }
        drain_cutoff(self.router.find(head.method)?, context)
    }

    fn find_route(&self, context: &Context) -> Result<&Arc<Route>, Status> {
        let (method, caller) = (context.head().method, context.identity());
        let route = self.router.find(method);
        let route =
            route.ok_or_else(|| self.router.unknown_method_error(method, caller, self.has_layers()))?;

        // The rules apply to the HTTP client of a lookup, after its sender was verified.
        if !context.is_lookup_only() {
            route.check_access(caller).inspect_err(|_| route.record_denied_call(caller))?;
        }
        Ok(route)
    }

    /// Passes a call to the layers, or to its handler. Takes `self`, so that a running call does not keep all services alive.
    fn start(
        self: Arc<Self>,
        route: &Arc<Route>,
        mut request: ReceivedRequest,
    ) -> Result<HandlerFuture, Status> {
        // Records need the whole response. A handler that outlives its call would leave attachments in its context.
        let can_be_cancelled =
            route.method.is_some_and(|method| !route.no_cancel && !method.descriptor.blocking);
        request.response_codecs.attachments &= can_be_cancelled && route.idempotency != Idempotency::Keyed;

        if request.context.is_lookup_only() {
            return Ok(Box::pin(self.dispatch_lookup(Arc::clone(route), request.context)));
        }

        #[cfg(feature = "tower")]
        if self.layers.is_some() {
            return Ok(layers::call(ServerRequest::new(&self, route, request)));
        }
        self.dispatch_to_handler(route, request)
    }

    pub(super) fn has_layers(&self) -> bool {
        #[cfg(feature = "tower")]
        return self.layers.is_some() || self.once_layers.is_some();
        #[cfg(not(feature = "tower"))]
        false
    }

    /// Starts a call that has passed the access check and all layers.
    #[inline]
    pub(crate) fn dispatch_to_handler(
        self: &Arc<Self>,
        route: &Arc<Route>,
        mut request: ReceivedRequest,
    ) -> Result<HandlerFuture, Status> {
        // The records of a method do not depend on its version.
        if route.idempotency == Idempotency::Keyed && request.context.head().is_query() {
            return self.dispatch_query(route, &request.context, false);
        }

        // Its error contains the server's signature, which a client must not get before the layers have authorized the call.
        check_version(route, &mut request)?;
        if route.idempotency != Idempotency::Keyed && request.context.head().request_id.is_some() {
            return Err(not_keyed_error());
        }
        self.check_routing(route, &request.context)?;

        if let Some(&method) = route.admission_index.get() {
            request.permits.server = self.admission.try_admit(method, &request.context);

            if request.permits.server.as_ref().is_none_or(RunPermit::computes) {
                return Ok(Box::pin(Arc::clone(self).wait_and_start(Arc::clone(route), method, request)));
            }
        }
        self.start_admitted(route, request)
    }

    /// Rejects a keyed call whose client has ranked the workers by request id, while other clients rank them by its route. Neither
    /// handover would find the record of the other.
    #[inline]
    fn check_routing(&self, route: &Route, context: &Context) -> Result<(), Status> {
        let is_unrouted = context.head().handover.is_some() && !context.head().is_routed;
        if is_unrouted
            && route.method.is_some_and(|method| method.descriptor.route.is_some())
            && !self.cache.records.is_shared()
        {
            let message = "call rejected: the client lacks the method's `route`, so the request id could run twice; update its \
                           trait, the `forwarded_services` of a gateway, or the `--schema` of the command";
            return Err(Status::new(Reason::IncompatibleMethod, Executed::No, message));
        }
        Ok(())
    }

    /// Starts a call that cannot start at once. It is not detached and has no record before that, so its client can withdraw it.
    async fn wait_and_start(
        self: Arc<Self>,
        route: Arc<Route>,
        method: usize,
        mut request: ReceivedRequest,
    ) -> Result<Response, Status> {
        let context = request.context.clone();

        // The waits are boxed, so that a running call has no memory for them.
        if let Some(permit) = &mut request.permits.server {
            permit.let_others_arrive().await;
        } else if route.idempotency == Idempotency::Keyed {
            let admitted = Box::pin(self.admit_keyed(&route, method, &context, &request.payload)).await?;
            (request.permits.server, request.permits.refusal) = admitted;
        } else {
            request.permits.server =
                Some(Box::pin(self.admission.admit(method, &context, context.head().queue.wait)).await?);
        }

        let response = self.start_admitted(&route, request)?;
        drop(self);
        response.await
    }

    #[inline]
    fn start_admitted(
        self: &Arc<Self>,
        route: &Arc<Route>,
        request: ReceivedRequest,
    ) -> Result<HandlerFuture, Status> {
        #[cfg(feature = "tower")]
        if self.once_layers.is_some() {
            return Ok(Box::pin(layers::call_once(ServerRequest::new(self, route, request))));
        }
        self.start_handler(route, request)
    }

    #[inline]
    pub(super) fn start_handler(
        self: &Arc<Self>,
        route: &Arc<Route>,
        request: ReceivedRequest,
    ) -> Result<HandlerFuture, Status> {
        match route.idempotency {
            Idempotency::Keyed => self.dispatch_keyed(route, request),
            _ if route.no_cancel => Ok(self.detach(route, request, |request| Execution::new(route, request))),
            _ => Ok(Box::pin(Execution::new(route, request))),
        }
    }

    /// Returns whether a call that continues without its client gets no second task until the client gives up.
    ///
    /// A layer can have task-local values, which the handler would lose at that moment. It can also end the call while the handler
    /// blocks its thread.
    #[inline]
    pub(super) fn detaches_lazily(&self, context: &Context) -> bool {
        context.head().request_id.is_some() && context.has_connection() && !self.has_layers()
    }

    /// Starts a call that continues if the client gives up. It has no deadline, because the calls of its handler would inherit that.
    #[inline]
    pub(super) fn detach<F>(
        &self,
        route: &Arc<Route>,
        mut request: ReceivedRequest,
        run: impl FnOnce(ReceivedRequest) -> F,
    ) -> HandlerFuture
    where
        F: Future<Output = Result<Response, Status>> + Send + 'static,
    {
        let is_lazy = self.detaches_lazily(&request.context);
        if is_lazy {
            request.context.ignore_deadline();
        } else {
            request.context = request.context.fork(None);
        }

        let context = request.context.clone();
        let call = self.detached.register(route, &self.admission, Box::pin(run(request)));
        Box::pin(if is_lazy { call.run_in_place(context) } else { call.run_in_task(context) })
    }

    /// Returns whether there can be retries of keyed calls that no other server can answer.
    pub(crate) fn has_exclusive_records(&self) -> bool {
        self.has_keyed_calls.get().is_some() && !self.cache.records.is_shared()
    }
}

/// Appends the [`ErrorDetails`] to an error of the method. Layers and records get the error without them.
fn add_error_details(response: &mut Response, layout: &MethodLayout, context: &Context) {
    if response.kind == ResponseKind::Ok {
        return;
    }

    let read_status = || layout.http_status.get()?(&layout.err, &response.payload);
    let http_status = catch_unwind(AssertUnwindSafe(read_status)).ok().flatten();
    let executed = match &*context.response_extras() {
        extras if !extras.is_not_executed => Executed::Yes,
        extras if extras.follows_unknown_run => Executed::Unknown,
        _ => Executed::No,
    };
    let details = ErrorDetails { http_status, executed };
    response.payload = details.append_to(std::mem::take(&mut response.payload));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::CallHead;

    fn size_of_result<A, B, T>(_: impl Fn(&A, B) -> Result<T, Status>) -> usize {
        size_of::<T>()
    }

    #[test]
    fn the_values_of_a_call_stay_small() {
        let sizes = [
            ("head", size_of::<CallHead>(), 120),
            ("context", size_of::<Context>(), 32),
            ("request", size_of::<ReceivedRequest>(), 280),
            ("future", size_of_result(RequestDispatcher::dispatch), 344),
        ];
        assert!(sizes.iter().all(|(_, bytes, bytes_max)| bytes <= bytes_max), "{sizes:?}");
    }
}

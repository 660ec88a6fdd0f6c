//! Passes a received call through the checks of the server, and on to its handler.
//!
//! The order is a security rule, which `tests/check_order.rs` pins:
//!
//! | | step | where |
//! |---|---|---|
//! | 1 | the caller that a gateway names is verified | `call/gateways.rs`, before the dispatcher |
//! | 2 | the access rules can deny the call | [`RequestDispatcher::dispatch`] |
//! | 3 | the layers of `layer` can reject it. If it has arrived without an identity, the access rules then apply again | `layers/` |
//! | 4 | its version is checked, and it waits for a permit, unless it is a keyed retry with a record | [`queue`] |
//! | 5 | the layers of `layer_once` can reject it | `layers/` |
//! | 6 | a keyed retry gets its recorded response, and any other call runs | [`launcher`] |
//!
//! A client that step 2 or 3 rejects therefore gets no signature of a method, no place in the queue, and no recorded response. If a
//! layer rejects it only for lack of room, it can learn whether its own request has a record: see `layers/keyed.rs` and
//! `layers/queries.rs`.
//!
//! The `status` of a durable method runs nothing, and gets its reply after step 3.
//!
//! This is the path of an ordinary call. Calls with another [`Purpose`] only exchange facts about keyed requests, and leave it early.

mod launcher;
mod purpose;
mod queue;

use std::{
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    task::{Poll, ready},
};

use tokio::time::Instant;
use uuid::Uuid;

use self::{launcher::Launcher, purpose::Purpose, queue::CallQueue};
#[cfg(feature = "tower")]
use super::layers::{self, LayerStack};
use super::{
    admission::Admission,
    call::{detached::DetachedCalls, execution::poll_or_catch_panic, gateways::TrustedGateways},
    durable::{DurableCalls, continue_requests, count_requests, development_store, sweep_requests},
    full_limits::OpenConnections,
    keyed::{
        KeyedCalls,
        handover::{reply_from_memory, reply_to_query, reply_to_report},
        lookup::reply_to_lookup,
    },
    routing::{
        handler::{HandlerFuture, ReceivedRequest},
        resumable::{DrainCutoff, drain_cutoff},
        route::Route,
        router::Router,
    },
    settings::ServerSettings,
};
use crate::{
    base::{Executed, ResponseKind, Status},
    call::{Context, DrainNotice, Response},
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
    pub(crate) gateways: Arc<TrustedGateways>,
    /// The layers of `ServerBuilder::layer`, if the server has any. They pass their calls to `queue`.
    #[cfg(feature = "tower")]
    layers: Option<Arc<LayerStack>>,
    /// Whether the server has layers of either kind.
    has_layers: bool,
    queue: Arc<CallQueue>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) keyed: Arc<KeyedCalls>,
    pub(crate) detached: Arc<DetachedCalls>,
    durable: Arc<DurableCalls>,
    pub(crate) connections: OpenConnections,
    pub(crate) limits: Limits,
    pub(crate) compression: bool,
    pub(crate) methods: MethodVersions,
    /// The id that the server announces on each connection.
    process_id: Uuid,
}

/// Starts a call of one [`Purpose`] in its task. Takes the dispatcher, so that a running call does not keep all services alive.
type Start = fn(Arc<RequestDispatcher>, &Arc<Route>, ReceivedRequest) -> Result<HandlerFuture, Status>;

/// The progress of a dispatched call.
#[expect(
    clippy::large_enum_variant,
    reason = "each call starts as the large one, and a box would cost an allocation"
)]
enum Stage {
    Received(Start, Arc<RequestDispatcher>, ReceivedRequest),
    Started(HandlerFuture),
    Ended,
}

impl RequestDispatcher {
    pub(crate) fn new(router: Router, settings: ServerSettings, started_at: std::time::Instant) -> Arc<Self> {
        let admission = settings.admission();
        let has_layers = settings.has_layers();
        let connections = OpenConnections::new(settings.total_connections_max());
        let gateways = Arc::new(settings.gateways);

        router.resolve_access_rules(gateways.on_behalf.as_deref().unwrap_or_default(), &gateways.nodes());
        router.pass_worker_to_routes();
        settings.method_limits.apply(&router, &admission);

        let methods = router.method_versions().with_full_protocol(true).with_on_behalf(true);
        let methods = methods.with_cluster(settings.cluster_name.as_deref());

        let store = settings.store.or_else(|| development_store(&router, settings.cache, started_at));
        let cache = IdempotencyCache::new(settings.cache, store, started_at);
        settings.keyed_gauge.set_records(&cache.records);
        let keyed =
            Arc::new(KeyedCalls::new(cache, Arc::clone(&gateways), Arc::clone(&admission), settings.node));

        // Each part holds the one that follows it, so the path is built from its end.
        let detached = Arc::new(DetachedCalls::new(Arc::clone(&admission), has_layers));
        let durable = Arc::new(DurableCalls::new(
            Arc::clone(&keyed),
            Arc::clone(&detached),
            settings.durable_host,
            settings.limits.calls_max,
        ));
        settings.operator_methods.start(&durable, &router);
        let launcher = Launcher::new(Arc::clone(&keyed), Arc::clone(&detached), Arc::clone(&durable));
        let queue = CallQueue::new(Arc::clone(&admission), Arc::clone(&keyed), launcher);
        #[cfg(feature = "tower")]
        let queue = queue.with_once_layers(settings.once_layers, &detached);
        let queue = Arc::new(queue);

        Arc::new(Self {
            router,
            gateways,
            #[cfg(feature = "tower")]
            layers: settings.layers.build(&keyed, &detached, {
                let queue = Arc::clone(&queue);
                move |route, request| queue.enter(route, request)
            }),
            has_layers,
            queue,
            admission,
            keyed,
            detached,
            durable,
            connections,
            limits: settings.limits,
            compression: settings.compression,
            methods,
            process_id: Uuid::new_v4(),
        })
    }

    /// Finds the method of a call, and checks the access rules. Returns the future that runs the call, or the status that ends it:
    /// a rejection, or the reply to a query or a report.
    ///
    /// Only the future runs code of the user, so it needs its own task. Dropping it cancels the call, and detaches a write
    /// that has started.
    pub(super) fn dispatch(
        self: &Arc<Self>,
        request: ReceivedRequest,
    ) -> Result<impl Future<Output = Result<Response, Status>> + Send + Unpin + use<>, Status> {
        let context = &request.context;
        let Some(purpose) = Purpose::of(context, &self.router) else {
            let method = context.head().method;
            return Err(self.router.unknown_method_error(method, context.identity(), self.has_layers));
        };

        let (route, start): (_, Start) = match purpose {
            Purpose::Ordinary(route) => {
                route.authorize(context.identity())?;
                (route, Self::start_ordinary)
            }
            Purpose::Query(route) => {
                route.authorize(context.identity())?;

                // Most queries need no task.
                if !self.has_layers
                    && let Some(reply) = reply_from_memory(&self.keyed, route, context)
                {
                    return Err(reply);
                }
                (route, Self::start_query)
            }
            // The access rules apply to its HTTP client, after its sender was verified.
            Purpose::Lookup(route) => (route, Self::start_lookup),
            Purpose::Report => return Err(reply_to_report(&self.keyed, context)),
        };

        Ok(Arc::clone(self).run(Arc::clone(route), request, start))
    }

    /// Passes a call to the layers, or to the queue.
    fn start_ordinary(
        self: Arc<Self>,
        route: &Arc<Route>,
        mut request: ReceivedRequest,
    ) -> Result<HandlerFuture, Status> {
        // Records need the whole response.
        let is_async = route.method.is_some_and(|method| !method.descriptor.blocking);
        request.response_codecs.attachments &= is_async && route.idempotency != Idempotency::Keyed;

        #[cfg(feature = "tower")]
        if let Some(stack) = &self.layers {
            return Ok(layers::call(stack, route, request));
        }
        self.queue.enter(route, request)
    }

    /// Passes a query to the layers, or replies to it. It skips the queue: it runs nothing, and the records of a method do not
    /// depend on its version.
    fn start_query(
        self: Arc<Self>,
        route: &Arc<Route>,
        request: ReceivedRequest,
    ) -> Result<HandlerFuture, Status> {
        #[cfg(feature = "tower")]
        if let Some(stack) = &self.layers {
            return Ok(layers::query(stack, route, request));
        }
        reply_to_query(&self.keyed, route, &request.context)
    }

    /// Replies to a lookup. It skips the layers, which would take its sender for the caller.
    fn start_lookup(
        self: Arc<Self>,
        route: &Arc<Route>,
        request: ReceivedRequest,
    ) -> Result<HandlerFuture, Status> {
        Ok(Box::pin(reply_to_lookup(Arc::clone(&self.keyed), Arc::clone(route), request.context)))
    }

    /// Returns the future of a call. Its first poll calls `start`, and a panic fails only this call.
    #[inline]
    fn run(
        self: Arc<Self>,
        route: Arc<Route>,
        mut request: ReceivedRequest,
        start: Start,
    ) -> impl Future<Output = Result<Response, Status>> + Send + Unpin {
        request.context.set_method_priority(route.method.and_then(|method| method.descriptor.priority));
        let plain_call = request.payload.starts_with(plain_json::PREFIX).then(|| request.context.clone());

        // An `async` block would have room for several copies of the request, and tokio copies the future of a task about eight times.
        let mut stage = Stage::Received(start, self, request);
        poll_fn(move |cx| {
            let mut response = ready!(poll_or_catch_panic(&route.name, || {
                let mut running = match std::mem::replace(&mut stage, Stage::Ended) {
                    Stage::Received(start, dispatcher, request) => start(dispatcher, &route, request)?,
                    Stage::Started(running) => running,
                    Stage::Ended => unreachable!("the call is not polled after its end"),
                };

                let poll = running.as_mut().poll(cx);
                if poll.is_pending() {
                    stage = Stage::Started(running);
                }
                poll
            }))?;

            if let (Some(context), Some(layout)) = (&plain_call, route.method) {
                add_error_details(&mut response, layout, context);
            }
            Poll::Ready(Ok(response))
        })
    }

    /// Starts to measure a call that has arrived at `now`.
    #[inline]
    pub(super) fn measure_call(&self, context: Context, now: Instant) -> ServedCall {
        let method = context.head().method;
        let errors = self.router.find(method).map(|route| route.errors_of(method));
        ServedCall::new(errors.unwrap_or(&self.router.unknown_method_errors), context, now)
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

    /// Returns the ids for the hello of a new connection.
    pub(crate) fn ids(&self) -> ServerIds {
        ServerIds { process: self.process_id, records: self.keyed.cache.records.records_id() }
    }

    /// Returns the methods for the hello of a new connection.
    pub(crate) fn methods_for_hello(&self) -> MethodVersions {
        self.keyed.describe_records(self.methods.clone().with_on_behalf(self.gateways.on_behalf.is_some()))
    }

    /// Checks the health of the store while the future is polled.
    pub(crate) fn monitor_store(&self) -> impl Future<Output = std::convert::Infallible> + Send + use<> {
        let cache = Arc::clone(&self.keyed.cache);
        async move { cache.records.monitor_store().await }
    }

    /// Continues, counts and sweeps the requests of the durable methods while the future is polled.
    pub(crate) fn continue_requests(
        &self,
        drain_notice: Option<DrainNotice>,
    ) -> impl Future<Output = std::convert::Infallible> + Send + use<> {
        let routes = Vec::from_iter(self.router.durable_routes().cloned());
        let names = routes.iter().map(|route| route.name.to_string()).collect();
        let has_routes = !routes.is_empty();

        let runner = continue_requests(Arc::clone(&self.durable), routes, drain_notice);
        let census = count_requests(Arc::clone(&self.durable), names);
        let sweep = sweep_requests(Arc::clone(&self.durable), has_routes);
        async {
            tokio::select! {
                biased;
                never = runner => never,
                never = census => never,
                never = sweep => never,
            }
        }
    }
}

impl Drop for RequestDispatcher {
    fn drop(&mut self) {
        self.detached.stop();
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

//! The client for calls to the workers of a registry.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use rpcnet::{
    CallError, CallInvoker, CallOptions, Identity, MethodLayout, Request, Response, ServerHandle, Status,
    layer::BearerLayer,
    metrics::CallTimer,
    workspace::{Codecs, Destination, SentRequests, UntypedCall},
};
use tokio::time::Instant;

use super::{
    attempt::with_token,
    broadcast::Broadcast,
    call::ClientShared,
    call_report::{CallReport, ReportCallback},
    driver::Driver,
    hedge::Hedge,
    methods::Methods,
    own_components::{OwnComponents, Target},
    own_server::{DrainingServer, OwnServer},
    settings::{CallPolicy, Resilience},
    status_reader::StatusReader,
};
use crate::{
    balance::hash_key,
    base::NodeId,
    registry::{Selector, SelectorError, Worker, WorkerRegistry},
    status::Survey,
};

/// A client that sends each call to one of the workers of a registry, and retries it on another worker where that is safe.
///
/// ```no_run
/// # use rpcnet::prelude::*;
/// # use rpcnet_cluster::{ClusterMembership, LoadBalancing, ResilientClient, WorkerRegistry};
/// # #[rpc_trait]
/// # trait Orders {
/// #     #[rpc(idempotent)]
/// #     async fn cancel(&self, order: u64) -> rpcnet::Result<()>;
/// # }
/// # async fn example(cluster: ClusterMembership) -> Result<(), Box<dyn std::error::Error>> {
/// let registry = WorkerRegistry::new(&cluster, LoadBalancing::default());
/// let client = ResilientClient::new(registry).select("role=worker")?;
/// let orders = OrdersClient::new(client); // any generated client
/// orders.cancel(17).await?;
/// # Ok(()) }
/// ```
///
/// The defaults suit most services. Mark the methods that may run twice with `#[rpc(read)]` or `#[rpc(idempotent)]`, and
/// other methods that must be retried with `#[rpc(keyed)]`.
///
/// Cheap to clone. Each method has its own retry budget, hedging budget and throttle. Clones and derived clients share them
/// if they select the same workers. All clients of a registry share its connections and the health of its workers.
///
/// # Settings
///
/// Each method returns a new client with the setting and leaves the original unchanged.
///
/// | method | default | sets |
/// |---|---|---|
/// | [`select`](Self::select) | all workers | the workers, by their tags |
/// | [`with`](Self::with) | 10 s timeout | the [`CallOptions`], such as the timeout of the whole call |
/// | [`attempts_max`](Self::attempts_max) | 3 | the attempts of a call |
/// | [`ready_timeout`](Self::ready_timeout) | 2 s | the wait while no worker is available |
/// | [`hedge`](Self::hedge) | methods with `#[rpc(hedge)]` | when a slow call is also sent to a second worker |
/// | [`load_max`](Self::load_max) | no limit | the load at which calls are rejected |
/// | [`affinity`](Self::affinity) | none | a key whose calls go to the same worker |
/// | [`resilience`](Self::resilience) | [`Resilience::default`] | backoff, retry budget and throttling |
/// | [`on_call_report`](Self::on_call_report) | none | a function that gets a report of each call |
///
/// # Retries
///
/// | failure | `read`, `idempotent` | keyed | other methods |
/// |---|---|---|---|
/// | the worker is unreachable or shuts down | another worker | another worker | another worker |
/// | the worker rejected the call as overloaded | another worker | another worker | another worker |
/// | the worker lacks the method | another worker | another worker | another worker |
/// | the worker cannot decode the arguments | another worker | no retry | another worker |
/// | the worker denies access, or the request exceeds its limit | another worker | another worker | another worker |
/// | the connection was lost | another worker | the same process | no retry: [`CallError::OutcomeUnknown`] |
/// | the handler panicked | another worker | no retry | no retry |
/// | the method returned an error | no retry | no retry | no retry |
///
/// The first retry starts immediately if there is a worker that the call has not tried. Each further retry waits for a
/// random time of up to 50 ms, doubled each time, at most 2 s. A worker is tried again only after all others.
///
/// The retries and hedges of a method are limited to 20 % of its calls of the last 10 s, plus 3 per second. Above that
/// limit, the client returns the error of the last attempt, and its message contains `retry_budget_exhausted`.
///
/// If all tried workers refuse a call because of its arguments, its size or its credentials, refused calls with this method
/// and token are not retried for 10 s, or until one is accepted.
///
/// A worker that lacks a method gets no further calls to it until it restarts. Such attempts do not count against
/// `attempts_max` or the limit for retries.
///
/// A call with streams is retried only until the method has responded, and only if it has sent at most 512 KiB of its stream.
/// If its response stream breaks later, a generated client continues it with a new call if the method has `#[rpc(resume = "…")]`.
///
/// # Deadlines
///
/// The timeout covers the whole call with all its attempts. Default: 10 s, or the remaining time of the call whose handler
/// makes this one. Calls with streams have no default timeout.
///
/// Each attempt can run until this deadline. Connecting may take half of the remaining time, at most 1 s.
///
/// # Backups
///
/// An idempotent call without a response after half of its time gets a backup attempt if its worker does not reply to a ping,
/// or if it has taken twice as long as a slow call of the method. Backups count as retries, and
/// `#[rpc(no_backup)]` turns them off.
///
/// The first success of any attempt is the result. An error ends the call only when no other attempt is running, and it is the
/// error that the call would have had without its backup or hedge.
///
/// A write, which is any method without `#[rpc(read)]`, returns only after the workers have cancelled its other attempts, or
/// have not replied to a ping for 1 s or a fifth of the timeout. A write with `no_cancel` or `blocking` gets no backup and no
/// hedge. After a lost connection, it is retried only if its process cannot be reached.
///
/// # Selection of the worker
///
/// The strategy of the registry's [`Balancer`](crate::Balancer) selects among the workers that match the selector and may have
/// the method. The client prefers healthy ones that the call has not tried. Without a shared store, the request id of a keyed
/// call selects its worker. The page "Selection, retries and ejection" of the book has the order of all conditions.
///
/// A call with `#[rpc(route = "…")]` goes to the worker of its key. Its retries stay there too, and it is never hedged.
///
/// A worker is ejected:
///
/// | cause | from | for |
/// |---|---|---|
/// | connecting failed | all calls | 100 ms, doubled each time, at most 10 s |
/// | a method fails clearly more often than on other workers, or hangs | the calls of this method | see [`Ejection`](crate::Ejection) |
///
/// # Hedging
///
/// A hedged call is sent to a second worker if the first one takes long. The first successful response is used, and the
/// other attempt is cancelled. "Long" is the 95th percentile of the method's response times in the last 30 s, once 100 of
/// them are known, or the time set by [`hedge`](Self::hedge).
///
/// Hedges are limited to 5 % of the responses, with up to 10 saved up. Hedging pauses for at least 1 s after a worker was
/// overloaded, and while more than half of the workers are ejected.
///
/// # Keyed calls
///
/// A keyed call that may have run is retried only on the process that may have run it, because this process has stored the
/// result. This also applies when your program repeats the call with the same request id; the clients of a registry know
/// their last 65 536 ids.
///
/// If this process has stopped, or is unreachable for [`ready_timeout`](Self::ready_timeout), the call goes to another
/// worker. Unless that worker shares the idempotency store, it rejects the call, which then fails as
/// [`OutcomeUnknown`](CallError::OutcomeUnknown) instead of running twice.
///
/// # Diagnosis
///
/// - The error of a failed call lists its attempts: see [`FailedAttempts`](crate::FailedAttempts).
/// - Each call has a tracing span with the target `rpcnet::span` and the level `debug`, with a span for each attempt.
/// - [`call_with_report`](Self::call_with_report) and [`on_call_report`](Self::on_call_report) return a [`CallReport`], also
///   for successful calls.
#[derive(Debug, Clone)]
pub struct ResilientClient {
    shared: Arc<ClientShared>,
    options: CallOptions,
    policy: CallPolicy,
    report_callback: Option<ReportCallback>,
    own_server: Arc<OwnServer>,
    /// It is not in `options`, because the metadata of a call replaces theirs, and `Debug` prints it.
    token: Option<BearerLayer>,
    /// Whether the program has set `policy.ready_timeout`.
    has_own_ready_timeout: bool,
}

impl ResilientClient {
    /// The default of [`ready_timeout`](Self::ready_timeout): 2 s. A node that has just joined knows the other members by
    /// then.
    pub const READY_TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);

    /// The default of [`attempts_max`](Self::attempts_max): 3. After two failures on different workers, a fourth attempt
    /// rarely succeeds.
    pub const ATTEMPTS_MAX_DEFAULT: u32 = 3;

    const POLICY_DEFAULT: CallPolicy = CallPolicy {
        ready_timeout: Self::READY_TIMEOUT_DEFAULT,
        attempts_max: Self::ATTEMPTS_MAX_DEFAULT,
        hedge: None,
        load_max: None,
        affinity: None,
    };

    /// Creates a client for all workers of the registry.
    pub fn new(registry: WorkerRegistry) -> Self {
        let shared = ClientShared::new(registry, None, Arc::new(Methods::new(Resilience::default())));
        let (options, policy) = (CallOptions::new(), Self::POLICY_DEFAULT);
        Self {
            shared: Arc::new(shared),
            options,
            policy,
            report_callback: None,
            own_server: Arc::default(),
            token: None,
            has_own_ready_timeout: false,
        }
    }

    /// Returns a client for the workers whose tags match `selector`, for example `role=worker,zone in (eu-1, eu-2)`. See
    /// [`Selector`](crate::Selector) for the syntax. The selector replaces that of this client: to narrow a selection, join the
    /// conditions with a comma.
    ///
    /// Clients that are derived from one client share their budgets and throttles while the same workers match their selectors.
    ///
    /// # Errors
    ///
    /// Returns an error with the position of the first syntax error if the selector is invalid.
    pub fn select(&self, selector: &str) -> Result<Self, SelectorError> {
        let parsed: Selector = selector.parse()?;
        if parsed.negates_quoted_word() {
            tracing::warn!(
                selector,
                "the selector may exclude no worker: quotes are part of the word; remove them"
            );
        }

        self.registry().status().record_selector(&parsed);
        Ok(self.with_shared(Some(parsed), Arc::clone(&self.shared.methods)))
    }

    /// Sets how long a call waits while there is no worker or none can be reached, within the deadline of the call. Default:
    /// [`READY_TIMEOUT_DEFAULT`](Self::READY_TIMEOUT_DEFAULT).
    #[must_use]
    pub fn ready_timeout(&self, timeout: Duration) -> Self {
        Self { has_own_ready_timeout: true, ..self.with_policy(|policy| policy.ready_timeout = timeout) }
    }

    /// Sets the maximum number of attempts per call, including the first one and hedges; at least 1. Default:
    /// [`ATTEMPTS_MAX_DEFAULT`](Self::ATTEMPTS_MAX_DEFAULT). Attempts at a worker that is unreachable, full, draining or lacks the
    /// method do not count.
    #[must_use]
    pub fn attempts_max(&self, attempts: u32) -> Self {
        self.with_policy(|policy| policy.attempts_max = attempts.max(1))
    }

    /// Sets when a call is also sent to a second worker. The first success is used and the other attempt is cancelled.
    /// Default: [`Hedge::AtP95`] for methods marked with `#[rpc(hedge)]`, never for others.
    ///
    /// Only calls that may run twice are hedged: methods marked with `#[rpc(read)]` or `#[rpc(idempotent)]`, and untyped calls with
    /// [`CallOptions::idempotent`]. Calls with streams, and writes with `no_cancel` or `blocking`, are not hedged.
    ///
    /// ```
    /// # use rpcnet_cluster::{Hedge, ResilientClient};
    /// # use std::time::Duration;
    /// # fn example(client: ResilientClient) {
    /// let client = client.hedge(Hedge::After(Duration::from_millis(20)));
    /// # }
    /// ```
    #[must_use]
    pub fn hedge(&self, hedge: Hedge) -> Self {
        self.with_policy(|policy| policy.hedge = Some(hedge))
    }

    /// Rejects calls while all workers are busy: a worker gets a call only if this process has fewer calls in flight to it than
    /// `load` times its [capacity](crate::ClusterMembershipBuilder::capacity) (0.8 keeps 20 % free). If no worker qualifies, the
    /// call fails at once with [`Overloaded`](rpcnet::Reason::Overloaded) instead of making the attempt.
    ///
    /// No effect for workers without a capacity. An idle worker always gets the call.
    #[must_use]
    pub fn load_max(&self, load: f64) -> Self {
        self.with_policy(|policy| policy.load_max = Some(load.max(0.0)))
    }

    /// Sets the key of the calls, such as a user name. With [`LoadBalancing::Consistent`](crate::LoadBalancing::Consistent), the
    /// clients of one zone send a key to the same worker while it is healthy and not overloaded. Other strategies ignore it, with one
    /// warning. The key is not sent to the worker. For state in memory, use `#[rpc(route = "…")]` instead.
    ///
    /// ```
    /// # use rpcnet_cluster::ResilientClient;
    /// # async fn example(client: ResilientClient) -> Result<(), rpcnet::CallError> {
    /// client.affinity("user-17").call("cart", "").await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn affinity(&self, key: impl AsRef<[u8]>) -> Self {
        if !self.registry().balancer().uses_keys() {
            self.shared.methods.warn_of_ignored_affinity("the strategy is not `Consistent`");
        }
        self.with_policy(|policy| policy.affinity = Some(hash_key(key.as_ref())))
    }

    /// Sets the retry, backoff and throttling settings. Default: [`Resilience::default`].
    ///
    /// The returned client has its own retry budgets, hedging budgets and throttles.
    #[must_use]
    pub fn resilience(&self, settings: Resilience) -> Self {
        self.with_shared(self.shared.selection.selector().cloned(), Arc::new(Methods::new(settings)))
    }

    /// Returns a client with the same settings and its own budgets and throttle, for `rpcnet-http`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_own_budgets(&self) -> Self {
        // New HTTP calls must not reach a draining server, nor get the permissions of the token.
        Self { own_server: Arc::default(), token: None, ..self.resilience(self.shared.methods.settings) }
    }

    /// Adds a token to each call. For `rpcnet-app`.
    #[doc(hidden)]
    pub fn set_token(&mut self, token: Option<BearerLayer>) {
        self.token = token;
    }

    /// Returns whether the node is a worker of the registry, and matches the selector. For `rpcnet-http`.
    #[doc(hidden)]
    pub fn selects(&self, node: NodeId) -> bool {
        let snapshot = self.registry().snapshot();

        let worker = snapshot.workers.iter().find(|worker| worker.id == node);
        worker.is_some_and(|worker| self.shared.selection.selects(worker))
    }

    /// Sets options for all calls, such as the timeout. Options that a call sets itself have priority.
    #[must_use]
    pub fn with(&self, options: CallOptions) -> Self {
        Self { options: options.or(&self.options), ..self.clone() }
    }

    /// Returns the registry.
    pub fn registry(&self) -> &WorkerRegistry {
        &self.shared.registry
    }

    /// Calls a method by name, with encoded arguments and response.
    ///
    /// The call is retried like a method without attributes. To allow more retries, set [`CallOptions::idempotent`] with
    /// [`with`](Self::with).
    ///
    /// # Errors
    ///
    /// See [`CallError`]. [`FailedAttempts::from_status`](crate::FailedAttempts::from_status) returns the attempts of a
    /// failed call.
    pub async fn call(&self, name: &str, payload: impl Into<Bytes>) -> Result<Bytes, CallError> {
        let request = Request::untyped(name, payload, self.options.clone());
        let response = UntypedCall::start(self, &request).run(|| self.invoke(request)).await?;
        response.into_result()
    }

    /// Calls a method like [`call`](Self::call) and also returns a report of its attempts.
    ///
    /// ```no_run
    /// # async fn example(client: rpcnet_cluster::ResilientClient) {
    /// let (result, report) = client.call_with_report("compute", vec![1, 2, 3]).await;
    /// println!("{report}");
    /// for attempt in &report.attempts {
    ///     println!("{} at {} after {:?}: {:?}", attempt.label, attempt.addr, attempt.started_after, attempt.end);
    /// }
    /// # }
    /// ```
    pub async fn call_with_report(
        &self,
        name: &str,
        payload: impl Into<Bytes>,
    ) -> (Result<Bytes, CallError>, CallReport) {
        let request = Request::untyped(name, payload, self.options.clone());
        let (outcome, report) =
            UntypedCall::start(self, &request).run_with(|| self.run_with_report(request)).await;
        let result = outcome.map_err(CallError::from).and_then(Response::into_result);
        (result, report)
    }

    /// Sets a function that gets a report of each call, including calls of generated clients.
    ///
    /// The function runs before the call returns, so it should be fast. A call that is dropped before it completes has no
    /// report.
    ///
    /// ```no_run
    /// # use rpcnet_cluster::ResilientClient;
    /// # fn example(client: ResilientClient) {
    /// let client = client.on_call_report(|report| {
    ///     if report.attempts.len() > 1 {
    ///         println!("{report}");
    ///     }
    /// });
    /// # }
    /// ```
    #[must_use]
    pub fn on_call_report(&self, callback: impl Fn(&CallReport) + Send + Sync + 'static) -> Self {
        Self { report_callback: Some(ReportCallback(Arc::new(callback))), ..self.clone() }
    }

    /// Runs `call` once for each worker that matches `selector`, for example to invalidate a cache. Await the returned
    /// [`Broadcast`] to get one result per worker, sorted by node id.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use rpcnet::prelude::*;
    /// # use rpcnet_cluster::prelude::*;
    /// #[rpc_trait]
    /// trait Cache {
    ///     async fn invalidate(&self, key: String) -> rpcnet::Result<()>;
    /// }
    /// # struct EmptyCache;
    /// # impl Cache for EmptyCache {
    /// #     async fn invalidate(&self, _: String) -> rpcnet::Result<()> { Ok(()) }
    /// # }
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let server = Server::builder().service(CacheServer::new(EmptyCache)).bind("127.0.0.1:0").await?;
    /// # let registry = WorkerRegistry::static_list([server.local_addr().to_string()]).tag("role", "cache").build();
    /// # tokio::spawn(server.serve());
    /// # let client = ResilientClient::new(registry);
    ///
    /// let results = client
    ///     .broadcast("role=cache", |worker| async { CacheClient::new(worker).invalidate("user-17".into()).await })?
    ///     .timeout(Duration::from_secs(2))
    ///     .await;
    /// for (worker, result) in &results {
    ///     if let Err(error) = result {
    ///         eprintln!("{worker} may still have the old value: {error}");
    ///     }
    /// }
    /// # assert!(matches!(results[..], [(_, Ok(()))]));
    /// # Ok(()) }
    /// ```
    ///
    /// **Delivery is at most once, and nothing is stored.** Calls are not retried. A worker that joins later, or that the
    /// cluster has marked as failed, gets no call and has no result. If each worker must get each message, use a durable log
    /// such as NATS JetStream, Kafka or Redis Streams.
    ///
    /// `call` runs after the connection is open. If connecting fails, the result is [`Reason::ConnectFailed`](rpcnet::Reason::ConnectFailed). Workers that lead
    /// to the same server process count as one, and have one result.
    ///
    /// The workers must also match the client's own [selector](Self::select). Ejected and suspected workers are included, and
    /// draining ones are not. The result for an `App` that is still starting is [`Draining`](rpcnet::Reason::Draining). If all matching workers
    /// are starting, or none matches, the broadcast first waits for up to [`ready_timeout`](Self::ready_timeout). The DNS
    /// names of a [static list](crate::WorkerRegistry::static_list) are resolved first, for at most 1 s.
    ///
    /// The calls have the client's [options](Self::with), such as its metadata. Dropping the future cancels them. A keyed
    /// method needs a different request id for each worker.
    ///
    /// # Errors
    ///
    /// Returns an error if the selector is invalid.
    pub fn broadcast<F, Fut, T, E>(&self, selector: &str, call: F) -> Result<Broadcast<'_, F>, SelectorError>
    where
        F: FnMut(Worker) -> Fut,
        Fut: Future<Output = Result<T, CallError<E>>>,
    {
        Ok(Broadcast::new(
            &self.shared,
            &self.options,
            self.token.as_ref(),
            self.policy.ready_timeout,
            selector.parse()?,
            call,
        ))
    }

    /// Lets this client, and those that are derived from it, call the server of this process during its drain. For `rpcnet-app`.
    #[doc(hidden)]
    pub fn use_draining_server(
        &self,
        handle: ServerHandle,
        identity: Option<Identity>,
        other_servers: Weak<()>,
    ) {
        self.own_server.identity.get_or_init(|| identity);
        self.own_server.draining.get_or_init(|| DrainingServer { handle, other_servers });
    }

    /// Lets this client, and those that are derived from it, call the components of this process while it starts and stops. For
    /// `rpcnet-app`.
    #[doc(hidden)]
    pub fn use_own_components(&self, components: Arc<OwnComponents>, identity: Option<Identity>) {
        self.own_server.identity.get_or_init(|| identity);
        self.own_server.components.get_or_init(|| components);
    }

    /// Follows the calls of a service or method to the deepest one that fails or is slow, and returns the text of `rpcnet why`.
    ///
    /// Counts the calls of up to 128 workers for 1 to 10 s, so the service must get calls meanwhile. The access rules of the workers must
    /// allow this client to call `rpcnet/status`. The text is for people, and can change.
    ///
    /// ```no_run
    /// # async fn example(client: rpcnet_cluster::ResilientClient) {
    /// println!("{}", client.why("Checkout").await);
    /// # }
    /// ```
    pub async fn why(&self, name: &str) -> String {
        let reader = self.status_reader();
        Survey::follow(name, || reader.read()).await.to_string()
    }

    /// Returns a reader with the credentials of this client. For `rpcnet-http`.
    #[doc(hidden)]
    pub fn status_reader(&self) -> StatusReader {
        StatusReader::new(self.shared.registry.clone(), self.complete(CallOptions::new()))
    }

    async fn run_with_report(&self, mut request: Request) -> (Result<Response, Status>, CallReport) {
        let now = Instant::now();
        let mut timer = self.start_call(&mut request, now);

        let mut call = self.new_call(&mut request, now, true);
        let mut result = call.run().await;
        timer.finish_and_watch(&mut result);

        let report = call.into_report(result.as_ref().err());
        (result, report)
    }

    async fn run_and_report(
        &self,
        ReportCallback(callback): &ReportCallback,
        request: Request,
    ) -> Result<Response, Status> {
        let (result, report) = self.run_with_report(request).await;
        callback(&report);
        result
    }

    /// Runs a call of a worker that is starting or draining.
    async fn run_with_own_server(&self, mut request: Request) -> Result<Response, Status> {
        let (shared, own_server) = (&*self.shared, &*self.own_server);
        request.options = self.complete(std::mem::take(&mut request.options));

        if let Some(server) = own_server.only_worker(shared, &request) {
            return own_server.invoke_draining(shared, server, request).await;
        }

        let Some(components) = own_server.components.get() else { return self.run_in_cluster(request).await };

        // The components of a system start together, and each can have to load its data first.
        let mut client = self.clone();
        if components.is_starting() && !self.has_own_ready_timeout {
            client.policy.ready_timeout = CallOptions::TIMEOUT_DEFAULT;
        }

        match components.wait_for_target(shared, &mut request, client.policy.ready_timeout).await? {
            Target::Own(instance) => own_server.invoke_component(shared, components, instance, request).await,
            // A request stream can be read only once.
            Target::ClusterBefore(instance) if request.items.is_none() => {
                let deadline = request.deadline(Instant::now().into_std()).map(Instant::from_std);
                let failure = match client.run_in_cluster(request.clone_without_items()).await {
                    Err(failure) if components.can_take_over(shared, &request, &failure).await => failure,
                    result => return result,
                };

                match deadline.map(|deadline| deadline - Instant::now()) {
                    Some(Duration::ZERO) => return Err(failure),
                    Some(time_left) => request.options = request.options.timeout(time_left),
                    None => {}
                }
                own_server.invoke_component(shared, components, instance, request).await
            }
            _ => client.run_in_cluster(request).await,
        }
    }

    async fn run_in_cluster(&self, request: Request) -> Result<Response, Status> {
        match &self.report_callback {
            Some(callback) => self.run_and_report(callback, request).await,
            None => self.run_with_report(request).await.0,
        }
    }

    /// Creates a call with the options of this client.
    #[inline]
    fn start_call(&self, request: &mut Request, now: Instant) -> CallTimer {
        request.options = self.complete(std::mem::take(&mut request.options));
        CallTimer::start(request, now)
    }

    #[inline]
    fn new_call<'a>(&'a self, request: &'a mut Request, now: Instant, is_reported: bool) -> Driver<'a> {
        Driver::new(&self.shared, request, now, &self.policy, is_reported)
    }

    /// Adds the options and the token of this client to those of a call.
    #[inline]
    fn complete(&self, options: CallOptions) -> CallOptions {
        with_token(options.or(&self.options), self.token.as_ref())
    }

    fn with_policy(&self, change: impl FnOnce(&mut CallPolicy)) -> Self {
        let mut client = self.clone();
        change(&mut client.policy);
        client
    }

    fn with_shared(&self, selector: Option<Selector>, methods: Arc<Methods>) -> Self {
        let shared = ClientShared::new(self.shared.registry.clone(), selector, methods);
        Self { shared: Arc::new(shared), ..self.clone() }
    }
}

impl CallInvoker for ResilientClient {
    #[expect(
        clippy::manual_async_fn,
        reason = "the future of an `async fn` would reserve memory for the request twice"
    )]
    #[inline]
    fn invoke(&self, mut request: Request) -> impl Future<Output = Result<Response, Status>> + Send {
        async move {
            if self.own_server.is_used() {
                return Box::pin(self.run_with_own_server(request)).await;
            }
            if let Some(callback) = &self.report_callback {
                // Boxed, because most clients have no callback.
                return Box::pin(self.run_and_report(callback, request)).await;
            }
            let now = Instant::now();
            let mut timer = self.start_call(&mut request, now);
            let mut result = self.new_call(&mut request, now, false).run().await;
            timer.finish_and_watch(&mut result);
            result
        }
    }

    fn default_options(&self) -> CallOptions {
        self.options.clone()
    }

    fn codecs(&self, _: Option<&MethodLayout>) -> Codecs {
        self.options.codecs()
    }

    fn accepts_attachments(&self) -> bool {
        true
    }

    fn sent_requests(&self) -> SentRequests {
        SentRequests::new(&self.shared.request_ids)
    }

    fn destination(&self) -> Destination {
        Destination::Cluster
    }
}

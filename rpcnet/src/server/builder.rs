//! The public API of the server: its builder, and the bound server.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;

#[cfg(feature = "tower")]
use super::layers::{RouterService, ServerRequest};
use super::{
    accept::AcceptLoop,
    access::{AccessRule, AnonymousCalls},
    admission::{ServerLoad, SlotGroup},
    bind_error::BindError,
    drain::{ServerHandle, ShutdownSignal},
    handler::untyped_handler,
    in_process::InProcessChannel,
    method_limits::LimitOverride,
    open_ports::{OpenPort, PortKind},
    router::{DuplicateMethod, Router},
    routes::Service,
    self_check::warn_about_settings,
    settings::ServerSettings,
    starting::StartingListener,
};
#[cfg(feature = "tower")]
use crate::call::{BoxError, Response};
use crate::{
    base::{AppError, Metadata},
    idempotency::{CacheLimits, KeyedCallMonitor, store::RecordStore},
    transport::{
        Address, Identity, IdentityPattern, InvalidIdentityPattern, Listener, Transport,
        system::SystemTransport,
    },
    wire::Limits,
};

/// A server that is bound to an address. It accepts connections when [`serve`](Self::serve) is called.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet::Server;
///
/// let server = Server::builder()
///     .register("reverse", |bytes| async move { Ok(bytes.iter().rev().copied().collect()) })
///     .bind("127.0.0.1:0")
///     .await?;
/// println!("serving on {}", server.local_addr());
/// server.serve().await;
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "a server accepts no connections until `serve` is called"]
pub struct Server {
    router: Router,
    settings: ServerSettings,
    listener: Box<dyn Listener>,
    pub(crate) address: Address,
    shutdown_signal: ShutdownSignal,
    /// The identity in the certificate of the server.
    identity: Option<Identity>,
    open_port: Option<Arc<OpenPort>>,
}

/// Settings of a [`Server`].
///
/// **A method without an access rule ([`allow`](Self::allow)) is open to every client that can connect.**
///
/// All settings have defaults.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use rpcnet::{Limits, Server};
///
/// let mut limits = Limits::default();
/// limits.message_bytes_max = 1 << 20;
///
/// let server = Server::builder()
///     .register("echo", |bytes| async move { Ok(bytes) })
///     .limits(limits)
///     .concurrent_calls_max(64)
///     .queued_calls_max(256)
///     .shutdown_timeout(Duration::from_secs(30))
///     .bind("127.0.0.1:0")
///     .await?;
/// // Serves until the future completes (here at once, usually `tokio::signal::ctrl_c()`), then finishes the running calls.
/// server.serve_with_shutdown(async {}).await;
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use]
pub struct ServerBuilder {
    router: Result<Router, DuplicateMethod>,
    /// Added to the router at the end, because a rule can come before the service to which it applies.
    access_rules: Vec<(String, Result<AccessRule, InvalidIdentityPattern>)>,
    slots: Vec<SlotGroup>,
    without_automatic_limit: Vec<String>,
    settings: ServerSettings,
    transport: Arc<dyn Transport>,
}

impl Server {
    /// The default of [`ServerBuilder::connections_max`]. A connection takes a few kilobytes and a file descriptor.
    pub const CONNECTIONS_MAX_DEFAULT: usize = 16_384;

    /// The default of [`ServerBuilder::concurrent_calls_max`].
    ///
    /// It limits only the memory of the handlers: a handler that waits takes about as much as its arguments and its response.
    pub const CONCURRENT_CALLS_MAX_DEFAULT: usize = 16_384;

    /// The default of [`ServerBuilder::queued_calls_max`].
    pub const QUEUED_CALLS_MAX_DEFAULT: usize = 1_024;

    /// The default of [`ServerBuilder::request_bytes_max`]: 1 GiB, so that 47 messages of the default maximum size fit at once.
    pub const REQUEST_BYTES_MAX_DEFAULT: usize = 1 << 30;

    /// The default of [`ServerBuilder::shutdown_timeout`].
    pub const SHUTDOWN_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

    /// Returns a builder with the default settings.
    pub fn builder() -> ServerBuilder {
        let settings = ServerSettings::default();
        let transport = Arc::new(SystemTransport::loopback());
        ServerBuilder {
            router: Ok(Router::default()),
            access_rules: Vec::new(),
            slots: Vec::new(),
            without_automatic_limit: Vec::new(),
            settings,
            transport,
        }
    }

    /// Returns the address at which the server listens, with the port that the system chose. Clients can connect to it, unless
    /// the server listens on all interfaces (`0.0.0.0`): they then need an address of its host.
    pub fn local_addr(&self) -> Address {
        self.address.clone()
    }

    /// Returns a handle that reads the number of running, queued and rejected calls while the server serves.
    pub fn load(&self) -> ServerLoad {
        ServerLoad(self.settings.admission())
    }

    /// Returns a handle that reads the number, size and age of the records of keyed calls while the server serves.
    pub fn keyed_gauge(&self) -> KeyedCallMonitor {
        self.settings.keyed_gauge.clone()
    }

    /// Returns a handle that reads the load of the server and shuts it down while it serves.
    pub fn handle(&self) -> ServerHandle {
        self.shutdown_signal.handle(self.load(), self.keyed_gauge(), &self.router)
    }

    /// Adds a service to the bound server. This is for services that need the server's address, such as one that calls the
    /// cluster in which the server is announced.
    ///
    /// # Errors
    ///
    /// Returns an error if one of its methods has the same id as a method of the server.
    pub fn service(&mut self, service: impl Service) -> Result<(), BindError> {
        Ok(self.router.add_service(service)?)
    }

    /// Adds an untyped method to the bound server; see [`ServerBuilder::register`].
    ///
    /// # Errors
    ///
    /// Returns an error if the server has a method with the same name or id.
    pub fn register<F, Fut>(&mut self, name: &str, handler: F) -> Result<(), BindError>
    where
        F: Fn(Bytes) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Bytes, AppError>> + Send + 'static,
    {
        Ok(self.router.add_untyped(name, untyped_handler(handler))?)
    }

    /// Adds an access rule to the bound server, for methods that were added after binding; see [`ServerBuilder::allow`].
    /// **A method without a rule is open to every client that can connect.**
    ///
    /// # Errors
    ///
    /// Returns an error if no method matches `methods`, or if a pattern in `callers` is invalid.
    pub fn allow<'a>(
        &mut self,
        methods: &str,
        callers: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), BindError> {
        add_access_rule(&mut self.router, methods.to_owned(), AccessRule::new(methods, callers))
    }

    /// Adds slots to the bound server, for methods that were added after binding; see [`ServerBuilder::slots`].
    ///
    /// # Errors
    ///
    /// Returns an error if `count` is 0, a pattern matches no method, or a method already has slots.
    pub fn slots<'a>(
        &mut self,
        name: &str,
        count: usize,
        methods: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), BindError> {
        SlotGroup::new(name, count, methods).add_to(&mut self.router)
    }

    /// Turns the automatic limit off for methods that were added after binding; see [`ServerBuilder::without_automatic_limit`].
    ///
    /// # Errors
    ///
    /// Returns an error if a pattern other than `*` matches no method.
    pub fn without_automatic_limit<'a>(
        &mut self,
        methods: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), BindError> {
        methods.into_iter().try_for_each(|methods| self.router.turn_automatic_limit_off(methods))
    }

    /// Replaces the limits that the program has set, for `rpcnet-app`. The server must have all its methods and slots.
    #[doc(hidden)]
    pub fn override_limits(&mut self, entries: &[LimitOverride]) {
        self.router.override_limits(entries);
    }

    /// Counts clients without an identity as listed if the program has set `allow_on_behalf`, for `rpcnet-app` in development.
    #[doc(hidden)]
    pub fn trust_anonymous_on_behalf(&mut self) {
        self.settings.gateways.trusts_anonymous = true;
    }

    /// Lets clients without an identity name the HTTP client of a keyed call, for `rpcnet-app` in development.
    #[doc(hidden)]
    pub fn trust_anonymous_workers(&mut self) {
        self.settings.gateways.trusts_anonymous_workers = true;
    }

    /// Lets other workers look for the records of their HTTP clients, for `rpcnet-app`. Their certificate must match one of
    /// `patterns`, and `check` must accept its identity for the name of the method.
    #[doc(hidden)]
    pub fn set_workers(
        &mut self,
        patterns: Vec<IdentityPattern>,
        check: impl Fn(Identity, String) -> crate::transport::BoxFuture<'static, bool> + Send + Sync + 'static,
    ) {
        self.settings.gateways.workers = (!patterns.is_empty()).then(|| (patterns, Box::new(check) as _));
    }

    /// Applies the access rules to the identity from a layer if a call arrives without one, for `rpcnet-app` without TLS. A call
    /// that also gets none from the layers runs only with `accepts_anonymous`.
    #[doc(hidden)]
    pub fn apply_rules_after_layers(&mut self, accepts_anonymous: bool) {
        #[cfg(feature = "tower")]
        let has_layers = !self.settings.layers.is_empty();
        #[cfg(not(feature = "tower"))]
        let has_layers = false;

        self.router.set_anonymous_calls(match (accepts_anonymous, has_layers) {
            (true, _) => AnonymousCalls::Accepted,
            (false, true) => AnonymousCalls::RejectedAfterLayers,
            (false, false) => AnonymousCalls::Rejected,
        });
    }

    /// Adds the only method of a service under the name of a method of RpcNet, for `rpcnet-app`. Clients call it as before.
    #[doc(hidden)]
    pub fn add_built_in(
        &mut self,
        name: &'static str,
        name_in_layers: &'static str,
        service: impl Service,
    ) -> Result<(), BindError> {
        Ok(self.router.add_built_in(name, name_in_layers, service)?)
    }

    /// Sets the server's node. For `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn set_node(&self, node: impl super::node::ServerNode) {
        self.settings.node.get_or_init(|| Arc::new(node));
    }

    /// Sets the name with which the errors of this server appear in the logs of its clients, for `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn set_worker_name(&mut self, name: String) {
        self.router.worker = Some(name);
    }

    /// Returns the services in the names of the methods, for `rpcnet-cluster`.
    #[doc(hidden)]
    pub fn service_names(&self) -> BTreeSet<String> {
        self.router.service_names()
    }

    /// Returns the identity in the certificate of the server, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Returns whether the server has a method besides those of RpcNet, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn has_own_methods(&self) -> bool {
        self.router.has_own_methods()
    }

    /// Replies "starting" to cluster clients until the server serves. For `rpcnet-app`.
    #[doc(hidden)]
    pub fn reply_starting(self) -> Self {
        Self { listener: Box::new(StartingListener::new(self.listener, &self.settings)), ..self }
    }

    /// Serves until its [`handle`](Self::handle) shuts it down.
    ///
    /// Dropping the future stops the server at once: it closes all connections and aborts the running calls.
    pub async fn serve(self) {
        self.serve_with_shutdown(std::future::pending()).await;
    }

    /// Serves until `shutdown` completes or its [`handle`](Self::handle) shuts it down. Then finishes the running calls.
    ///
    /// After `shutdown` has completed, the server runs no new calls, and clients that know other servers continue
    /// there. Calls that still run after [`shutdown_timeout`](ServerBuilder::shutdown_timeout) are aborted.
    /// [`ServerHandle::drain`] does the same with a timeout of its own, and returns the number of aborted calls.
    pub async fn serve_with_shutdown(self, shutdown: impl Future<Output = ()>) {
        let Self { router, settings, listener, address, shutdown_signal, identity, open_port: _listed } =
            self;
        warn_about_settings(&router, &address, identity.as_ref());

        AcceptLoop::new(listener, router, settings).run(shutdown_signal, shutdown).await;
    }
}

fn add_access_rule(
    router: &mut Router,
    methods: String,
    rule: Result<AccessRule, InvalidIdentityPattern>,
) -> Result<(), BindError> {
    let rule = match rule {
        Ok(rule) => rule,
        Err(cause) => return Err(BindError::InvalidCaller { methods, cause }),
    };
    router.allow(rule).map_err(|available| BindError::NoSuchMethod { methods, available })
}

fn finish_router(
    router: Result<Router, DuplicateMethod>,
    rules: Vec<(String, Result<AccessRule, InvalidIdentityPattern>)>,
    slots: Vec<SlotGroup>,
    without_automatic_limit: &[String],
) -> Result<Router, BindError> {
    let mut router = router?;
    rules.into_iter().try_for_each(|(methods, rule)| add_access_rule(&mut router, methods, rule))?;
    slots.into_iter().try_for_each(|group| group.add_to(&mut router))?;
    without_automatic_limit.iter().try_for_each(|methods| router.turn_automatic_limit_off(methods))?;
    Ok(router)
}

impl ServerBuilder {
    /// Adds a service: the type `XServer` that `#[rpc_trait]` generates for a trait `X`.
    pub fn service(self, service: impl Service) -> Self {
        self.update_router(|router| router.add_service(service))
    }

    /// Adds the untyped method `rpcnet/schema`, which returns the [schema](crate::schema) of all services with their
    /// documentation. The command `rpcnet schema fetch` calls it. Default: off.
    ///
    /// Access rules and layers apply to it as to other methods.
    pub fn serve_schema(self) -> Self {
        self.update_router(Router::add_schema_method)
    }

    /// Adds an untyped method, whose arguments and response are bytes. Clients call it by its name, with
    /// [`Channel::call`](crate::Channel::call).
    ///
    /// A call that may have run is retried only if the client marks it as
    /// [idempotent](crate::CallOptions::idempotent).
    pub fn register<F, Fut>(self, name: &str, handler: F) -> Self
    where
        F: Fn(Bytes) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Bytes, AppError>> + Send + 'static,
    {
        self.update_router(|router| router.add_untyped(name, untyped_handler(handler)))
    }

    fn update_router(mut self, add: impl FnOnce(&mut Router) -> Result<(), DuplicateMethod>) -> Self {
        if let Ok(router) = &mut self.router
            && let Err(duplicate) = add(router)
        {
            self.router = Err(duplicate);
        }
        self
    }

    /// Adds an access rule: only `callers` may call `methods`.
    ///
    /// **A method without a rule is open to every client that can connect.** To close the methods that have no rule of their
    /// own, add the rule `allow("*", [])`.
    ///
    /// | `methods` | applies to |
    /// |---|---|
    /// | `"Payments/refund"` | this method |
    /// | `"Payments/*"` | all methods of the service |
    /// | `"*"` | all methods |
    ///
    /// If several rules match a method, only the most specific one applies. Rules with the same `methods` are combined.
    ///
    /// `callers` are [identities](crate::Identity) or [patterns](crate::transport::IdentityPattern) that match several. A client
    /// has an identity if it connects with mutual TLS. All other calls are rejected before their arguments are decoded: with
    /// [`Reason::PermissionDenied`](crate::Reason::PermissionDenied), or with
    /// [`Reason::Unauthenticated`](crate::Reason::Unauthenticated) if the client has no identity.
    ///
    /// [`bind`](Self::bind) fails if a rule matches no method:
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() {
    /// use rpcnet::Server;
    ///
    /// let server = Server::builder()
    ///     .register("refund", |bytes| async move { Ok(bytes) })
    ///     .allow("refund", ["spiffe://prod/billing", "spiffe://prod/ops/*"]);
    /// let error = server.allow("refnud", ["*"]).bind("127.0.0.1:0").await.unwrap_err();
    /// assert_eq!(error.to_string(), "invalid access rule: no method matches `refnud`; the server has refund");
    /// # }
    /// ```
    pub fn allow<'a>(mut self, methods: &str, callers: impl IntoIterator<Item = &'a str>) -> Self {
        self.access_rules.push((methods.to_owned(), AccessRule::new(methods, callers)));
        self
    }

    /// Adds nodes whose HTTP ports may pass calls with an `Idempotency-Key` to this server: gateways, and other workers with the
    /// same service. `nodes` are [identities](crate::Identity) or [patterns](crate::transport::IdentityPattern).
    ///
    /// The record of such a call belongs to the HTTP client that the node names. **A trusted node can therefore call keyed methods
    /// in the name of any client.** By default, the server trusts only nodes with its own identity. It rejects these calls of
    /// other authenticated nodes, because they could run twice. Workers of an `App` that do not trust each other run the calls
    /// of their own HTTP ports, and a repeat at another port fails with `OutcomeUnknown`.
    ///
    /// **The same trust applies to methods with `#[rpc(route)]`.** Without it, their HTTP calls fail at the ports of other workers.
    ///
    /// [`bind`](Self::bind) fails if a pattern is invalid.
    pub fn trust_gateways<'a>(mut self, nodes: impl IntoIterator<Item = &'a str>) -> Self {
        let patterns = self.parse_patterns("trust_gateways", nodes);
        self.settings.gateways.patterns.extend(patterns);
        self
    }

    /// Lets these clients make calls [on behalf of](crate::CallOptions::on_behalf_of) others: gateways, and workers that pass their
    /// caller on. `clients` are [identities](crate::Identity) in certificates, or [patterns](crate::transport::IdentityPattern).
    ///
    /// The server treats such a call as one of the named caller, and applies the access rules only to that caller. **A listed client
    /// can therefore call each method in the name of anyone.** Default: none.
    ///
    /// [`bind`](Self::bind) fails if a pattern is invalid.
    pub fn allow_on_behalf<'a>(mut self, clients: impl IntoIterator<Item = &'a str>) -> Self {
        let patterns = self.parse_patterns("allow_on_behalf", clients);
        self.settings.gateways.on_behalf.get_or_insert_default().extend(patterns);
        self
    }

    /// Lets these clients call keyed methods as [steps](crate::Context::step). `clients` are [identities](crate::Identity) or
    /// [patterns](crate::transport::IdentityPattern). The access rules still apply to them.
    ///
    /// The listed clients share the records of all steps, and name the caller in whose share a record counts. They get no other
    /// record. Default: only clients without an identity, unless [`allow_on_behalf`](Self::allow_on_behalf) is set.
    ///
    /// [`bind`](Self::bind) fails if a pattern is invalid.
    pub fn allow_steps<'a>(mut self, clients: impl IntoIterator<Item = &'a str>) -> Self {
        let patterns = self.parse_patterns("allow_steps", clients);
        self.settings.gateways.steps.get_or_insert_default().extend(patterns);
        self
    }

    /// Returns the valid patterns, and keeps the errors for `bind`.
    fn parse_patterns<'a>(
        &mut self,
        setting: &str,
        texts: impl IntoIterator<Item = &'a str>,
    ) -> Vec<IdentityPattern> {
        let mut patterns = Vec::new();
        for text in texts {
            match text.parse() {
                Ok(pattern) => patterns.push(pattern),
                Err(cause) => self.access_rules.push((setting.to_owned(), Err(cause))),
            }
        }
        patterns
    }

    /// Sets the transport. The default is TCP on the loopback interface, and Unix domain sockets for addresses of the form
    /// `unix:` and a path.
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.transport = Arc::new(transport);
        self
    }

    /// Allows unencrypted TCP on every network. Anyone on the network path can then read and change the data, and anyone who
    /// reaches the port can connect.
    ///
    /// This replaces the [`transport`](Self::transport): do not combine it with TLS.
    pub fn allow_plaintext(self) -> Self {
        self.transport(SystemTransport::plaintext())
    }

    /// Sets the limits of each connection.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.settings.limits = limits;
        self
    }

    /// Compresses messages and stream items of at least 1 KiB with LZ4, in both directions. Default: off. Needs the feature `lz4`.
    ///
    /// It applies to the clients that have this feature too, and all others keep working. All limits count the original size.
    /// Compression saves time only on a network that is slower than the processor.
    ///
    /// **Do not use it if one message or stream contains both a secret and data that an attacker chooses.** The compressed size
    /// can reveal the secret, even with TLS. Metadata is never compressed.
    #[cfg(feature = "lz4")]
    pub fn compression(mut self, is_enabled: bool) -> Self {
        self.settings.compression = is_enabled;
        self
    }

    /// Sets the limits for the records of keyed calls that are kept in memory.
    pub fn cache_limits(mut self, limits: CacheLimits) -> Self {
        self.settings.cache = limits;
        self
    }

    /// Keeps the records of keyed calls in a [store](crate::store) instead of the memory of this process.
    ///
    /// A store has its own limits. [`cache_limits`](Self::cache_limits) has no effect then.
    pub fn store(mut self, store: impl RecordStore) -> Self {
        self.settings.store = Some(Arc::new(store));
        self
    }

    /// Sets the maximum number of connections. The default is [`Server::CONNECTIONS_MAX_DEFAULT`].
    ///
    /// For a further connection, the server checks some of the least recently used ones, and closes the one that has been idle longest.
    /// Its client opens a new one for its next call. If all of them have running calls, the new connection is rejected.
    ///
    /// One remote IP address (for IPv6, one network with a prefix of 64 bits) can use three quarters of the connections. If all
    /// clients connect through one remote proxy, set a maximum that is a third higher.
    ///
    /// A closed connection counts until the last of its handlers has stopped.
    pub fn connections_max(mut self, connections: usize) -> Self {
        self.settings.connections_max = connections;
        self.settings.files_max = usize::MAX;
        self
    }

    /// Lowers the default of `connections_max` to the files that the process may open. For `rpcnet-app`, whose transports need files.
    #[doc(hidden)]
    pub fn fit_open_files(&mut self) {
        self.settings.files_max = crate::base::open_files::rpc_share().unwrap_or(usize::MAX);
    }

    /// Lets `methods` run at most `count` calls at once, all together. Further calls wait in the queue, or go to another worker.
    /// `methods` are names or patterns as in [`allow`](Self::allow), and `name` appears in errors.
    ///
    /// A call holds its slot until its handler and its response stream have ended. A keyed, `no_cancel` or `blocking` handler keeps it
    /// after its client has given up. Mark a method like this if it starts work that cannot be cancelled, such as `spawn_blocking`.
    ///
    /// For a method without slots, the server finds the limit itself. [`bind`](Self::bind) fails if `count` is 0, a pattern matches
    /// no method, or a method is in two groups.
    ///
    /// ```
    /// let server = rpcnet::Server::builder()
    ///     .register("Media/render", |bytes| async move { Ok(bytes) })
    ///     .register("Media/preview", |bytes| async move { Ok(bytes) })
    ///     .slots("renders", 2, ["Media/render", "Media/preview"]);
    /// # server.in_process().unwrap();
    /// ```
    pub fn slots<'a>(mut self, name: &str, count: usize, methods: impl IntoIterator<Item = &'a str>) -> Self {
        self.slots.push(SlotGroup::new(name, count, methods));
        self
    }

    /// Turns the automatic limit off for `methods`, so that their calls start at once, also during an overload. `methods` are names,
    /// `Service/*`, or `*` for all methods.
    ///
    /// [`slots`](Self::slots) and [`concurrent_calls_max`](Self::concurrent_calls_max) still apply, and so does the rejection of a
    /// method with many handlers that continue without a client. [`bind`](Self::bind) fails if a pattern other than `*` matches no method.
    ///
    /// ```
    /// let server = rpcnet::Server::builder()
    ///     .register("Search/query", |bytes| async move { Ok(bytes) })
    ///     .without_automatic_limit(["Search/*"]);
    /// # server.in_process().unwrap();
    /// ```
    pub fn without_automatic_limit<'a>(mut self, methods: impl IntoIterator<Item = &'a str>) -> Self {
        self.without_automatic_limit.extend(methods.into_iter().map(str::to_owned));
        self
    }

    /// Sets the maximum number of calls that run at once, for all connections and methods together. The default is
    /// [`Server::CONCURRENT_CALLS_MAX_DEFAULT`], the minimum is 1.
    ///
    /// This is a ceiling: the server can find a lower limit for an overloaded method, and [`slots`](Self::slots) set one. Further
    /// calls wait in the queue. A call that finds it full, or can no longer finish, is rejected before it runs, with
    /// [`Reason::Overloaded`](crate::Reason::Overloaded) and a [retry delay](crate::Status::retry_after).
    ///
    /// A call counts until its handler has stopped, even if its client gave up earlier. Recorded responses of
    /// [keyed](crate::Idempotency::Keyed) methods and RpcNet's own methods never wait.
    pub fn concurrent_calls_max(mut self, calls: usize) -> Self {
        self.settings.concurrent_calls_max = calls;
        self
    }

    /// Sets the number of calls that can wait for [`concurrent_calls_max`](Self::concurrent_calls_max), and for the
    /// [`slots`](Self::slots) of each method. The default is [`Server::QUEUED_CALLS_MAX_DEFAULT`]; with 0, no call waits for them.
    /// Without this setting, further calls wait for slots as long as they can meet their deadline.
    ///
    /// Calls that wait for a limit which the server has found can also take the unused places of running calls. In a full queue, a
    /// call replaces one of a lower priority or of a busier caller.
    pub fn queued_calls_max(mut self, calls: usize) -> Self {
        self.settings.queued_calls_max = Some(calls);
        self
    }

    /// Limits the total size of the requests that the server holds for all connections, in bytes. The default is
    /// [`Server::REQUEST_BYTES_MAX_DEFAULT`]. A request can exceed the limit while it is the only one.
    ///
    /// A call counts with its encoded arguments and metadata plus 1 KiB, from its first frame until its handler and its response
    /// stream have ended. Items of a client's stream count until they are read. If decoded arguments or
    /// metadata are [larger](crate::Codec::decode), the difference counts too, and the call is rejected if it does not fit.
    ///
    /// Above 3/4 of the limit, the server rejects calls of more than 4 KiB with
    /// [`Reason::Overloaded`](crate::Reason::Overloaded), before it decodes their arguments. Above 7/8, it also aborts streams
    /// that send further items. The rest is reserved for small calls. If the server has layers, a call counts another 3 KiB plus
    /// 512 bytes per layer.
    ///
    /// The same amount, but at least [`Limits::queued_bytes_max`], is available for responses that clients have not read. Above it,
    /// large responses are replaced by an error. For a connection that holds more than `queued_bytes_max`, this starts at 3/4.
    pub fn request_bytes_max(mut self, bytes: usize) -> Self {
        self.settings.request_bytes_max = bytes;
        self
    }

    /// Sets the time that running calls have to finish when [`Server::serve_with_shutdown`] shuts down. The default is
    /// [`Server::SHUTDOWN_TIMEOUT_DEFAULT`]. [`ServerHandle::drain`] has a time of its own.
    pub fn shutdown_timeout(mut self, timeout: Duration) -> Self {
        self.settings.shutdown_timeout = timeout;
        self
    }

    /// Sets whether the server answers retries of keyed calls during a graceful shutdown. Default: only if
    /// `ClusterMembership::drain` shuts it down.
    ///
    /// For this, a server that has received keyed calls and has no shared [store](crate::store) listens until its running calls
    /// have finished. A new process cannot bind the same address before that.
    pub fn replay_during_shutdown(mut self, replay: bool) -> Self {
        self.settings.replay_during_shutdown = Some(replay);
        self
    }

    /// Sets whether a graceful shutdown lasts until the records of keyed calls have expired, at most for its grace period. Default:
    /// false. It has no effect with a shared [store](crate::store).
    ///
    /// The server runs no new request meanwhile, but answers repeats from its records. A deployment then runs no repeat twice, if the
    /// grace period is longer than [`CacheLimits::window`]. A new process cannot use the address or the store before the end.
    ///
    /// It does not save unfinished requests with [steps](crate::Context::step), which need a shared store.
    pub fn replay_until_expiry(mut self, replay: bool) -> Self {
        self.settings.replay_until_expiry = replay;
        self
    }

    /// Adds a tower layer around every method: one of tower's, one of [`rpcnet::layer`](crate::layer), or your own. The layer
    /// that is added first is the outermost.
    ///
    /// A layer runs after the access rules were checked, and before the records of keyed calls are looked up and the arguments
    /// decoded. [`layer`](crate::layer) describes how its errors reach the client.
    ///
    /// Each added layer costs some allocations per call. A
    /// [`ServiceBuilder`](https://docs.rs/tower/latest/tower/struct.ServiceBuilder.html) combines several into one.
    #[cfg(feature = "tower")]
    pub fn layer<L>(mut self, layer: L) -> Self
    where
        L: tower::Layer<RouterService> + Send + 'static,
        L::Service: tower::Service<ServerRequest, Response = Response> + Clone + Send + Sync + 'static,
        <L::Service as tower::Service<ServerRequest>>::Error: Into<BoxError>,
        <L::Service as tower::Service<ServerRequest>>::Future: Send + 'static,
    {
        self.settings.layers.push(layer);
        self
    }

    /// Adds a layer that sees a call of a cluster once, at the worker that starts it. Use it to count calls, for quotas and for nonces.
    ///
    /// The layers of [`layer`](Self::layer) also see [queries](ServerRequest::is_query), and calls that a full worker then refuses. This
    /// one runs after them, when the call has left the queue, and the call holds its slot meanwhile. It sees a retry or a hedge again.
    ///
    /// Authenticate with `layer`: a call fails without running if this layer [sets its identity](ServerRequest::set_identity).
    #[cfg(feature = "tower")]
    pub fn layer_once<L>(mut self, layer: L) -> Self
    where
        L: tower::Layer<RouterService> + Send + 'static,
        L::Service: tower::Service<ServerRequest, Response = Response> + Clone + Send + Sync + 'static,
        <L::Service as tower::Service<ServerRequest>>::Error: Into<BoxError>,
        <L::Service as tower::Service<ServerRequest>>::Future: Send + 'static,
    {
        self.settings.once_layers.push(layer);
        self
    }

    /// Returns a channel that calls the services of this server in the same process, including its layers, without a network.
    /// This is for tests, and for programs that are both client and server.
    ///
    /// Settings of connections have no effect. Methods with an access rule ([`allow`](Self::allow)) reject every call, because
    /// calls in the same process have no identity.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`bind`](Self::bind), except [`BindError::Listen`].
    pub fn in_process(self) -> Result<InProcessChannel, BindError> {
        let router =
            finish_router(self.router, self.access_rules, self.slots, &self.without_automatic_limit)?;
        Ok(InProcessChannel::from_router(router, self.settings))
    }

    /// Returns the store, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn configured_store(&self) -> Option<Arc<dyn RecordStore>> {
        self.settings.store.clone()
    }

    /// Returns whether the transport rejects clients without credentials, for `rpcnet-http`.
    #[doc(hidden)]
    pub fn requires_credentials(&self) -> bool {
        self.transport.requires_credentials()
    }

    /// Sets the function that finds the HTTP client of a token, for `rpcnet-http`.
    #[doc(hidden)]
    pub fn set_token_check(&mut self, check: impl Fn(&Metadata) -> Option<Identity> + Send + Sync + 'static) {
        self.settings.gateways.token_check = Some(Box::new(check));
    }

    /// Binds the server to an address: `host:port`, or `unix:` and a path. With port 0 the system chooses a free port.
    ///
    /// Connections wait until [`serve`](Server::serve) is called.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot listen on the address, if two methods have the same id, or if an access rule
    /// ([`allow`](Self::allow)) is invalid.
    pub async fn bind(mut self, address: impl Into<Address>) -> Result<Server, BindError> {
        let address = address.into();
        let mut router =
            finish_router(self.router, self.access_rules, self.slots, &self.without_automatic_limit)?;
        let listener = match address.check_form() {
            Ok(()) => self.transport.listen(&address).await,
            Err(error) => Err(error),
        };
        match listener {
            Ok(listener) => {
                let address = listener.address();
                let identity = self.transport.identity();
                self.settings.gateways.own_identity.clone_from(&identity);

                let is_loopback = address.socket_addr().is_some_and(|addr| addr.ip().is_loopback());
                router.access_rules.is_unsecured_loopback =
                    is_loopback && identity.is_none() && !self.transport.requires_credentials();

                let has_services = !router.services.lock().is_empty();
                let kind = PortKind::Rpc { identity: identity.clone(), has_services };

                Ok(Server {
                    open_port: OpenPort::register(&address, kind),
                    identity,
                    router,
                    settings: self.settings,
                    listener,
                    address,
                    shutdown_signal: ShutdownSignal::new(),
                })
            }
            Err(cause) => Err(BindError::Listen { address, cause }),
        }
    }
}

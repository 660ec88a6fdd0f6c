//! The builder of a server.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;

#[cfg(feature = "tower")]
use super::layers::{AuthorizeLayer, RouterService, ServerRequest};
use super::{
    bind_error::{BindError, DuplicateMethod},
    deployment::{self, KeyedMethod},
    durable::{check_store, prepare_store},
    listen::open_ports::{OpenPort, PortKind},
    local::in_process::InProcessChannel,
    routing::{
        access::AccessRule, handler::untyped_handler, router::Router, service::Service, slots::SlotGroup,
    },
    server::Server,
    settings::ServerSettings,
    shutdown::ShutdownSignal,
};
#[cfg(feature = "tower")]
use crate::call::{BoxError, Response};
use crate::{
    base::{AppError, Metadata, MissingSetting, MissingSettings},
    idempotency::{CacheLimits, store::RecordStore},
    transport::{
        Address, BoxFuture, Identity, IdentityPattern, InvalidIdentityPattern, Transport,
        system::SystemTransport,
    },
    wire::Limits,
};

/// Settings of a [`Server`].
///
/// **A server without access rules ([`allow`](Self::allow)) is open to every client that can connect.**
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
    /// [idempotent](crate::CallOptions::idempotent). The server drops the handler when its client gives up, so use a typed method for a
    /// write that must not stop half-way.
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
    /// A server without rules is open to every client that can connect. **If it has any rule, each of its methods needs one**, or
    /// [`bind`](Self::bind) fails with the lines to add. [`allow_anyone`](Self::allow_anyone) opens a method, and `allow("*", [])`
    /// closes all that have no other rule.
    ///
    /// | `methods` | applies to |
    /// |---|---|
    /// | `"Payments/refund"` | this method |
    /// | `"Payments/*"` | all methods of the service |
    /// | `"*"` | all methods |
    ///
    /// If several rules match a method, only the most specific one applies. Rules with the same `methods` are combined.
    ///
    /// RpcNet's own methods need no rule. Without one, the callers of all rules can read the list of workers and the schema, and only
    /// the workers and trusted gateways can read the reports. Give operators a rule for `rpcnet/*`.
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

    /// Adds an access rule that opens `methods` to every client that can connect, also to one without an identity. `methods` is a
    /// pattern as in [`allow`](Self::allow), and a more specific rule still restricts its methods.
    ///
    /// ```
    /// let server = rpcnet::Server::builder()
    ///     .register("Catalog/list", |bytes| async move { Ok(bytes) })
    ///     .register("Catalog/edit", |bytes| async move { Ok(bytes) })
    ///     .allow_anyone("Catalog/list")
    ///     .allow("Catalog/edit", ["spiffe://prod/ops/*"]);
    /// # server.in_process().unwrap();
    /// ```
    pub fn allow_anyone(mut self, methods: &str) -> Self {
        self.access_rules.push((methods.to_owned(), Ok(AccessRule::for_anyone(methods))));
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

    /// Lets these clients call keyed methods as [steps](crate::Context::run_step). `clients` are [identities](crate::Identity) or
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

    /// Sets the name of the cluster to which the server belongs. Default: that of the node that announces its services, or none.
    ///
    /// The server announces it on each connection, and a client with [another name](crate::ChannelBuilder::cluster_name) sends it no
    /// call. This prevents mistakes, but does not control access: a client without a name calls any server.
    pub fn cluster_name(mut self, name: impl Into<String>) -> Self {
        self.settings.cluster_name = Some(name.into());
        self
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
    ///
    /// A [deployed](Self::bind) server with a keyed method needs a [`store`](Self::store), or limits with a
    /// [chosen window](CacheLimits::with_window). **In memory, a repeat runs again after a restart.**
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
    /// A call holds its slot until its handler and its response stream have ended. A handler that runs to its end keeps it after its
    /// client has given up. Mark a read with `no_cancel` if it starts work that cannot be cancelled, such as `spawn_blocking`.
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
    /// [`Server::SHUTDOWN_TIMEOUT_DEFAULT`]. [`ServerHandle::drain`](crate::ServerHandle::drain) has a time of its own.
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
        self.settings.missing_for_layers.extend(AuthorizeLayer::missing_setting_of(&layer));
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
        self.settings.missing_for_layers.extend(AuthorizeLayer::missing_setting_of(&layer));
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
        let (router, settings, _) = self.finish()?;
        MissingSettings::check(deployment::missing_in_development(&settings, &router))?;
        Ok(InProcessChannel::from_router(router, settings))
    }

    /// Returns the store, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn configured_store(&self) -> Option<Arc<dyn RecordStore>> {
        self.settings.store.clone()
    }

    /// Returns the name of the cluster, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn configured_cluster_name(&self) -> Option<&str> {
        self.settings.cluster_name.as_deref()
    }

    /// Returns the limits for records in memory, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn configured_cache_limits(&self) -> CacheLimits {
        self.settings.cache
    }

    /// Returns the lines that the layers lack, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn missing_for_layers(&self) -> Vec<MissingSetting> {
        self.settings.missing_for_layers.clone()
    }

    /// Returns the lines that a deployed server with a keyed method would lack, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn missing_store(&self) -> Vec<MissingSetting> {
        deployment::missing_store(&self.settings, Some(KeyedMethod::ANY))
    }

    /// Leaves the check for missing settings to `rpcnet-app`, which lists them together with its own.
    #[doc(hidden)]
    pub fn set_in_app(&mut self) {
        self.settings.is_in_app = true;
    }

    /// Makes the server deployed because of another port of its process, for `rpcnet-http`.
    #[doc(hidden)]
    pub fn set_deployed(&mut self) {
        self.settings.is_deployed = true;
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
    /// On the loopback interface or in memory, without TLS and [`allow_plaintext`](Self::allow_plaintext), a server is in *development*,
    /// and needs no settings. Every other one is *deployed*. For a keyed method, it needs a [`store`](Self::store), and for a store that
    /// several servers can share, a [`cluster_name`](Self::cluster_name).
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot listen on the address, if two methods have the same id, if an access rule
    /// ([`allow`](Self::allow)) is invalid, or if the store cannot keep the requests of a durable method.
    /// [`BindError::Missing`] lists the settings that the server lacks, also if its store belongs to another cluster.
    pub async fn bind(self, address: impl Into<Address>) -> Result<Server, BindError> {
        // Boxed, so that the crates that await this future do not compile it again.
        fn boxed(builder: ServerBuilder, address: Address) -> BoxFuture<'static, Result<Server, BindError>> {
            Box::pin(builder.listen(address))
        }
        boxed(self, address.into()).await
    }

    async fn listen(self, address: Address) -> Result<Server, BindError> {
        let (mut router, mut settings, transport) = self.finish()?;

        let listener = match address.check_form() {
            Ok(()) => transport.listen(&address).await,
            Err(error) => Err(error),
        };
        let listener = listener.map_err(|cause| BindError::Listen { address, cause })?;

        let address = listener.address();
        settings.is_deployed |= transport.is_deployed_at(&address);
        if !settings.is_in_app {
            let missing = deployment::missing_settings(&settings, &router).await;
            MissingSettings::check(missing.map_err(BindError::Store)?)?;
        }
        prepare_store(&router, settings.store.as_ref()).await?;
        if settings.is_deployed && !settings.is_in_app {
            deployment::claim_store(settings.store.clone(), settings.cluster_name.clone()).await?;
        }

        let identity = transport.identity();
        settings.gateways.own_identity.clone_from(&identity);

        router.access_rules.is_unsecured_loopback =
            address.is_loopback() && identity.is_none() && !transport.requires_credentials();

        let has_services = !router.services.lock().is_empty();
        let kind = PortKind::Rpc { identity: identity.clone(), has_services };

        Ok(Server {
            open_port: OpenPort::register(&address, kind),
            identity,
            router,
            settings,
            worker_settings: Mutex::default(),
            listener: Mutex::new(listener),
            address,
            shutdown_signal: ShutdownSignal::new(),
        })
    }

    /// Applies the settings that name methods, now that the router has all of them.
    fn finish(self) -> Result<(Router, ServerSettings, Arc<dyn Transport>), BindError> {
        let mut router = self.router?;
        let mut settings = self.settings;

        let durable_method = router.durable_routes().next().map(|route| route.name.clone());
        if let Some(method) = durable_method {
            check_store(settings.store.as_deref(), &method)?;
            settings.operator_methods.add_to(&mut router)?;
        }
        for (methods, rule) in self.access_rules {
            router.allow(&methods, rule)?;
        }
        for group in self.slots {
            settings.method_limits.add_slots(&router, group)?;
        }
        for methods in &self.without_automatic_limit {
            settings.method_limits.turn_automatic_limit_off(&router, methods)?;
        }
        Ok((router, settings, self.transport))
    }
}

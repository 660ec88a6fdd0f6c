//! A server that is bound to its address.

use std::{collections::BTreeSet, ops::DerefMut, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{
    admission::ServerLoad,
    bind_error::BindError,
    defaults,
    deployment::{self, KeyedMethod},
    durable::{check_store, prepare_store},
    handle::ServerHandle,
    listen::{accept::AcceptLoop, open_ports::OpenPort, starting::StartingListener},
    local::own_port::OwnPort,
    routing::{
        access::{AccessRule, AccessRules},
        handler::untyped_handler,
        router::Router,
        self_check::warn_about_settings,
        service::Service,
        slots::SlotGroup,
    },
    settings::ServerSettings,
    shutdown::ShutdownSignal,
    worker_settings::WorkerSettings,
};
use crate::{
    base::{AppError, MissingSetting, MissingSettings},
    idempotency::KeyedCallMonitor,
    transport::{Address, BoxFuture, Identity, Listener},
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
    pub(super) router: Router,
    pub(super) settings: ServerSettings,
    pub(super) worker_settings: Mutex<WorkerSettings>,
    /// Never locked. The mutex makes the server `Sync`, which a listener need not be.
    pub(super) listener: Mutex<Box<dyn Listener>>,
    pub(crate) address: Address,
    pub(super) shutdown_signal: ShutdownSignal,
    /// The identity in the certificate of the server.
    pub(super) identity: Option<Identity>,
    pub(super) open_port: Option<Arc<OpenPort>>,
}

impl Server {
    /// The default of [`ServerBuilder::connections_max`](crate::ServerBuilder::connections_max). A connection takes a few kilobytes and a file descriptor.
    pub const CONNECTIONS_MAX_DEFAULT: usize = defaults::CONNECTIONS_MAX;

    /// The default of [`ServerBuilder::concurrent_calls_max`](crate::ServerBuilder::concurrent_calls_max).
    ///
    /// It limits only the memory of the handlers: a handler that waits takes about as much as its arguments and its response.
    pub const CONCURRENT_CALLS_MAX_DEFAULT: usize = defaults::CONCURRENT_CALLS_MAX;

    /// The default of [`ServerBuilder::queued_calls_max`](crate::ServerBuilder::queued_calls_max).
    pub const QUEUED_CALLS_MAX_DEFAULT: usize = defaults::QUEUED_CALLS_MAX;

    /// The default of [`ServerBuilder::request_bytes_max`](crate::ServerBuilder::request_bytes_max): 1 GiB, so that 47 messages of the default maximum size fit at once.
    pub const REQUEST_BYTES_MAX_DEFAULT: usize = defaults::REQUEST_BYTES_MAX;

    /// The default of [`ServerBuilder::shutdown_timeout`](crate::ServerBuilder::shutdown_timeout).
    pub const SHUTDOWN_TIMEOUT_DEFAULT: Duration = defaults::SHUTDOWN_TIMEOUT;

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
        ServerHandle::new(&self.shutdown_signal, &self.router, &self.settings)
    }

    /// Adds a service to the bound server. This is for services that need the server's address, such as one that calls the
    /// cluster in which the server is announced.
    ///
    /// # Errors
    ///
    /// Returns an error if one of its methods has the same id as a method of the server, or if it is keyed or durable and needs
    /// another store.
    pub fn service(&mut self, service: impl Service) -> Result<(), BindError> {
        if self.settings.is_deployed && !self.settings.is_in_app {
            let method = KeyedMethod::in_service(service.descriptor());
            MissingSettings::check(deployment::missing_store(&self.settings, method))?;
        }
        if let Some(method) = service.descriptor().methods.iter().find(|method| method.durable) {
            check_store(self.settings.store.as_deref(), method.path)?;
            self.serve_requests()?;
        }
        Ok(self.router.add_service(service)?)
    }

    /// Adds an untyped method to the bound server; see [`ServerBuilder::register`](crate::ServerBuilder::register).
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

    /// Adds an access rule to the bound server, for methods that were added after binding; see [`ServerBuilder::allow`](crate::ServerBuilder::allow).
    ///
    /// If the server has any rule when it starts to serve, a method without one rejects all calls, and the server logs an error.
    ///
    /// # Errors
    ///
    /// Returns an error if no method matches `methods`, or if a pattern in `callers` is invalid.
    pub fn allow<'a>(
        &mut self,
        methods: &str,
        callers: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), BindError> {
        self.router.allow(methods, AccessRule::new(methods, callers))
    }

    /// Opens methods that were added after binding; see [`ServerBuilder::allow_anyone`](crate::ServerBuilder::allow_anyone).
    ///
    /// # Errors
    ///
    /// Returns an error if no method matches `methods`.
    pub fn allow_anyone(&mut self, methods: &str) -> Result<(), BindError> {
        self.router.allow(methods, Ok(AccessRule::for_anyone(methods)))
    }

    /// Returns the names of the methods, and their access rules. For `rpcnet-app`, whose rules also cover forwarded methods.
    #[doc(hidden)]
    pub fn methods_and_rules(&mut self) -> (BTreeSet<String>, &mut AccessRules) {
        (self.router.method_names(), &mut self.router.access_rules)
    }

    /// Adds slots to the bound server, for methods that were added after binding; see [`ServerBuilder::slots`](crate::ServerBuilder::slots).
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
        self.settings.method_limits.add_slots(&self.router, SlotGroup::new(name, count, methods))
    }

    /// Turns the automatic limit off for methods that were added after binding; see [`ServerBuilder::without_automatic_limit`](crate::ServerBuilder::without_automatic_limit).
    ///
    /// # Errors
    ///
    /// Returns an error if a pattern other than `*` matches no method.
    pub fn without_automatic_limit<'a>(
        &mut self,
        methods: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), BindError> {
        let limits = &mut self.settings.method_limits;
        methods.into_iter().try_for_each(|methods| limits.turn_automatic_limit_off(&self.router, methods))
    }

    /// Returns the settings that `rpcnet-app` and `rpcnet-cluster` add to a bound server. They apply when it starts to serve.
    ///
    /// It takes `&self` because `ClusterMembership::announce_services` has only that. The result holds a lock.
    #[doc(hidden)]
    pub fn worker_settings(&self) -> impl DerefMut<Target = WorkerSettings> {
        self.worker_settings.lock()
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

    /// Adds the methods of [`RequestsClient`](crate::requests::RequestsClient), which a server with a durable method has anyway. For
    /// `rpcnet-cluster`: its workers still list the requests of a method that was removed.
    #[doc(hidden)]
    pub fn serve_requests(&mut self) -> Result<(), BindError> {
        Ok(self.settings.operator_methods.add_to(&mut self.router)?)
    }

    /// Creates the table for the requests of durable methods, if the server has any. For `rpcnet-app`, which adds its services after
    /// `bind`.
    #[doc(hidden)]
    pub fn prepare_store(&self) -> impl Future<Output = Result<(), BindError>> + Send + use<> {
        prepare_store(&self.router, self.settings.store.as_ref())
    }

    /// Makes the cluster of the server the owner of its store, unless that has one. For `rpcnet-app`, as the last check of a deployed worker.
    #[doc(hidden)]
    pub fn claim_store(&self) -> impl Future<Output = Result<(), BindError>> + Send + use<> {
        deployment::claim_store(self.settings.store.clone(), self.settings.cluster_name.clone())
    }

    /// Returns whether the server, or the HTTP port that it was bound with, is deployed. For `rpcnet-app`.
    #[doc(hidden)]
    pub fn is_deployed(&self) -> bool {
        self.settings.is_deployed
    }

    /// Returns the lines that a deployed server would lack for the records of these methods, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn missing_store(&self) -> Vec<MissingSetting> {
        deployment::missing_store(&self.settings, KeyedMethod::in_router(&self.router))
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
        let listener = StartingListener::new(self.listener.into_inner(), &self.settings);
        Self { listener: Mutex::new(Box::new(listener)), ..self }
    }

    /// Serves until its [`handle`](Self::handle) shuts it down.
    ///
    /// Dropping the future stops the server at once: it closes all connections and aborts the running calls.
    pub async fn serve(self) {
        // Boxed, so that the crates that await this future do not compile it again.
        fn boxed(server: Server) -> BoxFuture<'static, ()> {
            Box::pin(server.serve_with_shutdown(std::future::pending()))
        }
        boxed(self).await;
    }

    /// Serves until `shutdown` completes or its [`handle`](Self::handle) shuts it down. Then finishes the running calls.
    ///
    /// After `shutdown` has completed, the server runs no new calls, and clients that know other servers continue
    /// there. Calls that still run after [`shutdown_timeout`](crate::ServerBuilder::shutdown_timeout) are aborted.
    /// [`ServerHandle::drain`] does the same with a timeout of its own, and returns the number of aborted calls.
    pub async fn serve_with_shutdown(self, shutdown: impl Future<Output = ()>) {
        let (own_port, serving) = self.start(std::future::ready(()), shutdown);
        drop(own_port);
        serving.await;
    }

    /// Like [`serve`](Self::serve), but accepts only the calls of the returned port until `opened` completes. For `rpcnet-app`.
    #[doc(hidden)]
    pub fn serve_after(self, opened: impl Future<Output = ()>) -> (OwnPort, impl Future<Output = ()>) {
        self.start(opened, std::future::pending())
    }

    fn start(
        self,
        opened: impl Future<Output = ()>,
        shutdown: impl Future<Output = ()>,
    ) -> (OwnPort, impl Future<Output = ()>) {
        let Self { mut router, mut settings, worker_settings, listener, address, identity, .. } = self;
        let (shutdown_signal, open_port) = (self.shutdown_signal, self.open_port);

        let worker_settings = worker_settings.into_inner();
        if !router.has_own_methods() && !worker_settings.may_lack_methods {
            tracing::warn!(%address, "the server has no methods, and rejects all calls; add a service with `service`");
        }
        worker_settings.apply(&mut router, &mut settings);
        warn_about_settings(&router, &address, identity.as_ref());

        let accept_loop = AcceptLoop::new(listener.into_inner(), router, settings);
        let own_port = accept_loop.own_port();
        let serving = async move {
            let _listed = open_port;
            accept_loop.run(shutdown_signal, opened, shutdown).await;
        };
        (own_port, serving)
    }
}

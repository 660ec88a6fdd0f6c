//! An app whose ports are open: its services, access rules and background work.

use std::{convert::Infallible, fmt, io};

use rpcnet::{
    AnyChannel, DrainReport, MissingSettings, Server, Service,
    transport::{BoxFuture, tls::Tls},
};
use rpcnet_cluster::{ClusterMembership, ResilientClient};
use rpcnet_http::HttpServer;

use crate::{
    access::{Access, Rule},
    components::Components,
    discovery,
    error::StartError,
    jobs::Job,
    run::{Parts, Stop, leave},
    signals::{self, Signals},
    store::TypedStore,
    worker::Worker,
};

/// A process in a cluster: a node, a client for the workers, an HTTP port, and usually an RPC server.
///
/// 1. [`from_env`](Self::from_env) reads the settings.
/// 2. [`bind`](crate::AppBuilder::bind) opens the ports and joins the cluster. From now on, [`client`](Self::client) and
///    [`channel`](Self::channel) call other workers. A process without services uses [`join`](crate::AppBuilder::join) instead.
/// 3. [`service`](Self::service) and [`allow`](Self::allow) add the services and their access rules. [`job`](Self::job),
///    [`task`](Self::task), [`serve`](Self::serve) and [`ready_when`](Self::ready_when) add other work.
/// 4. [`run`](Self::run) checks them, announces the services, and serves until the process is asked to stop.
///
/// The [crate documentation](crate) has an example. A worker that is dropped stops its server and leaves the cluster.
#[derive(Debug)]
#[must_use = "a worker gets no calls before `run`"]
pub struct App {
    worker: Option<Worker>,
    parts: Parts,
    components: Components,
    #[cfg_attr(not(feature = "postgres"), expect(dead_code, reason = "only PostgreSQL has a typed store"))]
    store: TypedStore,
    access: Access,
    /// The name, the count and the methods of each group of slots. They are added last, because they can come before their service.
    slots: Vec<(String, usize, Vec<String>)>,
    /// The patterns of `without_automatic_limit`.
    unlimited: Vec<String>,
    servers: Vec<Job>,
    /// `Some` if the app has handled signals since its start.
    signals: Option<Signals>,
    /// The first error of `service`.
    error: Option<StartError>,
}

impl App {
    pub(crate) fn new(
        worker: Option<Worker>,
        parts: Parts,
        mut components: Components,
        store: TypedStore,
        signals: Option<Signals>,
        access: Access,
    ) -> Self {
        components.add_services(worker.iter().flat_map(|worker| worker.server.service_names()));

        Self {
            worker,
            parts,
            components,
            store,
            access,
            slots: Vec::new(),
            unlimited: Vec::new(),
            servers: Vec::new(),
            signals,
            error: None,
        }
    }

    /// Returns the client for the workers of the cluster, including this one. Each call goes to a worker with its service.
    ///
    /// Its methods set selectors, retries and hedging. During the shutdown, it calls the app's own server if no other worker has the
    /// service, so that accepted calls can finish. With [components](Self::component), it also does so during the start. Such a call
    /// has one attempt and no report.
    pub fn client(&self) -> ResilientClient {
        self.components.handle_client_taken();
        self.parts.client.clone()
    }

    /// Returns [`client`](Self::client) as an [`AnyChannel`], for a field such as `InventoryClient<AnyChannel>` that holds a fake
    /// in tests.
    pub fn channel(&self) -> AnyChannel {
        AnyChannel::new(self.client())
    }

    /// Returns the cluster node: its address, the members and their events, and its [readiness](ClusterMembership::set_not_ready).
    pub fn node(&self) -> &ClusterMembership {
        &self.parts.node
    }

    /// Returns the HTTP port.
    pub fn http(&self) -> &HttpServer {
        &self.parts.http
    }

    /// Returns the RPC server, or `None` after [`join`](crate::AppBuilder::join).
    pub fn server(&self) -> Option<&Server> {
        self.worker.as_ref().map(|worker| &worker.server)
    }

    /// Returns the store of `RPCNET_STORE`, for handlers that [commit](rpcnet_postgres::PostgresStore::commit) their data together with
    /// their result. Its [`pool`](rpcnet_postgres::PostgresStore::pool) connects to the same database.
    ///
    /// ```no_run
    /// # use rpcnet_app::prelude::*;
    /// # async fn example(app: App, ctx: Context) -> rpcnet::Result<u32> {
    /// let store = app.postgres_store()?;
    ///
    /// // In a handler:
    /// let transaction = store.pool().begin().await?;
    /// store.commit(&ctx, transaction, Ok(7)).await?
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if the variable names no PostgreSQL, if the code has set another store, or after
    /// [`join`](crate::AppBuilder::join), which opens none.
    #[cfg(feature = "postgres")]
    pub fn postgres_store(&self) -> Result<rpcnet_postgres::PostgresStore, StartError> {
        self.store.postgres.clone().ok_or(StartError::NoPostgresStore)
    }

    /// Returns the name of this node, from `RPCNET_LABEL`.
    pub fn label(&self) -> String {
        let node = self.node().visible_node(self.node().local_node_id());
        node.map(|node| node.label.to_string()).unwrap_or_default()
    }

    /// Adds a service: the type `XServer` that `#[rpc_trait]` generates for a trait `X`. [`run`](Self::run) returns the error if
    /// the server already has one of its methods.
    pub fn service(mut self, service: impl Service) -> Self {
        let Some(Worker { server, .. }) = &mut self.worker else {
            self.error.get_or_insert(StartError::NoServer);
            return self;
        };

        let earlier = server.service_names();
        if let Err(error) = server.service(service) {
            self.error.get_or_insert(StartError::Server(error));
        }
        self.components.add_services(server.service_names().difference(&earlier).cloned());
        self
    }

    /// Adds a part of the program that can also run in a process of its own. `wire` adds its services, rules and jobs. It is skipped if
    /// [`components`](crate::AppBuilder::components) has selected only other names. A component needs no service.
    ///
    /// Each component starts when its own [checks](Self::ready_when) and those of the program have passed. Its tasks then run,
    /// and the other components of the process can call it. The worker gets calls from outside when all have started. Until then, a
    /// call waits up to 10 s for its service instead of 2 s. **`wire` itself cannot call this process**: load data in a [job](Self::job).
    ///
    /// At the shutdown, its jobs can still call other components. Components with the [client](Self::client) stop their jobs first:
    /// those without a service, and then the others from the last to the first. A component gets no calls after its jobs have got `stop`.
    ///
    /// ```no_run
    /// # use rpcnet_app::prelude::*;
    /// # async fn orders(app: App) -> rpcnet::Result<App> { Ok(app) }
    /// # async fn payment(app: App) -> rpcnet::Result<App> { Ok(app) }
    /// # async fn example() -> rpcnet::Result<()> {
    /// let app = App::from_env()?.components(std::env::args().skip(1)).bind().await?;
    /// let app = app.component("orders", orders).await?;
    /// let app = app.component("payment", payment).await?;
    /// app.run().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the error of `wire`, after the node has left the cluster.
    pub async fn component<F>(mut self, name: &str, wire: impl FnOnce(Self) -> F) -> rpcnet::Result<Self>
    where
        F: Future<Output = rpcnet::Result<Self>>,
    {
        let Some(index) = self.components.add(name) else { return Ok(self) };
        let (node, outer) = (self.node().clone(), self.components.current);
        self.components.enter(index);

        let mut result = Box::pin(wire(self)).await;
        match &mut result {
            Ok(app) => app.components.enter(outer),
            // The process usually ends next, which the other members would count as a crash.
            Err(_) => leave(&node).await,
        }
        result
    }

    /// Adds an access rule for RPC and HTTP: only `callers` may call `methods`. See
    /// [`ServerBuilder::allow`](rpcnet::ServerBuilder::allow) for the patterns.
    ///
    /// An app without rules is open to every client with a valid certificate or token. **If it has any rule, each of its methods needs
    /// one**, also each method that its HTTP port [forwards](rpcnet_http::HttpServerBuilder::forwarded_services). Otherwise
    /// [`run`](Self::run) returns an error with the lines to add. Only the components that this process runs count.
    ///
    /// Without TLS, the rules apply to the names of the HTTP port's [tokens](rpcnet_http::HttpServerBuilder::bearer_tokens), or else to
    /// the identity that a layer sets. A restricted method rejects callers without an identity, with one exception for development:
    /// all ports are on the loopback interface, and have neither TLS nor tokens besides the monitoring token. The worker then logs a
    /// warning. If such a worker has other addresses or `RPCNET_ALLOW_PLAINTEXT`, [`run`](Self::run) returns an error.
    pub fn allow<'a>(mut self, methods: &str, callers: impl IntoIterator<Item = &'a str>) -> Self {
        let callers = callers.into_iter().map(|caller| caller.trim().to_owned());
        self.access.rules.push(Rule { methods: methods.trim().to_owned(), callers: Some(callers.collect()) });
        self
    }

    /// Adds an access rule that opens `methods` to every client that the ports accept, also to one without an identity. See
    /// [`ServerBuilder::allow_anyone`](rpcnet::ServerBuilder::allow_anyone).
    pub fn allow_anyone(mut self, methods: &str) -> Self {
        self.access.rules.push(Rule { methods: methods.trim().to_owned(), callers: None });
        self
    }

    /// Lets `methods` run at most `count` calls at once on this worker, all together. Further calls wait in its queue, or go to
    /// another worker. For a method without slots, the worker finds the limit itself.
    /// [`RPCNET_METHOD_LIMITS`](Self::from_env) overrides both. **Methods that call each other need separate groups**, because the
    /// outer calls could hold all slots.
    ///
    /// See [`ServerBuilder::slots`](rpcnet::ServerBuilder::slots) for the patterns. [`run`](Self::run) returns an error if `count` is
    /// 0, a pattern matches no method, or a method is in two groups.
    pub fn slots<'a>(mut self, name: &str, count: usize, methods: impl IntoIterator<Item = &'a str>) -> Self {
        let methods = methods.into_iter().map(|method| method.trim().to_owned());
        self.slots.push((name.to_owned(), count, methods.collect()));
        self
    }

    /// Turns the automatic limit off for `methods`, so that their calls start at once, also during an overload. Their
    /// [`slots`](Self::slots) still apply, and so does the rejection of a method with many handlers that continue without a client.
    ///
    /// `methods` are names, `Service/*`, or `*` for all methods. [`run`](Self::run) returns an error if a pattern matches no method.
    pub fn without_automatic_limit<'a>(mut self, methods: impl IntoIterator<Item = &'a str>) -> Self {
        self.unlimited.extend(methods.into_iter().map(|method| method.trim().to_owned()));
        self
    }

    /// Adds a background task that starts new work, such as a periodic cleanup. [`run`](Self::run) spawns it when the app serves, and
    /// cancels it when the shutdown starts. The app continues if the task ends. If it panics, the app also logs an error.
    ///
    /// In an app with `#[rpc(resume = "…")]` methods, the task runs until their streams have moved, because it may feed them.
    ///
    /// For work that handlers depend on, use [`job`](Self::job).
    #[track_caller]
    pub fn task(mut self, job: impl Future<Output = ()> + Send + 'static) -> Self {
        self.components.current().tasks.push(Job::new("task", |_| async {
            job.await;
            Ok::<_, Infallible>(())
        }));
        self
    }

    /// Adds a job that handlers depend on, such as a batch writer. [`run`](Self::run) spawns it first, before the
    /// [checks](Self::ready_when).
    ///
    /// `job` gets a future that completes after the last call. The job must then finish its work and return, at the latest
    /// `RPCNET_DRAIN_SECONDS` plus 7 s after the start of the shutdown. It can also return earlier. **If it fails or panics, the app
    /// shuts down**, and `run` returns the error.
    ///
    /// ```no_run
    /// # async fn flush() -> std::io::Result<()> { Ok(()) }
    /// # fn example(app: rpcnet_app::App) -> rpcnet_app::App {
    /// app.job(|stop| async move {
    ///     stop.await;
    ///     Ok(flush().await?)
    /// })
    /// # }
    /// ```
    #[track_caller]
    pub fn job<F>(mut self, job: impl FnOnce(BoxFuture<'static, ()>) -> F + Send + 'static) -> Self
    where
        F: Future<Output = rpcnet::Result<()>> + Send + 'static,
    {
        self.components.current().jobs.push(Job::new("job", job));
        self
    }

    /// Adds a server of your own, such as an axum router, with the same start and shutdown as the RPC server.
    ///
    /// `server` gets the future for its graceful shutdown. It completes 2 s after `/readyz` has started to fail, and the requests
    /// then have `RPCNET_DRAIN_SECONDS` to finish. They can use the [`client`](Self::client) and the [jobs](Self::job) until then. **If
    /// the server fails or panics, the app shuts down**, and [`run`](Self::run) returns the error.
    ///
    /// ```no_run
    /// # fn example(app: rpcnet_app::App, listener: tokio::net::TcpListener, router: axum::Router) -> rpcnet_app::App {
    /// app.serve(|stop| axum::serve(listener, router).with_graceful_shutdown(stop))
    /// # }
    /// ```
    #[track_caller]
    pub fn serve<F>(mut self, server: impl FnOnce(BoxFuture<'static, ()>) -> F + Send + 'static) -> Self
    where
        F: IntoFuture<Output = io::Result<()>, IntoFuture: Send + 'static>,
    {
        self.servers.push(Job::new("server", |stop| server(stop).into_future()));
        self
    }

    /// Adds a readiness check. The app gets no calls, and starts no tasks and servers, until all its checks have passed. The checks of
    /// one [component](Self::component) do not delay the tasks of another one, nor its calls within the process.
    ///
    /// It then repeats them each second, and is [not ready](ClusterMembership::set_not_ready) while one fails, panics or takes longer
    /// than 2 s. The reason consists of `name` and the error. Each new one is logged and sent to all nodes, so keep secrets, times
    /// and counters out of the error.
    pub fn ready_when<F, E>(mut self, name: &str, check: impl FnMut() -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display,
    {
        self.parts.http.set_starting(true);
        self.components.current().checks.add(name, check);
        self
    }

    pub(crate) fn ready_unless_revoked(&mut self, certificate: Option<Tls>) {
        self.components.current().checks.certificate = certificate;
    }

    /// Announces the services, and serves until the process gets SIGTERM or Ctrl-C. Then [drains](ClusterMembership::drain) the
    /// worker, leaves the cluster, closes the HTTP port and ends the jobs. After Ctrl-C, an idle worker that is alone on the loopback
    /// interface skips the notice of 2 s.
    ///
    /// Let your process manager wait for `RPCNET_DRAIN_SECONDS` plus 10 s before it kills the process. **In two cases, the app ends the
    /// process itself**: with status 130 after a second Ctrl-C, and with status 1 if aborted handlers still block their threads
    /// `RPCNET_DRAIN_SECONDS` plus 9 s after a signal, and the runtime has begun to shut down. To prevent both, use
    /// [`run_until`](Self::run_until).
    ///
    /// # Errors
    ///
    /// Returns an error before it serves if the worker has neither a service nor a component, or if a service, an access rule or its slots
    /// are invalid. [`StartError::Missing`] lists the settings that its methods lack, such as a store or an access rule.
    /// It also fails if the store is unavailable, or if another cluster has become its owner since `bind`.
    /// Returns an error after the shutdown if a [job](Self::job) or a [server](Self::serve) has failed.
    pub async fn run(self) -> Result<DrainReport, StartError> {
        // Boxed, so that the crates that await this future do not compile it again.
        fn boxed(app: App) -> BoxFuture<'static, Result<DrainReport, StartError>> {
            Box::pin(app.run_until_signal())
        }
        boxed(self).await
    }

    async fn run_until_signal(mut self) -> Result<DrainReport, StartError> {
        let signals = self.signals.take().map_or_else(|| Signals::install(self.node()), Ok);
        let first_signal = self.signals.insert(signals.map_err(StartError::Signal)?).subscribe();

        let (load, drain_timeout) = (self.server().map(Server::load), self.parts.drain_timeout);
        let result = self.run_until(std::future::pending()).await;

        if let Some((load, signal)) = load.zip(*first_signal.borrow()) {
            signals::exit_if_handlers_outlive_runtime(load, signal.at + drain_timeout);
        }
        result
    }

    /// Like [`run`](Self::run), but starts the shutdown when `stop` completes. Without
    /// [`handle_signals`](crate::AppBuilder::handle_signals), it handles no signals and never ends the process.
    ///
    /// # Errors
    ///
    /// See [`run`](Self::run).
    pub async fn run_until(mut self, stop: impl Future<Output = ()>) -> Result<DrainReport, StartError> {
        let mut completed = self.complete_server();
        if completed.is_ok()
            && let Some(prepared) = self.worker.as_ref().map(Worker::prepare_store)
        {
            completed = prepared.await;
        }
        if let Err(error) = completed {
            self.parts.close().await;
            return Err(error);
        }

        // The receiver must outlive the shutdown. Otherwise a repeated signal would end the process.
        let mut first_signal = self.signals.as_ref().map(Signals::subscribe);
        let signal = async { *first_signal.as_mut()?.wait_for(Option::is_some).await.ok()? };
        let stop = async {
            tokio::select! {
                biased;
                () = stop => Stop::Other,
                Some(signal) = signal => signal.stop,
            }
        };

        Box::pin(self.parts.run(self.worker, self.components, self.servers, stop)).await
    }

    /// Checks the services, and adds the limits and the access rules.
    fn complete_server(&mut self) -> Result<(), StartError> {
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        self.components.check()?;

        let has_unused_rules = !self.access.rules.is_empty() && !self.parts.http.forwards_calls();
        match &mut self.worker {
            None if !has_unused_rules && self.slots.is_empty() && self.unlimited.is_empty() => {}
            None => return Err(StartError::NoServer),
            // `bind` precedes the components, so a program cannot know whether the selected ones have a service.
            Some(worker) if !worker.server.has_own_methods() && !self.components.are_used() => {
                return Err(StartError::NoService);
            }
            Some(worker) => {
                self.parts.node.serve_status(&mut worker.server).map_err(StartError::Server)?;
                discovery::serve_feed(&mut worker.server, &self.parts.node, &mut self.access.rules);
                worker.set_limits(&self.slots, &self.unlimited)?;
            }
        }

        let mut missing = self.access.apply(self.worker.as_mut(), &self.parts.http)?;
        missing.extend(self.worker.iter().flat_map(Worker::missing_store));
        Ok(MissingSettings::check(missing)?)
    }
}

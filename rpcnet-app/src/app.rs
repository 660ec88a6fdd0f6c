//! An app whose ports are open: its services and access rules, its run, and its graceful shutdown.

use std::{fmt, time::Duration};

use rpcnet::{AnyChannel, DrainReport, Server, Service, transport::BoxFuture};
use rpcnet_cluster::{ClusterMembership, ResilientClient, membership::DRAINING_TAG};
use rpcnet_http::HttpServer;
use tokio::task::JoinSet;
use tracing::{info, warn};

use crate::{error::StartError, process};

/// The time that the HTTP port has to send its last responses, after all calls have ended.
const HTTP_GRACE: Duration = Duration::from_secs(2);

/// A process in a cluster: a node, a client for the workers, an HTTP port, and usually an RPC server.
///
/// 1. [`from_env`](Self::from_env) reads the settings.
/// 2. [`bind`](crate::AppBuilder::bind) opens the ports and joins the cluster. From now on, [`client`](Self::client) and
///    [`channel`](Self::channel) call other workers. A process without services uses [`join`](crate::AppBuilder::join) instead.
/// 3. [`service`](Self::service) and [`allow`](Self::allow) add the services and their access rules.
/// 4. [`run`](Self::run) checks them, announces the services, and serves until the process is asked to stop.
///
/// The [crate documentation](crate) has an example. A worker that is dropped stops its server and leaves the cluster.
#[derive(Debug)]
#[must_use = "a worker gets no calls before `run`"]
pub struct App {
    worker: Option<Worker>,
    node: ClusterMembership,
    http: HttpServer,
    client: ResilientClient,
    /// The methods and callers of each rule. They are added last, because a rule can come before its service.
    access_rules: Vec<(String, Vec<String>)>,
    /// The name, the count and the methods of each group of slots. They are added last too.
    slots: Vec<(String, usize, Vec<String>)>,
    tasks: Vec<Task>,
    /// The first error of `service`.
    error: Option<StartError>,
}

/// A background job. The wrapper implements `Debug`, which futures do not.
struct Task(BoxFuture<'static, ()>);

/// The parts that only an app with a server has.
#[derive(Debug)]
pub(crate) struct Worker {
    server: Server,
    clients: Clients,
    drain_timeout: Duration,
    _membership: LeaveOnDrop,
}

/// The identities that the ports of a worker give to their clients.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Clients {
    /// The RPC port has TLS.
    WithCertificates,
    /// Only the HTTP port has tokens or TLS.
    IdentifiedByHttp,
    /// There are no identities, and only programs on this host can connect.
    AnonymousOnThisHost,
    Anonymous,
}

/// Ends a node with its server. The HTTP port would otherwise keep the node running, and clients would call a closed port.
#[derive(Debug)]
struct LeaveOnDrop(ClusterMembership);

impl App {
    pub(crate) fn new(
        worker: Option<Worker>,
        node: ClusterMembership,
        http: HttpServer,
        client: ResilientClient,
    ) -> Self {
        Self {
            worker,
            node,
            http,
            client,
            access_rules: Vec::new(),
            slots: Vec::new(),
            tasks: Vec::new(),
            error: None,
        }
    }

    /// Returns the client for the workers of the cluster, including this one. Each call goes to a worker with its service.
    ///
    /// Its methods set selectors, retries and hedging.
    pub fn client(&self) -> ResilientClient {
        self.client.clone()
    }

    /// Returns [`client`](Self::client) as an [`AnyChannel`], for a field such as `InventoryClient<AnyChannel>` that holds a fake
    /// in tests.
    pub fn channel(&self) -> AnyChannel {
        AnyChannel::new(self.client())
    }

    /// Returns the cluster node: its address, the members and their events, and its [readiness](ClusterMembership::set_not_ready).
    pub fn node(&self) -> &ClusterMembership {
        &self.node
    }

    /// Returns the HTTP port.
    pub fn http(&self) -> &HttpServer {
        &self.http
    }

    /// Returns the RPC server, or `None` after [`join`](crate::AppBuilder::join).
    pub fn server(&self) -> Option<&Server> {
        self.worker.as_ref().map(|worker| &worker.server)
    }

    /// Returns the name of this node, from `RPCNET_LABEL`.
    pub fn label(&self) -> String {
        let node = self.node.visible_node(self.node.local_node_id());
        node.map(|node| node.label.to_string()).unwrap_or_default()
    }

    /// Adds a service: the type `XServer` that `#[rpc_trait]` generates for a trait `X`. [`run`](Self::run) returns the error if
    /// the server already has one of its methods.
    pub fn service(mut self, service: impl Service) -> Self {
        let result = match &mut self.worker {
            Some(worker) => worker.server.service(service).map_err(StartError::Server),
            None => Err(StartError::NoServer),
        };

        self.error = self.error.or(result.err());
        self
    }

    /// Adds an access rule for RPC and HTTP: only `callers` may call `methods`. See
    /// [`ServerBuilder::allow`](rpcnet::ServerBuilder::allow) for the patterns. **A method without a rule is open to every client
    /// with a valid certificate.**
    ///
    /// Without TLS, the rules apply to the names of the HTTP port's [tokens](rpcnet_http::HttpServerBuilder::bearer_tokens), or else to
    /// the identity that a layer sets. A restricted method rejects callers without an identity, with one exception for development:
    /// all ports are on the loopback interface, and have neither TLS nor tokens besides the monitoring token. The worker then logs a
    /// warning. If such a worker has other addresses or `RPCNET_ALLOW_PLAINTEXT`, [`run`](Self::run) returns an error.
    pub fn allow<'a>(mut self, methods: &str, callers: impl IntoIterator<Item = &'a str>) -> Self {
        let callers = callers.into_iter().map(|caller| caller.trim().to_owned());
        self.access_rules.push((methods.trim().to_owned(), callers.collect()));
        self
    }

    /// Lets `methods` run at most `count` calls at once on this worker, all together. Further calls wait in its queue, or go to
    /// another worker. For a method without slots, the worker finds the limit itself.
    ///
    /// See [`ServerBuilder::slots`](rpcnet::ServerBuilder::slots) for the patterns. [`run`](Self::run) returns an error if `count` is
    /// 0, a pattern matches no method, or a method is in two groups.
    pub fn slots<'a>(mut self, name: &str, count: usize, methods: impl IntoIterator<Item = &'a str>) -> Self {
        let methods = methods.into_iter().map(|method| method.trim().to_owned());
        self.slots.push((name.to_owned(), count, methods.collect()));
        self
    }

    /// Adds a background job, such as a periodic cleanup or a health check. [`run`](Self::run) spawns it, and cancels it when the
    /// shutdown starts. The app continues if the job ends or panics.
    pub fn task(mut self, job: impl Future<Output = ()> + Send + 'static) -> Self {
        self.tasks.push(Task(Box::pin(job)));
        self
    }

    /// Announces the services, and serves until the process gets SIGTERM or Ctrl-C. Then [drains](ClusterMembership::drain) the
    /// worker, leaves the cluster and closes the HTTP port. An app without a server only waits, and then leaves.
    ///
    /// Let your process manager wait for `RPCNET_DRAIN_SECONDS` plus 10 s before it kills the process.
    ///
    /// # Errors
    ///
    /// Returns an error before it serves if the worker has no service, or if a service, an access rule or its slots are invalid.
    pub async fn run(self) -> Result<DrainReport, StartError> {
        let stop = process::stop_signal().map_err(StartError::Signal)?;
        self.run_until(stop).await
    }

    /// Like [`run`](Self::run), but starts the shutdown when `stop` completes, and handles no signals.
    ///
    /// # Errors
    ///
    /// See [`run`](Self::run).
    pub async fn run_until(mut self, stop: impl Future<Output = ()>) -> Result<DrainReport, StartError> {
        let checked = self.complete_server();

        let stop = async {
            let mut tasks: JoinSet<_> = self.tasks.into_iter().map(|task| task.0).collect();
            stop.await;
            tasks.shutdown().await;
        };

        let result = match (checked, self.worker) {
            (Err(error), _) => Err(error),
            (Ok(()), Some(worker)) => Ok(Box::pin(worker.serve(&self.node, &self.http, stop)).await),
            (Ok(()), None) => {
                stop.await;
                Ok(DrainReport::default())
            }
        };

        self.node.leave().await;
        self.http.shutdown(HTTP_GRACE).await;
        result
    }

    /// Checks the services, and adds the slots and the access rules.
    fn complete_server(&mut self) -> Result<(), StartError> {
        if let Some(error) = self.error.take() {
            return Err(error);
        }

        match &mut self.worker {
            None if self.access_rules.is_empty() && self.slots.is_empty() => Ok(()),
            None => Err(StartError::NoServer),
            Some(worker) if !worker.server.has_own_methods() => Err(StartError::NoService),
            Some(worker) => {
                self.node.serve_status(&mut worker.server).map_err(StartError::Server)?;
                worker.add_slots(&self.slots)?;
                worker.add_access_rules(&self.access_rules)
            }
        }
    }
}

impl Worker {
    pub(crate) fn new(
        server: Server,
        node: &ClusterMembership,
        clients: Clients,
        drain_timeout: Duration,
    ) -> Self {
        Self { server, clients, drain_timeout, _membership: LeaveOnDrop(node.clone()) }
    }

    fn add_slots(&mut self, slots: &[(String, usize, Vec<String>)]) -> Result<(), StartError> {
        for (name, count, methods) in slots {
            self.server
                .slots(name, *count, methods.iter().map(String::as_str))
                .map_err(StartError::Server)?;
        }
        Ok(())
    }

    fn add_access_rules(&mut self, rules: &[(String, Vec<String>)]) -> Result<(), StartError> {
        for (methods, callers) in rules {
            self.server.allow(methods, callers.iter().map(String::as_str)).map_err(StartError::Server)?;
        }

        match self.clients {
            _ if rules.is_empty() => {}
            Clients::WithCertificates => {}
            Clients::IdentifiedByHttp => self.server.apply_rules_after_layers(false),
            Clients::AnonymousOnThisHost => {
                self.server.apply_rules_after_layers(true);
                warn!(
                    "the access rules are off for callers without an identity, so all programs on this host can call all \
                     methods unless a layer rejects them; set RPCNET_SECURITY"
                );
            }
            Clients::Anonymous => return Err(StartError::RulesWithoutTls),
        }
        Ok(())
    }

    async fn serve(
        self,
        node: &ClusterMembership,
        http: &HttpServer,
        stop: impl Future<Output = ()>,
    ) -> DrainReport {
        let Self { server, drain_timeout, _membership, .. } = self;

        // In this order, no client sees a worker that accepts calls and has not announced its services.
        node.announce_services(&server).await;
        node.remove_tag(DRAINING_TAG).await;
        info!(
            services = ?server.service_names(),
            rpc = %server.local_addr(),
            gossip = %node.local_addr(),
            http = %http.local_addr(),
            "worker is ready"
        );

        let handle = server.handle();
        let shut_down = async {
            tokio::select! {
                () = stop => {}
                report = handle.stopped() => return report,
            }

            info!(timeout = ?drain_timeout, "worker is shutting down");
            node.drain(&handle, drain_timeout).await
        };

        let ((), report) = tokio::join!(server.serve(), shut_down);
        info!(calls_aborted = report.calls_aborted, "worker has stopped");
        report
    }
}

impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Task")
    }
}

impl Drop for LeaveOnDrop {
    fn drop(&mut self) {
        // Without a runtime, the node has stopped too.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let node = self.0.clone();
            runtime.spawn(async move { node.leave().await });
        }
    }
}

//! The parts of this process that the HTTP server reports on: its RPC server, its node and its cluster client.

use std::{
    borrow::Cow,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet::{ServerHandle, schema::Schema, workspace::AccessRules};
use rpcnet_cluster::{
    ClusterMembership, LoadBalancing, Node, ResilientClient, WorkerHealth, WorkerRegistry, health_dashboard,
    membership::DRAINING_TAG, status::Survey,
};
use tokio::{runtime::Handle, sync::watch, task::JoinSet};

use crate::{
    HttpError, access::AccessPolicy, event_log::EventLog, hidden_errors::HiddenErrors, rejections::Rejections,
};

/// The time in which a working runtime runs a new task, even under high load.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a process must not get new calls.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotReady {
    /// It is starting or shutting down.
    #[error("{0}")]
    Phase(&'static str),
    /// The program has reported this reason.
    #[error("not ready: {0}")]
    Reported(String),
}

#[derive(Debug, Default)]
pub(crate) struct Process {
    /// The access settings of the port. The server needs them for calls that other workers route here.
    pub(crate) access: Arc<AccessPolicy>,
    pub(crate) server: OnceLock<ServerHandle>,
    /// Whether the transport of the server rejects anonymous clients. Set before `server`.
    pub(crate) server_requires_credentials: OnceLock<bool>,
    server_schema: OnceLock<Schema>,
    pub(crate) node: OnceLock<ClusterMembership>,
    /// Why the process is not ready, as long as it has no node. A node has its own report.
    not_ready_reason: Mutex<Option<String>>,
    /// Whether an app waits for `run`, or for the first success of its readiness checks.
    pub(crate) is_starting: AtomicBool,
    /// Whether the program has called `HttpService::authenticated`.
    pub(crate) has_authenticated_service: AtomicBool,
    /// Set at the first request for `/readyz`.
    pub(crate) has_readiness_probes: OnceLock<()>,
    /// Whether the port, the server or the node is deployed.
    is_deployed: AtomicBool,
    pub(crate) hidden_errors: HiddenErrors,
    pub(crate) rejections: Rejections,
    pub(crate) event_log: watch::Sender<EventLog>,
    pub(crate) client: Mutex<Option<ResilientClient>>,
    /// The reports of the workers, while a page that shows them is open.
    pub(crate) survey: Mutex<Weak<Mutex<Survey>>>,
    /// Routes keys if `client` is for other workers than this one.
    own_cluster_client: OnceLock<ResilientClient>,
    route_warning: OnceLock<()>,
    /// The services to which calls are forwarded.
    pub(crate) forwarded: Schema,
    /// The access rules of an app, which forwards no call before it has set them.
    pub(crate) forwarding_rules: OnceLock<AccessRules>,
    /// The runtimes of the server and the node. They can differ from that of the HTTP server.
    runtimes: Mutex<Vec<Handle>>,
}

impl Process {
    pub(crate) fn new(access: AccessPolicy, forwarded: Schema) -> Self {
        Self { access: Arc::new(access), forwarded, ..Self::default() }
    }

    /// Records whether one part of the process is deployed. Call it before that part serves.
    pub(crate) fn add_part(&self, is_deployed: bool) {
        self.is_deployed.fetch_or(is_deployed, Ordering::SeqCst);
    }

    pub(crate) fn is_deployed(&self) -> bool {
        self.is_deployed.load(Ordering::SeqCst)
    }

    pub(crate) fn attach_server(
        &self,
        server: ServerHandle,
        requires_credentials: bool,
    ) -> Result<(), HttpError> {
        self.server_requires_credentials
            .set(requires_credentials)
            .map_err(|_| HttpError::AlreadyAttached("an RPC server"))?;
        self.server.get_or_init(|| server);
        self.runtimes.lock().push(Handle::current());
        Ok(())
    }

    pub(crate) fn attach_node(&self, node: &ClusterMembership) -> Result<(), HttpError> {
        let mut not_ready_reason = self.not_ready_reason.lock();
        self.node.set(node.clone()).map_err(|_| HttpError::AlreadyAttached("a node"))?;
        if let Some(reason) = not_ready_reason.take() {
            node.set_not_ready(reason);
        }
        drop(not_ready_reason);

        self.runtimes.lock().push(Handle::current());
        self.client.lock().get_or_insert_with(|| client_for_all_workers(node));
        Ok(())
    }

    /// Returns the client that finds the worker of an idempotency key, or `None` if this process handles all its keyed calls.
    pub(crate) fn client_for_keys(&self) -> Option<ResilientClient> {
        self.server.get()?.keyed_gauge().has_own_records().then(|| self.client_for_peers())?
    }

    /// Returns whether a routed call can be passed to the worker of its key. Warns once if a node cannot do so.
    pub(crate) fn can_route(&self) -> bool {
        let has_peers = self.client_for_peers().is_some();
        if !has_peers && self.node.get().is_some() {
            self.route_warning.get_or_init(|| {
                tracing::warn!(
                    "the HTTP port ignores `route`, because this worker is in no cluster; if there are several workers, use gossip, \
                     or a gateway with their list"
                );
            });
        }
        has_peers
    }

    /// Returns a client for the workers to which this one belongs, or `None` if it is in no cluster.
    pub(crate) fn client_for_peers(&self) -> Option<ResilientClient> {
        let node = self.node.get().filter(|node| node.has_gossip())?;
        if self.local_node().is_some_and(|node| node.rpc_addr.is_none()) {
            return None;
        }

        let client = self.client.lock().clone().filter(|client| client.selects(node.local_node_id()));
        client.or_else(|| Some(self.own_cluster_client.get_or_init(|| client_for_all_workers(node)).clone()))
    }

    /// Returns an error if a runtime runs no tasks. If the runtime of the HTTP server is blocked, the request gets no response.
    pub(crate) async fn check_live(&self) -> Result<(), &'static str> {
        let mut probes = JoinSet::new();
        for runtime in self.runtimes.lock().iter() {
            probes.spawn_on(async {}, runtime);
        }
        loop {
            match tokio::time::timeout(PROGRESS_TIMEOUT, probes.join_next()).await {
                Ok(None) => return Ok(()),
                Ok(Some(Ok(()))) => {}
                _ => {
                    return Err(
                        "the runtime makes no progress: its threads are blocked, or it was shut down",
                    );
                }
            }
        }
    }

    /// Records why the process is not ready, or with `None` that it is ready.
    pub(crate) fn set_not_ready_reason(&self, reason: Option<String>) {
        let mut current = self.not_ready_reason.lock();

        if let Some(node) = self.node.get() {
            return reason.map_or_else(|| node.set_ready(), |reason| node.set_not_ready(reason));
        }

        match &reason {
            _ if reason == *current => {}
            Some(reason) => tracing::warn!(reason, "process is not ready"),
            None => tracing::info!("process is ready again"),
        }
        *current = reason;
    }

    /// Returns an error if the process must not get new calls.
    ///
    /// The result does not depend on other nodes. Otherwise a network partition would remove all endpoints of a Kubernetes service.
    pub(crate) fn check_ready(&self) -> Result<(), NotReady> {
        self.check_serving().map_err(NotReady::Phase)?;

        let own_reason = self.not_ready_reason.lock().clone();
        match own_reason.or_else(|| self.node.get()?.not_ready_reason()) {
            Some(reason) => Err(NotReady::Reported(reason)),
            None => self.check_started().map_err(NotReady::Phase),
        }
    }

    /// Returns an error until an app runs, and its readiness checks have passed for the first time.
    pub(crate) fn check_started(&self) -> Result<(), &'static str> {
        if self.is_starting.load(Ordering::Relaxed) {
            return Err(
                "the process is starting: it has not called `App::run`, its readiness checks have not passed yet, or it waits for its \
                 first quorum",
            );
        }
        Ok(())
    }

    /// Returns an error if the process is starting or shutting down.
    pub(crate) fn check_serving(&self) -> Result<(), &'static str> {
        if self.server.get().is_none() && self.client.lock().is_none() {
            Err("the process is starting: the HTTP server has no server, node or client yet")
        } else if self.server.get().is_some_and(|server| !server.is_serving()) {
            Err("the server has not started to serve, or is shutting down")
        } else if self.event_log.borrow().has_left {
            Err("the node has left the cluster")
        } else if self.local_node().is_some_and(|node| node.tags.contains_key(DRAINING_TAG)) {
            // A starting worker has this tag too.
            self.check_started()?;
            Err("the node is draining")
        } else {
            Ok(())
        }
    }

    pub(crate) fn server_schema(&self) -> Cow<'_, Schema> {
        match self.server.get() {
            Some(server) if server.is_serving() || self.server_schema.get().is_some() => {
                Cow::Borrowed(self.server_schema.get_or_init(|| server.schema()))
            }
            // Services can still be added.
            server => Cow::Owned(server.map(ServerHandle::schema).unwrap_or_default()),
        }
    }

    pub(crate) fn local_node(&self) -> Option<Node> {
        let node = self.node.get()?;
        node.visible_node(node.local_node_id())
    }

    pub(crate) fn workers(&self) -> Vec<WorkerHealth> {
        let client = self.client.lock().clone();
        client.map(|client| health_dashboard(client.registry()).workers().to_vec()).unwrap_or_default()
    }
}

fn client_for_all_workers(node: &ClusterMembership) -> ResilientClient {
    ResilientClient::new(WorkerRegistry::new(node, LoadBalancing::default()))
}

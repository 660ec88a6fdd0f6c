//! The settings of an app. `member` starts a worker or another member with them, and `connect` a caller.

mod connect;
mod http;
mod member;

use std::{
    ffi::OsString,
    fmt,
    sync::{Arc, OnceLock},
};

use futures_core::Stream;
use rpcnet::{
    ServerBuilder,
    layer::{BearerLayer, TokenError},
    workspace::{open_files, text::trim},
};
use rpcnet_cluster::{
    Balancer, ClusterMembership, ClusterMembershipBuilder, ListedWorker, LoadBalancing, NodeId, QuorumRule,
    ResilientClient, Security, WorkerRegistry, membership::VERSION_TAG,
};
use rpcnet_http::{HttpError, HttpServerBuilder};
use sync_wrapper::SyncWrapper;

use crate::{
    app::App,
    components::Components,
    discovery::{self, Source},
    environment::Environment,
    error::StartError,
    process,
    store::TypedStore,
};

/// Changes the settings of one of the underlying builders.
type Configure<B, R = B> = SyncWrapper<Box<dyn FnOnce(B) -> R + Send>>;

/// Settings of an [`App`], created by [`App::from_env`]. Settings in code override those in the environment, except for
/// `RPCNET_METHOD_LIMITS` and `RPCNET_DRAIN_SECONDS`. Seeds in code add to `RPCNET_SEEDS`, and a cluster name must equal `RPCNET_CLUSTER`.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), rpcnet_app::StartError> {
/// use rpcnet_app::{App, cluster::LoadBalancing};
///
/// let app = App::from_env()?
///     .tag("role", "shop")
///     .balancing(LoadBalancing::LeastConnections)
///     .with_server(|server| server.concurrent_calls_max(64))
///     .with_node(|node| node.capacity(64))
///     .bind()
///     .await?;
/// # Ok(()) }
/// ```
#[must_use = "nothing starts before `bind` or `join`"]
pub struct AppBuilder {
    environment: Environment,
    security: Option<Security>,
    balancer: Balancer,
    token: Option<BearerLayer>,
    components: Components,
    /// The source of the workers, if it is not gossip.
    source: Option<Source>,
    server_settings: Vec<Configure<ServerBuilder>>,
    node_settings: Vec<Configure<ClusterMembershipBuilder>>,
    http_settings: Vec<Configure<HttpServerBuilder, Result<HttpServerBuilder, HttpError>>>,
    /// Set when the store is open.
    store: TypedStore,
    has_quorum_gate: bool,
    handles_signals: bool,
    /// Whether the app runs in a test cluster, without an HTTP port and signals.
    pub(crate) is_simulated: bool,
    /// The node and the client, for the settings that need them. Set when the node has started.
    pub(crate) node: Arc<OnceLock<ClusterMembership>>,
    pub(crate) client: Arc<OnceLock<ResilientClient>>,
}

impl App {
    /// Reads the settings from the environment. An empty variable counts as unset.
    ///
    /// On the loopback interface, without TLS, tokens and `RPCNET_ALLOW_PLAINTEXT`, an app is in *development*, and needs no variable. Every
    /// other app is *deployed*, and does not start without `RPCNET_CLUSTER`. With a keyed method, it also needs `RPCNET_STORE`.
    ///
    /// | variable | default | sets |
    /// |---|---|---|
    /// | `RPCNET_SEEDS` | none | the gossip addresses of other nodes, such as `a:7946,b:7946` |
    /// | `RPCNET_RPC_SEEDS` | `RPCNET_SEEDS` | the RPC addresses of workers, for [`connect`](AppBuilder::connect) |
    /// | `RPCNET_WORKERS` | none | DNS names or addresses of all workers, such as `workers.example:7001`. The app then has [no gossip](AppBuilder::workers) |
    /// | `RPCNET_SECURITY` | none | the [file](Security) with certificates and gossip keys, for RPC, gossip and HTTP |
    /// | `RPCNET_STORE` | in development, `memory` | the store for keyed calls, as a URL with its settings. It needs a [feature](crate#features) |
    /// | `RPCNET_GOSSIP_ADDRESS` | `127.0.0.1:0` | the address for gossip |
    /// | `RPCNET_RPC_ADDRESS` | the host for gossip, port 0 | the address for calls |
    /// | `RPCNET_HTTP_ADDRESS` | `127.0.0.1:0` | the address for health checks, metrics, the live page and calls with JSON |
    /// | `RPCNET_REACHABLE_AT` | the host for gossip; for `0.0.0.0`, the address that reaches the seeds | the IP address or name that other nodes use |
    /// | `RPCNET_LABEL` | `HOSTNAME`, the selected components, or the name of the program | the name of the node in logs and tables |
    /// | `RPCNET_NODE_ID` | random | a name or UUID that only this node has, such as the name of a StatefulSet's pod. The node then keeps its id at a restart |
    /// | `RPCNET_TAGS` | none | tags for selectors, such as `role=shop,zone=eu-1` |
    /// | `RPCNET_CLUSTER` | in development, `rpcnet` | the name of the cluster, which no other one may have. The app calls no worker with another name |
    /// | `RPCNET_CLUSTER_SIZE` | none | the most nodes that ever run at once. [`quorum_gate`](AppBuilder::quorum_gate) and `require_quorum` need it |
    /// | `RPCNET_MONITORING_TOKEN` | none | a bearer token for the metrics and the page. It calls no method |
    /// | `RPCNET_CALL_TOKEN` | none | a bearer token for calls over HTTP, as `TOKEN` or `NAME:TOKEN`. The name is the identity of its clients, by default `client` |
    /// | `RPCNET_METHOD_LIMITS` | none | [slots](App::slots) or no limit for some methods, such as `Orders/*+Reports/get=8,Search/*=off`. It overrides the code |
    /// | `RPCNET_DRAIN_SECONDS` | 20 | the time that running calls have to finish at a shutdown |
    /// | `RPCNET_ALLOW_PLAINTEXT` | `false` | whether a process without `RPCNET_SECURITY` may use other than loopback addresses |
    ///
    /// In `RPCNET_METHOD_LIMITS`, all methods of an entry share its slots. Each method follows its most specific pattern, and the last of
    /// equal ones. A pattern that matches no method causes only a warning, so that several programs can share one value.
    ///
    /// # Errors
    ///
    /// Returns an error if a value is invalid, or if the security file cannot be loaded.
    pub fn from_env() -> Result<AppBuilder, StartError> {
        Self::from_vars(std::env::vars_os())
    }

    /// Like [`from_env`](Self::from_env), but reads these names and values instead: for tests, for command-line arguments, or
    /// for other defaults. If a name is repeated, its last value counts. For no variables, pass `[("", ""); 0]`.
    ///
    /// ```
    /// use rpcnet_app::App;
    ///
    /// let defaults = [("RPCNET_HTTP_ADDRESS".into(), "127.0.0.1:9090".into())];
    /// let app = App::from_vars(defaults.into_iter().chain(std::env::vars_os()))?;
    /// # Ok::<(), rpcnet_app::StartError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// See [`from_env`](Self::from_env).
    pub fn from_vars(
        vars: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>,
    ) -> Result<AppBuilder, StartError> {
        let environment =
            Environment::parse(vars.into_iter().map(|(name, value)| (name.into(), value.into())))?;
        let security = environment.security_file.as_ref().map(Security::from_file).transpose();

        Ok(AppBuilder {
            source: environment.workers.clone().map(discovery::static_source),
            environment,
            security: security.map_err(StartError::Security)?,
            balancer: LoadBalancing::default().into(),
            token: None,
            components: Components::default(),
            server_settings: Vec::new(),
            node_settings: Vec::new(),
            http_settings: Vec::new(),
            store: TypedStore::default(),
            has_quorum_gate: false,
            handles_signals: false,
            is_simulated: false,
            node: Arc::default(),
            client: Arc::default(),
        })
    }
}

impl AppBuilder {
    /// Adds a tag for [selectors](ResilientClient::select), such as `zone` = `eu-1`. Removes white space around both parts.
    pub fn tag(mut self, key: &str, value: &str) -> Self {
        self.environment.tags.push((trim(key).to_owned(), trim(value).to_owned()));
        self
    }

    /// Runs only these [components](App::component), such as those in `std::env::args().skip(1)`. Without a name, the app runs all of
    /// them. [`App::run`] returns an error for an unknown name.
    pub fn components(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.components.selected = names.into_iter().map(Into::into).collect();
        self
    }

    /// Sets how [`App::client`] selects workers. Default: [`LoadBalancing::default`].
    pub fn balancing(mut self, balancing: impl Into<Balancer>) -> Self {
        self.balancer = balancing.into();
        self
    }

    /// Sends a bearer token with each call of the client from [`connect`](Self::connect) or [`App::client`], and with its requests for
    /// the list of workers. Workers check it with [`AuthorizeLayer::bearer`](rpcnet::layer::AuthorizeLayer::bearer).
    ///
    /// A call that has the metadata `authorization` keeps its own value. The HTTP port does not add the token to the calls that it
    /// forwards. Use TLS, because the token is readable on a plain connection.
    ///
    /// ```no_run
    /// # async fn example(token: &str) -> rpcnet::Result<()> {
    /// let client = rpcnet_app::App::from_env()?.bearer_token(token)?.connect().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if the token is empty, too long, or has characters other than letters, digits and `-._~+/=`.
    pub fn bearer_token(mut self, token: &str) -> Result<Self, TokenError> {
        self.token = Some(BearerLayer::new(token)?);
        Ok(self)
    }

    /// Rejects calls to methods without `#[rpc(read)]` while this worker does not hold the quorum.
    ///
    /// **`bind` returns an error without `RPCNET_CLUSTER_SIZE`** or [`QuorumRule::FixedSize`]. With a size, a new worker is ready only when
    /// it holds the quorum, after 5 s, unless it is alone or too few nodes run.
    ///
    /// It adds [`ClusterMembership::quorum_gate`] as the last layer of the server. [Without gossip](Self::workers), `bind`
    /// returns an error.
    pub fn quorum_gate(mut self) -> Self {
        self.has_quorum_gate = true;
        self
    }

    /// Sets a hook that merges your data after a network partition. It gets [`App::client`], and the nodes that are back.
    ///
    /// See [`ClusterMembershipBuilder::reconcile`]. Give the hook a deadline.
    pub fn reconcile<F>(
        self,
        hook: impl Fn(ResilientClient, Vec<NodeId>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let client = Arc::clone(&self.client);

        self.with_node(|node| {
            node.reconcile(move |back| {
                // Before `bind` has returned, the program has no data to merge.
                let merge = client.get().map(|client| hook(client.clone(), back));
                async {
                    if let Some(merge) = merge {
                        merge.await;
                    }
                }
            })
        })
    }

    /// Handles SIGTERM and Ctrl-C as soon as the node has started, for a program that works between `bind` or `join` and
    /// [`App::run`], or never calls it. While the app does not run, a signal makes the node leave, and **ends the process** with
    /// status 143 or 130. Otherwise the other nodes would count it as a crash.
    ///
    /// It is off by default, because it would take the signals from a program that has its own handlers.
    pub fn handle_signals(mut self) -> Self {
        self.handles_signals = !self.is_simulated;
        self
    }

    /// Takes the workers from a source of your own instead of gossip: see [`WorkerRegistry::from_lists`]. It replaces
    /// `RPCNET_WORKERS` and the seeds.
    ///
    /// Without gossip, the app opens no gossip port, and has **no quorum and no leader**. Its HTTP port does not route keyed calls to
    /// other workers, so several workers need a shared store.
    pub fn workers(mut self, lists: impl Stream<Item = Vec<ListedWorker>> + Send + 'static) -> Self {
        let source = |transport, balancer| WorkerRegistry::from_lists(lists, transport, balancer);
        self.source = Some(SyncWrapper::new(Box::new(source)));
        self
    }

    /// Changes the settings of the RPC server, such as its limits and layers.
    pub fn with_server(
        mut self,
        configure: impl FnOnce(ServerBuilder) -> ServerBuilder + Send + 'static,
    ) -> Self {
        self.server_settings.push(SyncWrapper::new(Box::new(configure)));
        self
    }

    /// Changes the settings of the cluster node, such as its capacity and quorum. The advertised address is always that of the
    /// app's server.
    pub fn with_node(
        mut self,
        configure: impl FnOnce(ClusterMembershipBuilder) -> ClusterMembershipBuilder + Send + 'static,
    ) -> Self {
        self.node_settings.push(SyncWrapper::new(Box::new(configure)));
        self
    }

    /// Changes the settings of the HTTP port. Its tokens add to those of the environment.
    ///
    /// The port forwards no calls to other workers unless you set [`forwarded_services`](HttpServerBuilder::forwarded_services).
    /// [`App::allow`] applies to forwarded calls too.
    /// With gossip and without a shared store, keyed calls of the app's own methods go to the worker of their key, with the permissions of
    /// their caller.
    pub fn with_http(
        mut self,
        configure: impl FnOnce(HttpServerBuilder) -> Result<HttpServerBuilder, HttpError> + Send + 'static,
    ) -> Self {
        self.http_settings.push(SyncWrapper::new(Box::new(configure)));
        self
    }

    /// Returns the certificates and keys from `RPCNET_SECURITY`, for other servers and channels of the program.
    pub fn security(&self) -> Option<&Security> {
        self.security.as_ref()
    }

    fn prepare_process(&self) {
        process::install_default_subscriber();
        open_files::raise_limit();
        self.environment.warn_about_mistakes();
    }

    /// Returns whether the app needs the settings of `deployment`. In a test cluster, tokens and identities need no further setting.
    fn is_deployed(&self, node: &ClusterMembershipBuilder, has_deployed_port: bool) -> bool {
        let is_deployed_in_code = !self.is_simulated && (has_deployed_port || node.is_deployed());
        is_deployed_in_code || self.security.is_some() || self.environment.allow_plaintext
    }

    /// Also passes the name of the cluster to the settings of the client.
    fn node_builder(&mut self) -> Result<ClusterMembershipBuilder, StartError> {
        let environment = &self.environment;
        let name = environment.host_name.clone().or_else(|| self.components.label());

        let mut node = ClusterMembership::builder()
            .bind_addr(&environment.gossip_address)
            .seeds(&environment.seeds)
            .label(environment.label.clone().unwrap_or_else(|| process::default_label(name)))
            .tag(VERSION_TAG, env!("CARGO_PKG_VERSION"));

        if let Some(security) = &self.security {
            node = node.security(security);
        } else if environment.allow_plaintext {
            node = node.allow_plaintext();
        }

        if let Some(ip) = environment.reachable_at {
            node = node.reachable_at(ip);
        }
        if let Some(id) = environment.node_id {
            node = node.node_id(id);
        }
        if let Some(name) = &environment.cluster_name {
            node = node.cluster_name(name);
        }
        if let Some(size) = environment.cluster_size {
            node = node.quorum(QuorumRule::FixedSize(size));
        }
        for (key, value) in &environment.tags {
            node = node.tag(key, value);
        }

        let node = self.node_settings.drain(..).fold(node, |node, configure| configure.into_inner()(node));
        environment.check_cluster_name(node.configured_cluster_name())?;
        environment.warn_if_size_is_replaced(node.configured_quorum());
        if self.balancer.configured_cluster_name().is_none() {
            self.balancer = std::mem::take(&mut self.balancer).cluster_name(node.configured_cluster_name());
        }
        Ok(if self.source.is_some() { node.without_gossip() } else { node })
    }
}

impl fmt::Debug for AppBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AppBuilder").field("security", &self.security).finish_non_exhaustive()
    }
}

fn new_client(registry: WorkerRegistry, token: Option<BearerLayer>) -> ResilientClient {
    let mut client = ResilientClient::new(registry);
    client.set_token(token);
    client
}

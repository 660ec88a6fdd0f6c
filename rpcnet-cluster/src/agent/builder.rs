//! The settings of a cluster node, and its start.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use rpcnet::MissingSettings;
use rpcnet::transport::{
    Address, BoxFuture, Transport,
    memory::{MemoryHost, MemoryNetwork},
};
use rpcnet::workspace::{
    MissingSetting, missing_cluster_name,
    text::{split_list, warn_if_padded},
};

use super::{
    ClusterMembership, JoinError,
    bound_sockets::{BoundSockets, select_local_addr, source_ip},
    counters::SharedCounters,
    driver::{Driver, DriverParts},
    gossip_encryption::GossipEncryption,
    gossip_transport::DecodeErrorCallback,
    keyring::Keyring,
    reconciler::ReconcileFn,
    seeds::Seeds,
    self_check,
    socket::Network,
    state_file::{PersistedState, StateFile, StatePersister, warn_write_failed},
};
use crate::{
    base::{DRAINING_TAG, IDENTITY_TAG, Interface, NodeId, SERVICES_TAG, STARTING_VALUE},
    membership::{Membership, MembershipConfig, NodeIdentity, TagError, is_loopback},
    metrics,
    partition::QuorumRule,
};

const CLUSTER_NAME_DEFAULT: &str = "rpcnet";

/// Settings of a cluster node, created by [`ClusterMembership::builder`].
///
/// All settings are optional. A worker in production typically uses these:
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::ClusterMembership;
///
/// let node = ClusterMembership::builder()
///     .bind_addr("127.0.0.1:0") // the gossip address
///     .seeds(["127.0.0.1:7946"]) // retried until one of them responds
///     .label("worker-7")
///     .tag("role", "worker")
///     .capacity(64)
///     .advertise("127.0.0.1:7001") // the address of its RPC server
///     .join()
///     .await?;
/// assert_eq!(node.visible_nodes().len(), 1, "no seed has responded yet");
/// # Ok(()) }
/// ```
#[derive(Debug)]
#[must_use = "nothing starts before `join`"]
pub struct ClusterMembershipBuilder {
    bind_addr: String,
    reachable_at: Option<IpAddr>,
    seeds: Vec<String>,
    id: Option<NodeId>,
    state_file: Option<PathBuf>,
    label: String,
    capacity: u32,
    tags: Vec<(String, String)>,
    rpc_addr: Option<Address>,
    config: MembershipConfig,
    /// Distinguishes the name `rpcnet` that the user has chosen from the default.
    is_name_chosen: bool,
    keyring: Option<Keyring>,
    has_gossip: bool,
    announces_no_service: bool,
    /// The transport for calls to workers. `None` for the default transport of the network.
    call_transport: Option<Arc<dyn Transport>>,
    allow_plaintext: bool,
    memory_host: Option<MemoryHost>,
    /// The wall-clock time of the start. `None` for the system clock.
    start_time: Option<SystemTime>,
    reconcile: Option<ReconcileHook>,
}

/// The reconciliation hook. The wrapper implements `Debug`, which closures do not.
struct ReconcileHook(ReconcileFn);

impl fmt::Debug for ReconcileHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReconcileHook")
    }
}

impl ClusterMembershipBuilder {
    pub(super) fn new() -> Self {
        Self {
            bind_addr: "127.0.0.1:0".to_owned(),
            reachable_at: None,
            seeds: Vec::new(),
            id: None,
            state_file: None,
            label: String::new(),
            capacity: 0,
            tags: Vec::new(),
            rpc_addr: None,
            config: MembershipConfig::new(CLUSTER_NAME_DEFAULT),
            is_name_chosen: false,
            keyring: None,
            has_gossip: true,
            announces_no_service: false,
            call_transport: None,
            allow_plaintext: false,
            memory_host: None,
            start_time: None,
            reconcile: None,
        }
    }

    /// Sets the gossip address as `host:port`. The node uses the same port number for UDP and TCP.
    ///
    /// The default is `127.0.0.1:0`: a free port on the loopback interface.
    pub fn bind_addr(mut self, address: impl fmt::Display) -> Self {
        self.bind_addr = address.to_string();
        self
    }

    /// Sets the IP address that other nodes use to reach this node. Default: the bound address. For a wildcard such as
    /// `0.0.0.0`, it is the address from which this host reaches the seeds, so a node without seeds needs this setting.
    pub fn reachable_at(mut self, ip: IpAddr) -> Self {
        self.reachable_at = Some(ip);
        self
    }

    /// Adds the addresses of nodes that may already be running, as `host:port`.
    ///
    /// Each item can be a [list](Address::parse_list), such as the value of an environment variable, or empty.
    ///
    /// One responding seed is enough to join. The node keeps trying the others in the background. The list may contain the
    /// node's own address, so all nodes can use the same list. At most 32 addresses are used.
    ///
    /// While a seed responds but cannot be joined, for example because it has another key, the node does not found a new cluster:
    /// it holds no quorum unless it finds a running one.
    pub fn seeds<S: fmt::Display>(mut self, seeds: impl IntoIterator<Item = S>) -> Self {
        for list in seeds {
            self.seeds.extend(split_list(&list.to_string()).map(str::to_owned));
        }
        self
    }

    /// Sets the node id.
    ///
    /// The default is the id in the [`state_file`](Self::state_file). Without a state file the id is random, and a restarted
    /// process is a new node.
    pub fn node_id(mut self, id: NodeId) -> Self {
        self.id = Some(id);
        self
    }

    /// Sets the file in which the node stores its id and its generation, a number that increases with each start.
    ///
    /// With this file, the other nodes recognize a restarted node immediately, even if the clock of its host was set back.
    /// Each node needs its own file. If two processes start with copies of a file, the second one cannot join while the first
    /// one runs, and logs an error with both addresses. By default there is no file, and the generation is taken from the clock. If the clock
    /// was set back, a restarted node with a fixed [`node_id`](Self::node_id) then needs about one second to learn its last
    /// generation from the other nodes.
    ///
    /// The file is replaced atomically and synced to disk when the node starts. A missing or empty file means a first
    /// start. If the generation in it is damaged or out of range, the node takes it from the clock. If the file cannot be
    /// written, the node logs a warning and continues. If the file has other contents, has a newer format or belongs to another
    /// node, [`join`](Self::join) returns an error and does not change the file. A symbolic link is followed.
    pub fn state_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.state_file = Some(path.into());
        self
    }

    /// Sets a name for logs and dashboards. It does not have to be unique.
    pub fn label(mut self, label: impl Into<String>) -> Self {
        self.label = label.into();
        self
    }

    /// Sets the number of concurrent calls that this node advertises to load balancers.
    pub fn capacity(mut self, calls: u32) -> Self {
        self.capacity = calls;
        self
    }

    /// Adds a tag, such as `role` = `worker`. All tags together may have at most 640 bytes.
    pub fn tag(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.tags.push((key.into(), value.into()));
        self
    }

    /// Sets the address of this process's RPC server, which other nodes use for calls.
    ///
    /// This is usually [`Server::local_addr`](rpcnet::Server::local_addr). A wildcard IP address is replaced by the IP address
    /// of the node's gossip address. [`join`](Self::join) returns an error for an address that other hosts cannot reach: one
    /// without IP address, such as a Unix domain socket, or a loopback address if the gossip address is not one.
    pub fn advertise(mut self, rpc_addr: impl Into<Address>) -> Self {
        self.rpc_addr = Some(rpc_addr.into());
        self
    }

    /// Sets the name of the cluster. Nodes ignore nodes of clusters with another name, and the clients of this node call no server
    /// that announces one.
    ///
    /// A node with a [`keyring`](Self::keyring), TLS or [`allow_plaintext`](Self::allow_plaintext) is *deployed*, and does not start without
    /// a name. For other nodes, the default is `rpcnet`.
    pub fn cluster_name(mut self, name: impl Into<String>) -> Self {
        self.config = self.config.with_cluster_name(name);
        self.is_name_chosen = true;
        self
    }

    /// Returns the name of the cluster, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn configured_cluster_name(&self) -> &str {
        self.config.cluster_name()
    }

    /// Returns the name of the cluster, unless it is the default. For `rpcnet-app`.
    #[doc(hidden)]
    pub fn stated_cluster_name(&self) -> Option<&str> {
        let name = self.config.cluster_name();
        (self.is_name_chosen || name != CLUSTER_NAME_DEFAULT).then_some(name)
    }

    /// Returns whether the node has keys or TLS, or may use a real network without them. For `rpcnet-app`.
    #[doc(hidden)]
    pub fn is_deployed(&self) -> bool {
        if self.memory_host.is_some() && self.has_gossip {
            return false;
        }

        let loopback = Address::from(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        self.keyring.is_some()
            || self.allow_plaintext
            || self.configured_transport().is_deployed_at(&loopback)
    }

    /// Joins as a worker that does not serve yet. Clients send it no calls, and ask it for request ids only
    /// if it has records. For `rpcnet-app`.
    #[doc(hidden)]
    pub fn starting(self, has_records: bool) -> Self {
        Self { announces_no_service: !has_records, ..self }.tag(DRAINING_TAG, STARTING_VALUE)
    }

    /// Returns the transport for calls to workers, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn configured_transport(&self) -> Arc<dyn Transport> {
        self.call_transport.clone().unwrap_or_else(|| self.network().call_transport())
    }

    /// Creates a node that opens no port and never holds the quorum, but has tags and readiness. For `rpcnet-app`, as the last
    /// setting.
    #[doc(hidden)]
    pub fn without_gossip(self) -> Self {
        let ip = self.reachable_at.unwrap_or(Ipv4Addr::LOCALHOST.into());
        // A node that is alone would be its own majority.
        let no_node = QuorumRule::Tagged { key: "rpcnet.gossip".to_owned(), value: "yes".to_owned() };

        Self {
            call_transport: Some(self.configured_transport()),
            memory_host: Some(MemoryNetwork::new(0).host(ip)),
            bind_addr: SocketAddr::new(ip, 0).to_string(),
            seeds: Vec::new(),
            keyring: None,
            has_gossip: false,
            ..self
        }
        .quorum(no_node)
    }

    /// Changes settings of the membership protocol, and keeps the others, such as the [`cluster_name`](Self::cluster_name).
    ///
    /// ```
    /// # use std::time::Duration;
    /// let node = rpcnet_cluster::ClusterMembership::builder()
    ///     .cluster_name("shop")
    ///     .with_config(|config| config.acceptable_pause(Duration::from_secs(5)));
    /// ```
    pub fn with_config(mut self, configure: impl FnOnce(MembershipConfig) -> MembershipConfig) -> Self {
        self.config = configure(self.config);
        self
    }

    /// Encrypts gossip with the keys of `keyring`, and rejects gossip that is not encrypted with one of them.
    ///
    /// Each node must have the primary keys of all other nodes. [`Keyring`] describes how to change keys while the nodes run.
    /// The keyring does not encrypt calls between nodes; see [`transport`](Self::transport).
    pub fn keyring(mut self, keyring: impl Into<Keyring>) -> Self {
        self.keyring = Some(keyring.into());
        self
    }

    /// Secures outgoing calls and gossip with the certificates and keys of a [`Security`](super::Security).
    ///
    /// Servers of this process are configured separately: pass [`Security::tls`](super::Security::tls) to their builder.
    #[cfg(feature = "tls")]
    pub fn security(self, security: &super::Security) -> Self {
        self.keyring(security.keyring()).transport(security.tls())
    }

    /// Sets the transport for calls to workers, such as [`Tls`](rpcnet::transport::tls::Tls).
    ///
    /// The default is unencrypted TCP, which is limited to the loopback interface unless
    /// [`allow_plaintext`](Self::allow_plaintext) is set.
    ///
    /// If the transport has a certificate, the node announces its identity, and clients accept only a server with this identity
    /// at the [advertised](Self::advertise) address. If that server uses another certificate, set its identity with
    /// [`IDENTITY_TAG`](crate::membership::IDENTITY_TAG). A renewed certificate must have the same identity.
    ///
    /// This does not affect gossip, which a [`keyring`](Self::keyring) encrypts.
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.call_transport = Some(Arc::new(transport));
        self
    }

    /// Allows unencrypted calls and gossip outside of the loopback interface. Anyone on the network path can then read and
    /// forge them.
    pub fn allow_plaintext(mut self) -> Self {
        self.allow_plaintext = true;
        self
    }

    /// Runs the node on a host of an in-memory network. Only the port of [`bind_addr`](Self::bind_addr) is used then.
    pub fn memory_host(mut self, host: MemoryHost) -> Self {
        self.memory_host = Some(host);
        self
    }

    /// Replaces the system clock, from which the generation is taken. The generation influences which worker gets a keyed call, so
    /// a simulation with the system clock would not be reproducible.
    #[cfg(feature = "testkit")]
    pub(crate) fn start_time(mut self, now: SystemTime) -> Self {
        self.start_time = Some(now);
        self
    }

    /// Sets the rule that decides which side of a network partition may continue as the cluster. All nodes must use the same
    /// rule. The default is [`QuorumRule::Majority`]. [`ClusterMembership::quorum_gate`] and [`ClusterMembership::require_quorum`] need
    /// [`QuorumRule::FixedSize`].
    pub fn quorum(mut self, rule: QuorumRule) -> Self {
        self.config = self.config.quorum(rule);
        self
    }

    /// Returns the quorum rule, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn configured_quorum(&self) -> &QuorumRule {
        &self.config.quorum
    }

    /// Returns the setting that this node lacks for a quorum gate, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn missing_for_quorum_gate(&self) -> Option<MissingSetting> {
        self.config.quorum.fixed_size().is_none().then(super::quorum::missing_size)
    }

    /// Sets a hook that reconciles your data after a network partition, for example by fetching and merging the other side's
    /// data.
    ///
    /// The hook runs when both sides see each other again, and gets the nodes that are back. The partition counts as healed
    /// when the hook's future ends or panics. Until then, a node that was in the minority does not hold the quorum, so give
    /// the hook a deadline. If only one node of a larger cluster was cut off, the hook runs only on that node.
    ///
    /// If the sides are separated and connected again while the hook runs, it is called again. Only the end of the latest call
    /// heals the partition.
    pub fn reconcile<F, Fut>(mut self, with: F) -> Self
    where
        F: Fn(Vec<NodeId>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        self.reconcile = Some(ReconcileHook(Arc::new(move |rejoined| Box::pin(with(rejoined)))));
        self
    }

    /// Starts the node.
    ///
    /// Returns as soon as the port is bound. The node contacts its seeds in the background, and runs alone until one
    /// responds. Use [`ClusterMembership::joined`] to wait for that.
    ///
    /// The node logs a warning if clients probably cannot call the server of this process: for example, if it is not advertised,
    /// or has no suitable certificate.
    ///
    /// # Errors
    ///
    /// Returns an error if a setting is invalid, the port cannot be bound, or the state file cannot be used. See
    /// [`JoinError`].
    ///
    /// # Panics
    ///
    /// Panics if it is called outside of a tokio runtime.
    pub async fn join(self) -> Result<ClusterMembership, JoinError> {
        // Boxed, so that the crates that await this future do not compile it again.
        fn boxed(
            builder: ClusterMembershipBuilder,
        ) -> BoxFuture<'static, Result<ClusterMembership, JoinError>> {
            Box::pin(builder.start_node())
        }
        boxed(self).await
    }

    async fn start_node(self) -> Result<ClusterMembership, JoinError> {
        metrics::describe();
        if self.keyring.as_ref().is_some_and(Keyring::is_placeholder) {
            return Err(JoinError::NoGossipKey);
        }
        for seed in &self.seeds {
            let invalid = |cause| JoinError::InvalidSeed { seed: seed.clone(), cause };
            Address::from(seed).check_connectable().map_err(invalid)?;
        }
        let rpc_addr = self.rpc_addr.as_ref().map(rpc_socket_addr).transpose()?;
        self.warn_about_padded_names();
        let network = self.network();
        let call_transport = self.configured_transport();
        let bind = self.resolve_bind_addr().await?;
        let is_encrypted = self.keyring.is_some();
        if !is_encrypted && !self.allow_plaintext && !network.is_plaintext_safe(bind) {
            return Err(JoinError::PlaintextNotAllowed { addr: bind });
        }
        if self.is_deployed() && self.stated_cluster_name().is_none() {
            MissingSettings::check(vec![missing_cluster_name(
                ".cluster_name(NAME) for `ClusterMembership::builder()`",
            )])?;
        }
        #[cfg(feature = "tls")]
        if let Some(file) = self.keyring.as_ref().and_then(Keyring::file) {
            file.watch();
        }
        let encryption = GossipEncryption::new(self.config.cluster_name(), self.keyring.clone());
        let counters = Arc::default();
        let gossip_transport = encryption
            .wrap_transport(network.stream_transport(is_encrypted), count_stream_decode_errors(&counters));
        let bound = BoundSockets::bind(&network, &gossip_transport, bind).await?;
        let addr = self.advertised_addr(bound.addr).await?;
        let rpc_addr = rpc_addr.map(|rpc_addr| advertised_rpc_addr(rpc_addr, addr)).transpose()?;
        // The state file is updated only after the port is bound. Otherwise a second process with the same settings would
        // increase the generation of the running node before it fails.
        let now = self.start_time.unwrap_or_else(SystemTime::now);
        let (state, state_persister) = load_and_advance_state(self.state_file.clone(), self.id, now).await?;
        let identity = self.identity(state, addr, rpc_addr)?;
        let cluster_name = self.config.cluster_name().to_owned();
        let membership = Membership::new(
            identity,
            self.config.requires_reconciliation(self.reconcile.is_some()),
            fastrand::u64(..),
        );
        self_check::warn_about_certificate(call_transport.as_ref());
        // Addresses in memory are unrelated to the ports of this process.
        if self.memory_host.is_none() {
            self_check::warn_about_server(&membership.local_node(), call_transport.as_ref());
        }
        let parts = DriverParts {
            datagram_socket: bound.datagram_socket,
            server: bound.server,
            requests: bound.requests,
            encryption,
            gossip_transport,
            call_transport,
            counters,
            cluster_name,
            has_gossip: self.has_gossip,
            reconcile: self.reconcile.map(|hook| hook.0),
        };
        let local_addr = Interface::of(bind).add_to(addr);
        if Interface::is_missing_in(local_addr) {
            tracing::warn!(%addr, "this node is link-local, but has no interface; bind an address such as `[fe80::11%eth0]:7946`");
        }
        Ok(Driver::start(local_addr, membership, parts, Seeds::new(self.seeds), state_persister))
    }

    fn network(&self) -> Network {
        match &self.memory_host {
            Some(host) => Network::Memory(host.clone()),
            None => Network::System { allow_plaintext: self.allow_plaintext },
        }
    }

    fn warn_about_padded_names(&self) {
        warn_if_padded("cluster_name", self.config.cluster_name());
        if let QuorumRule::Tagged { key, value } = &self.config.quorum {
            warn_if_padded("quorum", key);
            warn_if_padded("quorum", value);
        }
    }

    async fn resolve_bind_addr(&self) -> Result<SocketAddr, JoinError> {
        let failed = |cause| JoinError::Resolve { address: self.bind_addr.clone(), cause };
        let addrs = Address::from(&self.bind_addr).resolve().await.map_err(failed)?;
        match &self.memory_host {
            Some(host) => Ok(SocketAddr::new(host.ip(), addrs[0].port())),
            None => select_local_addr(&addrs).ok_or_else(|| failed(io::ErrorKind::NotFound.into())),
        }
    }

    /// Returns the gossip address that other nodes use.
    async fn advertised_addr(&self, bound: SocketAddr) -> Result<SocketAddr, JoinError> {
        let mut ip = self.reachable_at.unwrap_or(bound.ip());
        if ip.is_unspecified() {
            ip = source_ip(bound, &self.seeds).await.ok_or(JoinError::WildcardAddr { addr: bound })?;
        }
        Ok(SocketAddr::new(ip, bound.port()))
    }

    fn identity(
        &self,
        state: PersistedState,
        addr: SocketAddr,
        rpc_addr: Option<SocketAddr>,
    ) -> Result<NodeIdentity, TagError> {
        let identity = NodeIdentity::new(state.id, state.generation, addr);
        let mut identity = identity.label(&self.label)?.capacity(self.capacity);
        if let Some(transport) = self.call_transport.as_ref().filter(|_| self.rpc_addr.is_some())
            && let Some(certified) = transport.identity()
        {
            identity = identity.tag(IDENTITY_TAG, certified.as_str())?;
        }
        for (key, value) in &self.tags {
            self_check::warn_about_tag(key, value);
            identity = identity.tag(key, value)?;
        }
        // Keyed calls wait for each worker that may have their service. The tags of the program can leave no space.
        if self.announces_no_service {
            identity = identity.clone().tag(SERVICES_TAG, "").unwrap_or(identity);
        }
        if let Some(rpc_addr) = rpc_addr {
            identity = identity.rpc_addr(rpc_addr);
        }
        Ok(identity)
    }
}

/// Returns the IP address and port of an advertised address, without an interface, which has no meaning on other hosts.
fn rpc_socket_addr(address: &Address) -> Result<SocketAddr, JoinError> {
    let without_interface = || {
        let text = address.to_string();
        let (ip, rest) = text.split_once('%')?;
        format!("{ip}]{}", rest.split_once(']')?.1).parse().ok()
    };

    without_interface()
        .or(address.socket_addr())
        .ok_or_else(|| JoinError::InvalidRpcAddr { address: address.clone() })
}

/// Returns the RPC address that other nodes use. `gossip_addr` is the advertised gossip address.
fn advertised_rpc_addr(mut rpc_addr: SocketAddr, gossip_addr: SocketAddr) -> Result<SocketAddr, JoinError> {
    if rpc_addr.ip().to_canonical().is_unspecified() {
        rpc_addr.set_ip(gossip_addr.ip());
    }
    if is_loopback(rpc_addr) && !is_loopback(gossip_addr) {
        return Err(JoinError::LoopbackRpcAddr { rpc_addr, gossip_addr });
    }
    Ok(rpc_addr)
}

fn count_stream_decode_errors(counters: &Arc<SharedCounters>) -> DecodeErrorCallback {
    let counters = Arc::clone(counters);
    Arc::new(move |error| counters.lock().stream_decode_errors.record(error))
}

/// Returns the id and the generation for this start, and writes them to the state file if there is one.
async fn load_and_advance_state(
    path: Option<PathBuf>,
    id: Option<NodeId>,
    now: SystemTime,
) -> Result<(PersistedState, Option<StatePersister>), JoinError> {
    let Some(path) = path else {
        let state = PersistedState::next_start(None, id, now);
        return Ok((state.expect("fails only if a state file contains another node id"), None));
    };
    let file = StateFile::new(path.clone());
    let load = move || {
        let state = PersistedState::next_start(file.read()?, id, now)?;
        if let Err(error) = file.write(state) {
            warn_write_failed(&file, &error);
        }
        Ok((state, Some(StatePersister::new(file, state))))
    };
    let loaded = tokio::task::spawn_blocking(load).await.expect("reading and writing a file does not panic");
    loaded.map_err(|cause| JoinError::StateFile { path, cause })
}

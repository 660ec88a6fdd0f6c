//! The settings of a remote registry.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use rpcnet::{
    Address, Reason, Status,
    layer::BearerLayer,
    transport::{Tcp, Transport},
    workspace::{Sentence, text::split_list},
};
use tokio::{sync::mpsc, time::Instant};

use super::{
    super::WorkerRegistry,
    access::{FeedAccess, SNAPSHOT_TIMEOUT, feed_error},
    client::{FeedEnds, RemoteSource},
    outage::{advice_for_rejection, connect_error},
};
use crate::{agent::resolver::SystemResolver, balance::Balancer};

/// The time for which `connect` waits for a node that is starting. A worker can load a large model.
const STARTING_WAIT_MAX: Duration = Duration::from_secs(120);

/// The settings of a registry that follows a member of the cluster, from [`WorkerRegistry::remote`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::{LoadBalancing, WorkerRegistry};
///
/// let registry = WorkerRegistry::remote(["127.0.0.1:7000"]).balancing(LoadBalancing::RoundRobin).build();
/// assert_eq!(registry.workers().len(), 0, "no node has responded yet");
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use = "call `build` to create the registry"]
pub struct RemoteRegistryBuilder {
    addresses: Vec<Address>,
    follows_workers: bool,
    pub(super) access: FeedAccess,
    balancer: Balancer,
}

impl RemoteRegistryBuilder {
    pub(in crate::registry) fn new(addresses: Vec<Address>) -> Self {
        let addresses = addresses.into_iter().flat_map(split_address_list).collect();
        let transport = Arc::new(Tcp::loopback());
        let access =
            FeedAccess { transport, cluster_name: None, token: None, resolver: Arc::new(SystemResolver) };
        Self { addresses, follows_workers: false, access, balancer: Balancer::default() }
    }

    /// Also follows the workers in the last list when a node fails, so that one address is enough. Use it if the workers serve
    /// the feed, as those of `App` do. Default: only the configured addresses.
    ///
    /// In a network partition, the registry then moves to the side with more workers, if it can reach that side.
    pub fn follow_workers(self) -> Self {
        Self { follows_workers: true, ..self }
    }

    /// Accepts only nodes and workers with this [cluster name](crate::ClusterMembershipBuilder::cluster_name). Default: that of the
    /// [`Balancer`](Balancer::cluster_name), or any name.
    pub fn cluster_name(mut self, name: impl Into<String>) -> Self {
        self.access.cluster_name = Some(name.into());
        self
    }

    /// Sends a token with each request for the list of workers. For `rpcnet-app`.
    #[doc(hidden)]
    pub fn with_token(mut self, token: Option<BearerLayer>) -> Self {
        self.access.token = token;
        self
    }

    /// Sets the transport for connections to the nodes and the workers, such as TLS. Default: plain TCP, restricted to the
    /// loopback interface.
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.access.transport = Arc::new(transport);
        self
    }

    /// Uses plain TCP, also beyond the loopback interface. Replaces a transport that was set before.
    ///
    /// **Anyone on the network path can read and change calls and the list of workers.**
    pub fn allow_plaintext(self) -> Self {
        self.transport(Tcp::plaintext())
    }

    /// Sets the load-balancing strategy, or a [`Balancer`] with further settings. Default:
    /// [`LoadBalancing::PeakEwma`](crate::LoadBalancing::PeakEwma).
    ///
    /// This process has no `zone` tag. To prefer a zone, use [`Balancer::zone`].
    pub fn balancing(mut self, balancing: impl Into<Balancer>) -> Self {
        self.balancer = balancing.into();
        self
    }

    /// Creates the registry and starts following a node in a background task.
    ///
    /// Returns immediately. The registry is empty and [stale](WorkerRegistry::staleness) until a node has responded. Calls
    /// wait for that up to their [`ready_timeout`](crate::ResilientClient::ready_timeout); to wait explicitly, use
    /// [`wait_until_fresh`](WorkerRegistry::wait_until_fresh).
    ///
    /// # Panics
    ///
    /// Panics outside of a tokio runtime.
    pub fn build(self) -> WorkerRegistry {
        if self.addresses.is_empty() {
            tracing::warn!("the remote registry has no address of a node, so each call will fail");
        }
        for address in &self.addresses {
            if let Err(error) = address.check_connectable() {
                tracing::warn!(%address, %error, "the remote registry has an invalid address");
            }
        }

        self.spawn(mpsc::channel(1).0)
    }

    /// Like [`build`](Self::build), but waits for the first list of workers.
    ///
    /// # Errors
    ///
    /// Returns the cause for each address if none provides the list: at once if they all deny access, belong to another
    /// cluster, or are IP addresses without a feed, and otherwise after retries for about 5 s. An address that does not respond takes 5 s.
    /// While a node replies that it is starting, the retries continue for up to 2 minutes.
    ///
    /// # Panics
    ///
    /// Panics outside of a tokio runtime.
    pub async fn connect(mut self) -> Result<WorkerRegistry, Status> {
        self.addresses.sort_by_cached_key(Address::to_string);
        self.addresses.dedup();

        let address_count = self.addresses.len();
        if address_count == 0 {
            return Err(feed_error("cannot get the list of workers: there is no address of a node"));
        }

        // A name can lead to a load balancer, and so to another node each time.
        let has_names = self.addresses.iter().any(|address| address.host().is_some());
        let (feed_ends, mut ended) = mpsc::channel(address_count);
        let registry = self.spawn(feed_ends);
        let started_at = Instant::now();
        let mut errors = BTreeMap::new();

        loop {
            tokio::select! {
                biased;
                () = registry.wait_until_fresh() => return Ok(registry),
                Some((address, error)) = ended.recv() => errors.insert(address.to_string(), error),
            };

            let may_change = |error: &Status| has_names && error.reason() == Reason::UnknownMethod;
            let is_final =
                errors.values().all(|error| advice_for_rejection(error).is_some() && !may_change(error));
            // An address that refuses has as long as a silent one.
            let is_starting = errors.values().any(|error| Sentence::Starting.is_in(error));
            let retry_time = if is_starting { STARTING_WAIT_MAX } else { SNAPSHOT_TIMEOUT };
            if errors.len() >= address_count && (is_final || started_at.elapsed() >= retry_time) {
                return Err(connect_error(&errors));
            }
        }
    }

    fn spawn(mut self, feed_ends: FeedEnds) -> WorkerRegistry {
        match &self.access.cluster_name {
            Some(name) => self.balancer = self.balancer.cluster_name(name),
            None => self.access.cluster_name = self.balancer.configured_cluster_name().map(str::to_owned),
        }

        let transport = Arc::clone(&self.access.transport);
        let source = RemoteSource::start(self.addresses, self.follows_workers, self.access, feed_ends);
        WorkerRegistry::from_source(source, transport, self.balancer)
    }
}

/// Returns the addresses in an item that was converted from the text of a list.
fn split_address_list(item: Address) -> Vec<Address> {
    match rpcnet::workspace::unresolved_text(&item) {
        Some(text) => split_list(text).map(Address::from).collect(),
        None => vec![item],
    }
}

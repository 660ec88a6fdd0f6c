//! Registries without gossip. Their lists come from addresses and DNS names (`static_source`), or from the program (`stream_source`).

mod static_source;
mod stream_source;
#[cfg(test)]
mod tests;
mod worker_list;

use std::{collections::BTreeMap, sync::Arc};

use rpcnet::{
    transport::{Tcp, Transport},
    workspace::text::{split_list, warn_if_padded},
};

use self::static_source::StaticSource;
pub use self::stream_source::ListedWorker;
pub(super) use self::stream_source::StreamSource;
pub(crate) use self::worker_list::listed_node_id;
use super::WorkerRegistry;
use crate::{
    agent::resolver::{Resolver, SystemResolver},
    balance::Balancer,
};

/// The settings of a registry with a fixed list of workers, from [`WorkerRegistry::static_list`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::WorkerRegistry;
///
/// let registry = WorkerRegistry::static_list(["127.0.0.1:7001", "127.0.0.1:7002"]).tag("role", "worker").build();
/// assert_eq!(registry.workers().len(), 2);
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
#[must_use = "call `build` to create the registry"]
pub struct StaticRegistryBuilder {
    names: Vec<String>,
    tags: BTreeMap<String, String>,
    capacity: Option<u32>,
    transport: Arc<dyn Transport>,
    balancer: Balancer,
    shares_request_ids: bool,
    resolver: Arc<dyn Resolver>,
}

impl StaticRegistryBuilder {
    pub(super) fn new(lists: Vec<String>) -> Self {
        Self {
            names: lists.iter().flat_map(|list| split_list(list)).map(str::to_owned).collect(),
            tags: BTreeMap::new(),
            capacity: None,
            transport: Arc::new(Tcp::loopback()),
            balancer: Balancer::default(),
            shares_request_ids: false,
            resolver: Arc::new(SystemResolver),
        }
    }

    /// Adds a tag to all workers, for selectors such as `role=worker`.
    pub fn tag(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        let key = key.into();
        let value = value.into();
        warn_if_padded("tag", &key);
        warn_if_padded("tag", &value);

        self.tags.insert(key, value);
        self
    }

    /// Sets the number of concurrent calls that each worker can handle. Default: 0, which means
    /// that the capacity is unknown.
    ///
    /// [`LoadBalancing::Weighted`](crate::LoadBalancing::Weighted) and
    /// [`ResilientClient::load_max`](crate::ResilientClient::load_max) use it.
    pub fn capacity(mut self, calls: u32) -> Self {
        self.capacity = Some(calls).filter(|calls| *calls > 0);
        self
    }

    /// Sets the transport for connections to the workers, such as TLS. Default: plain TCP, restricted to the loopback
    /// interface.
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.transport = Arc::new(transport);
        self
    }

    /// Uses plain TCP, also beyond the loopback interface. Replaces a transport that was set before.
    ///
    /// **Anyone on the network path can read and change calls.**
    pub fn allow_plaintext(self) -> Self {
        self.transport(Tcp::plaintext())
    }

    /// Sets the load-balancing strategy, or a [`Balancer`] with further settings. Default:
    /// [`LoadBalancing::PeakEwma`](crate::LoadBalancing::PeakEwma).
    pub fn balancing(mut self, balancing: impl Into<Balancer>) -> Self {
        self.balancer = balancing.into();
        self
    }

    /// Lets a request id run once even if a client with gossip or a remote registry repeats it. Default: off, but on for an `App`
    /// and for [`WorkerRegistry::from_lists`].
    ///
    /// Such clients select another worker for the same request id. If the workers are members of a cluster and share no store, **each
    /// keyed call therefore first asks all of them**, and counts against the `CacheLimits::entries_max` of each one. They must call
    /// `announce_services` or `serve_status`, as an `App` does.
    pub fn share_request_ids(self) -> Self {
        Self { shares_request_ids: true, ..self }
    }

    #[cfg(test)]
    fn resolver(mut self, resolver: impl Resolver) -> Self {
        self.resolver = Arc::new(resolver);
        self
    }

    /// Creates the registry and starts its background task.
    ///
    /// Returns immediately. The registry already contains the workers with an address. Those with a DNS name follow after it
    /// is resolved; calls wait for that up to their [`ready_timeout`](crate::ResilientClient::ready_timeout).
    ///
    /// # Panics
    ///
    /// Panics outside of a tokio runtime.
    pub fn build(mut self) -> WorkerRegistry {
        if self.names.is_empty() {
            tracing::warn!("the static list of workers is empty, so each call will fail");
        }

        self.balancer.shares_request_ids = self.shares_request_ids;
        let source = StaticSource::new(self.names, self.tags, self.capacity, self.resolver);
        WorkerRegistry::from_source(source, self.transport, self.balancer)
    }
}

//! The settings of a remote registry.

use std::sync::Arc;

use rpcnet::{
    Address,
    private::text::split_list,
    transport::{Tcp, Transport},
};

use super::{super::WorkerRegistry, client::RemoteSource};
use crate::balance::Balancer;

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
    transport: Arc<dyn Transport>,
    balancer: Balancer,
}

impl RemoteRegistryBuilder {
    pub(in crate::registry) fn new(addresses: Vec<Address>) -> Self {
        let addresses = addresses.into_iter().flat_map(split_address_list).collect();
        Self { addresses, transport: Arc::new(Tcp::loopback()), balancer: Balancer::default() }
    }

    /// Sets the transport for connections to the nodes and the workers, such as TLS. Default: plain TCP, restricted to the
    /// loopback interface.
    pub fn transport(mut self, transport: impl Transport) -> Self {
        self.transport = Arc::new(transport);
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

        let source = RemoteSource::start(self.addresses, Arc::clone(&self.transport));
        WorkerRegistry::from_source(source, self.transport, self.balancer)
    }
}

/// Returns the addresses in an item that was converted from the text of a list.
fn split_address_list(item: Address) -> Vec<Address> {
    match rpcnet::private::unresolved_text(&item) {
        Some(text) => split_list(text).map(Address::from).collect(),
        None => vec![item],
    }
}

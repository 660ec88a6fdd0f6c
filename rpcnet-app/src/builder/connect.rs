//! The start of a caller, which finds the workers without joining their cluster.

use rpcnet::transport::BoxFuture;
use rpcnet_cluster::{ClusterMembershipBuilder, RemoteRegistryBuilder, ResilientClient, WorkerRegistry};

use super::{AppBuilder, new_client};
use crate::{deployment::StartCheck, error::StartError};

impl AppBuilder {
    /// Returns a client for the workers of a cluster, without joining it. It opens no port, and needs no gossip key.
    ///
    /// `RPCNET_RPC_SEEDS`, or else `RPCNET_SEEDS`, is the **RPC address** of a worker, or several. The client gets the list of workers and its changes from there,
    /// and from another worker if that one ends. It reads them with the method `rpcnet/feed`, to which [access rules](crate::App::allow)
    /// apply. With `RPCNET_WORKERS` or [`workers`](Self::workers), it uses that list instead, and returns at once.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), rpcnet_app::StartError> {
    /// let client = rpcnet_app::App::from_env()?.connect().await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if there is no seed, or if none [provides the list](rpcnet_cluster::RemoteRegistryBuilder::connect). Workers
    /// without gossip do not, nor do those with another `RPCNET_CLUSTER`.
    pub async fn connect(self) -> Result<ResilientClient, StartError> {
        // Boxed, so that the crates that await this future do not compile it again.
        fn boxed(builder: AppBuilder) -> BoxFuture<'static, Result<ResilientClient, StartError>> {
            Box::pin(builder.find_workers())
        }
        boxed(self).await
    }

    async fn find_workers(self) -> Result<ResilientClient, StartError> {
        if self.source.is_some() {
            return self.connect_lazy();
        }

        let token = self.token.clone();
        let registry = self.start_caller().remote_registry()?.connect().await;

        registry.map(|registry| new_client(registry, token)).map_err(StartError::Connect)
    }

    /// Like [`connect`](Self::connect), but returns at once, for a program that can start before its workers. The client looks for them
    /// in the background. Until it has found one, calls wait for their [`ready_timeout`](ResilientClient::ready_timeout) and then fail,
    /// **also if an address is wrong**. [`WorkerRegistry::wait_until_fresh`] waits for the first list.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no seed, or if a deployed caller lacks `RPCNET_CLUSTER`.
    ///
    /// # Panics
    ///
    /// Panics outside of a tokio runtime.
    pub fn connect_lazy(self) -> Result<ResilientClient, StartError> {
        let token = self.token.clone();
        let mut caller = self.start_caller();

        let registry = match caller.source.take() {
            Some(source) => {
                let transport = caller.checked_node()?.configured_transport();
                source.into_inner()(transport, caller.balancer)
            }
            None => caller.remote_registry()?.build(),
        };
        Ok(new_client(registry, token))
    }

    fn start_caller(self) -> Self {
        self.prepare_process();
        self.environment.warn_about_unused_limits();
        self
    }

    /// Returns the settings that a caller shares with a node: the name of its cluster, and its transport.
    fn checked_node(&mut self) -> Result<ClusterMembershipBuilder, StartError> {
        let node = self.node_builder()?;
        StartCheck::new(&node).check_name(self.is_deployed(&node, false))?;
        Ok(node)
    }

    fn remote_registry(mut self) -> Result<RemoteRegistryBuilder, StartError> {
        let node = self.checked_node()?;

        let seeds = WorkerRegistry::remote(self.environment.rpc_seeds()?).follow_workers();
        let seeds = seeds.with_token(self.token);
        Ok(seeds.transport(node.configured_transport()).balancing(self.balancer))
    }
}

//! Announces the services of a worker, and its version of RpcNet.

use std::{collections::BTreeSet, sync::Arc};

use rpcnet::Server;

use super::{ClusterMembership, drain::DRAINING_VALUE, durable_host::NodeAsHost, presence::LocalNode};
use crate::{
    base::{DRAINING_TAG, SERVICES_TAG, VERSION_TAG},
    membership::{TAGS_BYTES_MAX, tags_bytes},
};

impl ClusterMembership {
    /// Announces the services of `server`, and the version of RpcNet. Call it after you have added the last service.
    ///
    /// Clients then send this worker only calls to these services, and need no selector. A worker that announces nothing gets
    /// calls to all services, until it has rejected their methods as unknown.
    ///
    /// A server without a [cluster name](rpcnet::ServerBuilder::cluster_name) gets that of this node, unless a node of another cluster
    /// announces it too.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use rpcnet::Server;
    /// use rpcnet_cluster::ClusterMembership;
    ///
    /// let server = Server::builder().register("Cache/get", |key| async move { Ok(key) }).bind("127.0.0.1:0").await?;
    /// let node = ClusterMembership::builder().advertise(server.local_addr()).join().await?;
    /// node.announce_services(&server).await;
    /// assert_eq!(node.visible_nodes()[0].services().unwrap(), ["Cache"]);
    /// # Ok(()) }
    /// ```
    ///
    /// The announcement consists of the tags [`SERVICES_TAG`](crate::membership::SERVICES_TAG) and
    /// [`VERSION_TAG`](crate::membership::VERSION_TAG), which count against the 640 bytes of all tags. If the names do not fit,
    /// the node logs a warning and announces none of them.
    pub fn announce_services(&self, server: &Server) -> impl Future<Output = ()> + Send + use<'_> {
        // The future must not borrow the server, which `serve` consumes.
        let names = server.service_names();
        self.announce_to_clients_of(server);

        async move {
            if !self.announce(SERVICES_TAG, join_names(&names)).await {
                // The names of an earlier announcement would hide the new services.
                self.remove_tag(SERVICES_TAG).await;
                tracing::warn!(
                    services = ?names,
                    "cannot announce the services: their names contain a comma, or do not fit beside the tags of this node; \
                     clients find the services by trying this worker"
                );
            }

            self.announce(VERSION_TAG, Some(env!("CARGO_PKG_VERSION").to_owned())).await;
        }
    }

    /// Lets clients with a list of addresses find out that other clients know this server by the id of its node. The
    /// server also learns its cluster, when the node was absent, and when it may continue durable requests.
    pub(super) fn announce_to_clients_of(&self, server: &Server) {
        server.worker_settings().cluster_names.insert(self.cluster_name().to_owned());
        server.worker_settings().durable_host.get_or_insert(Arc::new(NodeAsHost::new(self)));

        if self.has_gossip() {
            let presence = Arc::clone(&self.inner.publisher.presence);
            let node = LocalNode { id: self.local_node_id(), presence };
            server.worker_settings().node.get_or_insert(Arc::new(node));
        }
    }

    /// Sets a tag if this leaves space for the announcement of a drain. Returns whether it is set.
    async fn announce(&self, key: &str, value: Option<String>) -> bool {
        let (Some(value), Some(node)) = (value, self.visible_node(self.local_node_id())) else {
            return false;
        };

        let mut tags = (*node.tags).clone();
        tags.insert(key.to_owned(), value.clone());
        tags.entry(DRAINING_TAG.to_owned()).or_insert_with(|| DRAINING_VALUE.to_owned());

        tags_bytes(&tags) <= TAGS_BYTES_MAX && self.set_tag(key, value).await.is_ok()
    }
}

/// Returns the value of the tag, or `None` if clients could not split it into the same names.
fn join_names(names: &BTreeSet<String>) -> Option<String> {
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    names.iter().all(|name| !name.contains(',')).then(|| names.join(","))
}

//! Opens the registry feed of a node, and searches several nodes for a suitable one.

use std::{fmt::Display, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use rpcnet::{
    Address, CallOptions, Channel, Codec, Executed, Identity, Metadata, Reason, Status, Streaming,
    layer::BearerLayer, transport::Transport, workspace::ResumeMark,
};
use tokio::time::{Instant, timeout};

use super::{
    delta_applier::DeltaApplier,
    protocol::{CLUSTER_METADATA, FeedUpdate, RegistryFeedClient, cluster_value},
};
use crate::{
    agent::resolver::{Resolver, lookup},
    base::{IDENTITY_TAG, Node},
};

/// The time limit for connecting to a node and receiving its complete snapshot.
pub(super) const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of nodes that a search asks at the same time.
const CONCURRENT_SNAPSHOTS_MAX: usize = 8;

/// A node that can serve the feed.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) address: Address,
    /// The node that an earlier list had at this address.
    pub(super) worker: Option<Node>,
}

impl From<SocketAddr> for Candidate {
    fn from(addr: SocketAddr) -> Self {
        Self { address: addr.into(), worker: None }
    }
}

/// The settings with which a registry reads feeds.
#[derive(Debug, Clone)]
pub(super) struct FeedAccess {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) cluster_name: Option<String>,
    pub(super) token: Option<BearerLayer>,
    pub(super) resolver: Arc<dyn Resolver>,
}

impl FeedAccess {
    /// Opens the feed of a node. The connection lasts as long as the returned channel.
    pub(super) async fn open(&self, node: &Candidate) -> Result<(Channel, Streaming<Bytes>), Status> {
        let identity = node.worker.as_ref().and_then(|worker| worker.tag(IDENTITY_TAG)).map(Identity::new);
        let restricted = identity.and_then(|identity| self.transport.with_expected_server(identity));
        let transport = restricted.unwrap_or_else(|| Arc::clone(&self.transport));

        // A server can serve the feed without announcing its cluster, as those of release 0.2.5 do. The feed then checks the name.
        let mut metadata = Metadata::new();
        if let Some(name) = &self.cluster_name {
            metadata.insert(CLUSTER_METADATA, &cluster_value(name)).map_err(feed_error)?;
        }

        let channel = Channel::builder(&node.address)
            .transport(transport)
            .optional_cluster_name(self.cluster_name.as_deref())
            .skip_starting_server()
            .connect_lazy();

        // With the mark, the channel leaves a silent node early. A deployment can replace all known workers before the keepalive ends.
        let mut options = CallOptions::new().metadata(metadata).resume_mark(ResumeMark::start());
        if let Some(token) = &self.token {
            token.add_token(&mut options)?;
        }

        let feed = RegistryFeedClient::new(channel.clone()).with(options);
        let stream = feed.follow().await.map_err(|error| {
            let message =
                error.status().map_or_else(|| error.to_string(), |status| status.message().to_owned());
            Status::new(error.reason().unwrap_or(Reason::ConnectFailed), Executed::No, message)
        })?;
        Ok((channel, stream))
    }

    /// Returns the IP addresses of configured addresses, in random order.
    pub(super) async fn resolve(&self, addresses: &[Address]) -> Vec<SocketAddr> {
        let mut addrs = Vec::new();
        for address in addresses {
            addrs.extend(address.socket_addr());

            if address.host().is_some() {
                let lookup = lookup(Arc::clone(&self.resolver), address.to_string());
                addrs.extend(lookup.await.1.unwrap_or_default());
            }
        }

        fastrand::shuffle(&mut addrs);
        addrs
    }

    /// Returns the first node whose list `accepts` accepts.
    pub(super) async fn find(
        &self,
        nodes: Vec<Candidate>,
        accepts: impl Fn(&DeltaApplier) -> bool,
    ) -> Option<Candidate> {
        let mut lists = stream::iter(nodes)
            .map(|node| async move { (self.read_list(&node).await, node) })
            .buffer_unordered(CONCURRENT_SNAPSHOTS_MAX);

        let search = async {
            loop {
                let (list, node) = lists.next().await?;
                if list.is_ok_and(|list| accepts(&list)) {
                    return Some(node);
                }
            }
        };
        timeout(SNAPSHOT_TIMEOUT, search).await.ok().flatten()
    }

    async fn read_list(&self, node: &Candidate) -> Result<DeltaApplier, Status> {
        let mut list = DeltaApplier::default();
        node.worker.iter().for_each(|worker| list.expect_node(worker.id));

        let (_channel, mut stream) = self.open(node).await?;
        while !list.has_snapshot() {
            let update = decode_item(stream.next().await)?;
            list.handle_update(Instant::now().into_std(), update).map_err(feed_error)?;
        }
        Ok(list)
    }
}

pub(super) fn decode_item(item: Option<Result<Bytes, Status>>) -> Result<FeedUpdate, Status> {
    let bytes = item.ok_or_else(|| feed_error("the node is shutting down or has left its cluster"))??;
    Codec::Bincode.decode(&bytes).map_err(feed_error)
}

pub(super) fn feed_error(cause: impl Display) -> Status {
    Status::new(Reason::ConnectFailed, Executed::No, cause.to_string())
}

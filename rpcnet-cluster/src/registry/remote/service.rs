//! The RPC service of the registry feed: one stream per remote registry.

use std::sync::Arc;

use bytes::Bytes;
use rpcnet::{
    AppError, Context, Service, StreamSender, Streaming,
    workspace::{
        Sentence::{NotJoined, OtherCluster, Starting},
        task, watch,
    },
};
use tokio::sync::broadcast::error::RecvError;

use super::{
    cut_off::MarkedEvents,
    feed::FeedPublisher,
    protocol::{CLUSTER_METADATA, RegistryFeed, RegistryFeedServer, cluster_value},
};
use crate::agent::ClusterMembership;

/// The maximum number of messages between the shared buffer and the stream of a client. The stream has its own flow control.
const STREAM_BUFFER: usize = 1;

/// Creates the feed service of a member. Does not keep the node running.
pub(in crate::registry) fn feed_service(cluster: &ClusterMembership) -> impl Service + use<> {
    let feed = FeedPublisher::start(MarkedEvents::new(cluster));
    let cluster_name = cluster_value(cluster.cluster_name());
    let is_worker = cluster.visible_node(cluster.local_node_id()).is_some_and(|node| node.rpc_addr.is_some());
    RegistryFeedServer::new(FeedService { feed, cluster_name, is_worker, is_joined: cluster.watch_joined() })
}

#[derive(Debug)]
struct FeedService {
    feed: Arc<FeedPublisher>,
    cluster_name: String,
    is_worker: bool,
    is_joined: watch::Receiver<bool>,
}

impl RegistryFeed for FeedService {
    async fn follow(&self, ctx: Context) -> Result<Streaming<Bytes>, AppError> {
        let own = &self.cluster_name;
        if let Some(expected) = ctx.metadata().get(CLUSTER_METADATA).filter(|expected| expected != own) {
            return Err(AppError::msg(format!("{OtherCluster} `{own}`, and not to `{expected}`")));
        }

        // A node that has just started knows only some nodes, and the registry would take them for the whole cluster.
        if self.feed.is_loading() {
            return Err(AppError::msg(format!("this node {Starting}, and {NotJoined} yet")));
        }
        // A worker whose seeds do not respond can be the only one that runs. The list of another such node would be empty.
        if !self.is_worker && !*self.is_joined.borrow() {
            return Err(AppError::msg(format!("this node {NotJoined} yet")));
        }
        let (sender, stream) = Streaming::channel(STREAM_BUFFER);
        task::spawn(stream_updates(Arc::clone(&self.feed), sender, ctx.draining()));
        Ok(stream)
    }
}

/// Sends snapshots and changes to one client until it disconnects, the node leaves, or `stop` completes.
pub(super) async fn stream_updates(
    feed: Arc<FeedPublisher>,
    sender: StreamSender<Bytes>,
    stop: impl Future<Output = ()>,
) {
    tokio::select! {
        biased;
        () = send_updates(&feed, &sender) => {}
        () = sender.closed() => {}
        () = stop => {}
    }
    sender.finish();
}

/// Returns when the node leaves or the client has disconnected.
async fn send_updates(feed: &FeedPublisher, sender: &StreamSender<Bytes>) {
    while let Some((snapshot, mut changes)) = feed.subscribe() {
        for chunk in snapshot.iter() {
            if sender.send(chunk.clone()).await.is_err() {
                return;
            }
        }
        // Dropped before waiting, because clients that subscribed at different versions would each keep their own snapshot
        // in memory.
        drop(snapshot);
        loop {
            match changes.recv().await {
                Ok(change) => {
                    if sender.send(change).await.is_err() {
                        return;
                    }
                }
                // The client is too slow: it gets a new snapshot.
                Err(RecvError::Lagged(_)) => break,
                Err(RecvError::Closed) => return,
            }
        }
    }
}

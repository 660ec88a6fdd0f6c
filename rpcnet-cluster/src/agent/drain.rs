//! Graceful shutdown of a worker.

use std::time::Duration;

use rpcnet::{DrainReport, ServerHandle};

use super::ClusterMembership;
use crate::{
    base::{DRAINING_TAG, LEAVING_TAG, LEAVING_VALUE},
    membership::TagError,
};

pub(super) const DRAINING_VALUE: &str = "yes";

impl ClusterMembership {
    /// The time in which a worker still accepts calls after it has announced that it is draining: 2 s.
    ///
    /// This is twice the time that the announcement needs to reach all nodes. It arrives within one second, and a lost
    /// datagram delays it by several hundred milliseconds.
    pub const DRAIN_NOTICE: Duration = Duration::from_secs(2);

    /// Shuts down a worker without failing calls. Call it when the process is asked to stop.
    ///
    /// `server` is the [`handle`](rpcnet::Server::handle) of the worker's server, and `grace` is the time that running
    /// calls have to finish.
    ///
    /// 1. The node announces that it is draining. Its server accepts calls for another [`DRAIN_NOTICE`](Self::DRAIN_NOTICE),
    ///    while the other nodes stop sending new calls to it. Without other nodes, connections and `grace`, it does not wait.
    /// 2. The server rejects new calls. A client that has not received the announcement knows from the error that its call did
    ///    not run, and retries it on another worker.
    /// 3. The server waits up to `grace` for running calls. It cancels the remaining ones, and the returned report counts them.
    ///    The streams of [remote registries](crate::WorkerRegistry::feed_service) end at once, and so should endless streams of
    ///    your methods: see [`Context::draining`](rpcnet::Context::draining).
    /// 4. The node leaves the cluster.
    ///
    /// The steps take 2 s, plus the time of the longest running call (at most `grace`), plus at most about 3 s to leave.
    /// Configure your process manager to wait for `grace` plus 10 s before it kills the process. If it kills it earlier, the other
    /// nodes still count it as left, unless a node that was not shutting down is missing too.
    ///
    /// Dropping the future stops the shutdown at the current step. The other nodes send no calls to the worker until it has
    /// left.
    ///
    /// The announcement is the tag [`membership::DRAINING_TAG`](crate::membership::DRAINING_TAG). If the node's tags
    /// already have the maximum size, the announcement and its wait are skipped, and each client needs an additional round
    /// trip in step 2.
    ///
    /// ```no_run
    /// # async fn example(stop: impl Future<Output = ()>) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    /// use rpcnet::Server;
    /// use rpcnet_cluster::ClusterMembership;
    ///
    /// let server = Server::builder().bind("127.0.0.1:0").await?;
    /// let cluster = ClusterMembership::builder().seeds(["10.0.0.5:7946"]).advertise(server.local_addr()).join().await?;
    /// let handle = server.handle();
    /// tokio::spawn(server.serve());
    /// stop.await;
    /// cluster.drain(&handle, Duration::from_secs(20)).await;
    /// # Ok(()) }
    /// ```
    pub async fn drain(&self, server: &ServerHandle, grace: Duration) -> DrainReport {
        // A load balancer can still watch a worker that is alone, so only one that gives its calls no time skips the notice.
        let is_alone =
            self.has_gossip() && self.visible_nodes().iter().all(|node| node.id == self.local_node_id());
        let skips_notice = is_alone && grace.is_zero() && server.load().connections() == 0;

        match self.announce_shutdown().await {
            Ok(()) if skips_notice => {}
            Ok(()) => tokio::time::sleep(Self::DRAIN_NOTICE).await,
            // The other nodes do not get the announcement, so there is no reason to wait.
            Err(error) => tracing::warn!(%error, "cannot announce that this worker is draining"),
        }
        tracing::debug!(?grace, "server stops accepting calls");
        let report = server.drain_worker(grace).await;
        tracing::debug!(?report, "server drained");
        self.leave().await;
        report
    }

    /// Makes the announcement of [`drain`](Self::drain). For `rpcnet-app`.
    #[doc(hidden)]
    pub async fn announce_shutdown(&self) -> Result<(), TagError> {
        self.set_tag(DRAINING_TAG, DRAINING_VALUE).await?;

        if let Err(error) = self.set_tag(LEAVING_TAG, LEAVING_VALUE).await {
            tracing::info!(%error, "a kill during this shutdown would count as a crash");
        }
        Ok(())
    }
}

//! The start of a worker whose writes need the quorum.

use rpcnet::workspace::MissingSetting;
use rpcnet_cluster::{ClusterMembership, ClusterMembershipBuilder};
use rpcnet_http::HttpServer;

/// Returns the settings that a worker lacks for its gate.
pub(crate) fn missing_settings(has_gate: bool, node: &ClusterMembershipBuilder) -> Vec<MissingSetting> {
    if has_gate { Vec::from_iter(node.missing_for_quorum_gate()) } else { Vec::new() }
}

/// Makes a worker ready when it has its first quorum. Returns the output of `stop` if that completes first.
///
/// Clients would otherwise eject the worker for the writes that it rejects. Its port is open meanwhile, because other nodes can need its
/// records, or reconcile with it.
pub(crate) async fn announce_with_quorum<T>(
    node: &ClusterMembership,
    http: &HttpServer,
    announce: impl Future<Output = ()>,
    stop: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        stop = stop => return Some(stop),
        () = node.wait_for_first_quorum() => {}
    }

    announce.await;
    http.set_starting(false);
    None
}

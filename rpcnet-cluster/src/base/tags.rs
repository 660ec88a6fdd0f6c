//! The tags that have a meaning for RpcNet.
//!
//! Draining and readiness are tags, not states of the gossip protocol: tags are already replicated, and can be set by hand.

/// The tag of a worker that is draining. Registries send no new calls to a node that has this tag, whatever its value.
///
/// [`ClusterMembership::drain`](crate::ClusterMembership::drain) sets it. An operator can also set it to take a worker
/// out of rotation, and remove it later.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::{ClusterMembership, membership::DRAINING_TAG};
///
/// // Take the worker out of rotation. It finishes the calls that are running.
/// let node = ClusterMembership::builder().join().await?;
/// node.set_tag(DRAINING_TAG, "maintenance").await?;
/// node.remove_tag(DRAINING_TAG).await;
/// # Ok(()) }
/// ```
pub const DRAINING_TAG: &str = "rpcnet.draining";

/// The value of [`DRAINING_TAG`] for an `App` that does not serve yet.
pub(crate) const STARTING_VALUE: &str = "starting";

/// The tag of a node whose shutdown has begun, with any value. If the node goes silent, it has left. [`DRAINING_TAG`] does not promise
/// that: operators set it too.
pub(crate) const LEAVING_TAG: &str = "rpcnet.leaving";
pub(crate) const LEAVING_VALUE: &str = "yes";

/// The tag of a worker that reports itself as not ready. Its value is the reason.
pub(crate) const NOT_READY_TAG: &str = "rpcnet.not_ready";

/// The tag with the identity in a worker's certificate, such as `spiffe://prod/workers/7`. Clients that use TLS or QUIC connect
/// to the worker only if its server has this identity.
///
/// A node that advertises an RPC address sets this tag when it joins, from the certificate of its
/// [`transport`](crate::ClusterMembershipBuilder::transport). If it changes later, the other nodes treat the node as restarted.
/// Set it yourself only if the server uses another certificate:
///
/// ```
/// use rpcnet_cluster::{ClusterMembership, membership::IDENTITY_TAG};
///
/// let node = ClusterMembership::builder().tag(IDENTITY_TAG, "spiffe://prod/workers/7");
/// ```
pub const IDENTITY_TAG: &str = "rpcnet.identity";

/// The tag with the names of a worker's services, separated by commas, such as `Inventory,Orders`. See
/// [`ClusterMembership::announce_services`](crate::ClusterMembership::announce_services).
pub const SERVICES_TAG: &str = "rpcnet.services";

/// The tag with the version of RpcNet that a node runs, such as `0.3.0`.
pub const VERSION_TAG: &str = "rpcnet.version";

/// Splits the value of [`SERVICES_TAG`].
pub(crate) fn split_services(value: &str) -> impl Iterator<Item = &str> {
    value.split_terminator(',')
}

//! The state of the cluster node that a server belongs to.

use std::{fmt::Debug, time::Duration};

use uuid::Uuid;

/// The node of a server. `rpcnet-cluster` implements it.
pub trait ServerNode: Debug + Send + Sync + 'static {
    /// Returns the id that the server announces to its clients.
    fn id(&self) -> Uuid;

    /// Returns the time since the node was last paused or cut off: zero while it is, and `None` if it never was.
    fn time_since_absence(&self) -> Option<Duration>;
}

/// The node of a server, as its durable methods see it. `rpcnet-cluster` implements it, also for a node without gossip.
pub trait DurableHost: Debug + Send + Sync + 'static {
    /// Returns the name of the cluster. Its workers continue only its own requests, also if another one uses the same store.
    fn cluster_name(&self) -> &str;

    /// Returns whether the worker may continue open requests now: it holds the quorum if its writes need that.
    fn may_continue(&self) -> bool;

    /// Returns whether the worker is ready for the open requests of this method.
    fn is_ready(&self, _method: &str) -> bool {
        true
    }
}

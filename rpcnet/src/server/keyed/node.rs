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

//! The readiness that a worker reports about itself, and the tag that announces it.

use std::fmt;

use super::{ClusterMembership, clock::now};
use crate::{
    base::{DRAINING_TAG, NOT_READY_TAG},
    membership::{Membership, TAGS_BYTES_MAX, tags_bytes},
};

/// The maximum length of a reason: a fifth of the space for tags.
const REASON_BYTES_MAX: usize = 128;

impl ClusterMembership {
    /// Reports that this worker cannot serve calls at the moment, for example because it has lost its database.
    ///
    /// Within about one second, clients send their calls to other workers. If no worker is ready, clients still call them. The
    /// server continues to accept calls, and broadcasts include the worker. `/readyz` of the node's HTTP port fails.
    ///
    /// The logs of all nodes and [`Worker::not_ready_reason`](crate::Worker::not_ready_reason) show the first 128 bytes of `reason`, so
    /// keep secrets out of it. In a deployed process, `/readyz` shows them only to the clients that may read error texts.
    ///
    /// Repeating the same reason sends and logs nothing. Each other reason is sent to all nodes.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # async fn ping_database() -> std::io::Result<()> { Err(std::io::ErrorKind::TimedOut.into()) }
    /// let node = rpcnet_cluster::ClusterMembership::builder().join().await?;
    ///
    /// // Once per second:
    /// match ping_database().await {
    ///     Ok(()) => node.set_ready(),
    ///     Err(error) => node.set_not_ready(format!("database: {error}")),
    /// }
    /// assert_eq!(node.not_ready_reason().as_deref(), Some("database: timed out"));
    /// # Ok(()) }
    /// ```
    ///
    /// The announcement is the tag `rpcnet.not_ready`. If the other tags leave too little space, the node shortens the reason.
    /// If even the key does not fit, it logs a warning, and only `/readyz` follows.
    pub fn set_not_ready(&self, reason: impl fmt::Display) {
        let reason = reason.to_string();
        let reason = truncate(&reason, REASON_BYTES_MAX).replace(char::is_control, " ");

        self.set_not_ready_reason(Some(reason));
    }

    /// Reports that this worker can serve calls again after [`set_not_ready`](Self::set_not_ready). Does nothing if it is
    /// ready, as a new node is.
    pub fn set_ready(&self) {
        self.set_not_ready_reason(None);
    }

    /// Returns the reason from [`set_not_ready`](Self::set_not_ready), or `None` if this node is ready.
    pub fn not_ready_reason(&self) -> Option<String> {
        self.inner.not_ready_reason.borrow().clone()
    }

    fn set_not_ready_reason(&self, reason: Option<String>) {
        self.inner.not_ready_reason.send_if_modified(|current| {
            let has_changed = *current != reason;
            *current = reason;
            has_changed
        });
    }
}

/// Sets or removes the tag of a node that is not ready.
pub(super) fn announce_readiness(membership: &mut Membership, not_ready_reason: Option<&str>) {
    let Some(reason) = not_ready_reason else {
        membership.remove_tag(now(), NOT_READY_TAG);
        return;
    };

    // A worker that is not ready is often stopped next, so the reason must leave space for the announcement of a drain.
    let mut tags = (*membership.local_node().tags).clone();
    tags.insert(NOT_READY_TAG.to_owned(), String::new());
    tags.entry(DRAINING_TAG.to_owned()).or_insert_with(|| super::drain::DRAINING_VALUE.to_owned());
    let free_bytes = TAGS_BYTES_MAX.saturating_sub(tags_bytes(&tags));

    if let Err(error) = membership.set_tag(now(), NOT_READY_TAG, truncate(reason, free_bytes)) {
        tracing::warn!(reason, %error, "cannot announce that this node is not ready; clients continue to call it");
    }
}

fn truncate(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

//! The reasons of failed calls that only occur in a cluster.
//!
//! ```
//! use rpcnet::CallError;
//! use rpcnet_cluster::reason;
//!
//! fn is_read_only(error: &CallError) -> bool {
//!     error.reason() == Some(reason::QUORUM_LOST)
//! }
//! # assert!(!is_read_only(&CallError::App(rpcnet::AppError::msg("sold out"))));
//! ```

use rpcnet::Reason;

/// No worker was available for a first attempt, for as long as the call could wait
/// ([`ResilientClient::ready_timeout`](crate::ResilientClient::ready_timeout)). The method did not run.
pub const NO_WORKERS: Reason = Reason::Other(15);

/// The server rejects writes, because it is in the minority of a partitioned cluster, or the cluster has no fixed size; see
/// [`quorum_gate`](crate::ClusterMembership::quorum_gate). This attempt did not run.
pub const QUORUM_LOST: Reason = Reason::Other(23);

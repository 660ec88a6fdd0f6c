//! The actions that the state machine requests from its driver.

use std::net::SocketAddr;
use std::time::Duration;

use thiserror::Error;

use super::{ClusterEvent, DecodeError};

/// An action for the driver. Actions must be carried out in order.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum MembershipOutput {
    /// Send a datagram. It may be lost.
    SendDatagram {
        /// The destination.
        to: SocketAddr,
        /// The message, at most 1 161 bytes. With encryption it grows to at most 1 200 bytes.
        bytes: Vec<u8>,
    },
    /// Send a request over a stream. Pass the response or the failure to
    /// [`Membership::handle_stream_response`](super::Membership::handle_stream_response) exactly once, within the
    /// timeout.
    SendRequest {
        /// The id to pass back with the response.
        id: StreamRequestId,
        /// The destination.
        to: SocketAddr,
        /// The request, at most 256 KiB.
        bytes: Vec<u8>,
        /// The time after which the request fails with [`StreamFailure::TimedOut`].
        timeout: Duration,
    },
    /// Report an event to the application.
    Event(ClusterEvent),
    /// A seed responded, so this node has joined its cluster. Emitted once.
    Joined {
        /// The address of the seed.
        seed: SocketAddr,
    },
    /// A seed address belongs to this node itself. It is removed from the seeds.
    SeedIsSelf {
        /// The address of the seed.
        seed: SocketAddr,
    },
    /// A seed did not respond, or cannot be joined. The node keeps running and retries without a limit.
    SeedUnreachable {
        /// The address of the seed.
        seed: SocketAddr,
        /// The reason.
        failure: StreamFailure,
        /// The number of consecutive failures.
        attempts: u32,
        /// The delay before the next attempt.
        retry_in: Duration,
    },
    /// Another running process has this node's id, and the other nodes have accepted it. This node stops:
    /// [`Left`](Self::Left) follows.
    ReplacedByDuplicate {
        /// The gossip address of the other process.
        addr: SocketAddr,
    },
    /// The node has left the cluster. No further action follows.
    Left,
}

/// Identifies a stream request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamRequestId(pub(crate) u64);

/// The reason why a stream request failed.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum StreamFailure {
    /// The host refused the connection because no process listens on the port. This is evidence that the process is
    /// gone, so a driver must not report any other failure this way.
    #[error("connection refused")]
    Refused,
    /// The host is unreachable, the connection broke, or the peer is overloaded or shutting down.
    #[error("unreachable")]
    Unreachable,
    /// The peer responded, but this node cannot decode the response, for example because it is encrypted with another
    /// key.
    #[error("cannot decode the response: {0}")]
    Undecodable(DecodeError),
    /// The peer did not respond within the timeout.
    #[error("timed out")]
    TimedOut,
    /// The cluster has a member with this node's id at another address. The node may join as soon as that process no longer
    /// responds.
    #[error("the node id is in use at {addr}")]
    IdInUse {
        /// The gossip address of the member.
        addr: SocketAddr,
        /// The member has responded since this node tried to join. Otherwise its process may have ended.
        confirmed: bool,
    },
    /// This node announces a loopback address, and the seed is on another interface.
    #[error(
        "this node announces a loopback address, which other hosts cannot reach; set `bind_addr` or `reachable_at`"
    )]
    LoopbackAddr,
    /// The peer runs a release of RpcNet with another version of the protocol for connections.
    #[error("the peer supports protocol versions {} to {}, but this node supports version {ours}", theirs.0, theirs.1)]
    VersionMismatch {
        /// The lowest and the highest version that the peer supports.
        theirs: (u8, u8),
        /// The version that this node supports.
        ours: u8,
    },
    /// Another service responds at the address, for example an RPC server.
    #[error("the port responds, but is not a gossip port")]
    NotGossip,
    /// The peer has the same cluster name, but other seeds, and has never met this node.
    #[error(
        "the node at this address has other seeds, so it seems to belong to another cluster; give each cluster its own name, and all its nodes the same seeds"
    )]
    OtherSeeds,
}

impl StreamFailure {
    /// Returns whether a process that may belong to this cluster has responded, and this node cannot join it.
    pub(crate) fn is_rejection(self) -> bool {
        match self {
            Self::Refused | Self::Unreachable | Self::TimedOut | Self::OtherSeeds => false,
            Self::Undecodable(_)
            | Self::IdInUse { .. }
            | Self::LoopbackAddr
            | Self::VersionMismatch { .. }
            | Self::NotGossip => true,
        }
    }
}

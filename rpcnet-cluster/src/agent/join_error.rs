//! The errors of starting a node.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use rpcnet::{Address, MissingSettings};
use thiserror::Error;

use super::StateFileError;
use crate::membership::TagError;

/// An error that prevents a node from starting. An unreachable seed is not an error: the node runs alone and retries.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::{ClusterMembership, JoinError};
///
/// let first = ClusterMembership::builder().join().await?;
/// let second = ClusterMembership::builder().bind_addr(first.local_addr()).join().await;
/// assert!(matches!(second, Err(JoinError::AddrInUse { .. })));
/// # Ok(()) }
/// ```
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The address to bind cannot be resolved.
    #[error("cannot bind to `{}`: {cause}", address.escape_debug())]
    Resolve {
        /// The configured address.
        address: String,
        /// The resolver's error, which the message includes.
        cause: io::Error,
    },
    /// Another process uses the UDP or TCP port.
    #[error(
        "cannot bind to {addr}: the port is in use; stop the other process, configure another port, or use port 0 for a \
         free port"
    )]
    AddrInUse {
        /// The gossip address to bind.
        addr: SocketAddr,
    },
    /// Binding the address failed for any other reason.
    #[error("cannot bind to {addr}: {cause}")]
    Bind {
        /// The gossip address to bind.
        addr: SocketAddr,
        /// The system's error, which the message includes.
        cause: io::Error,
    },
    /// Gossip is not encrypted, and other hosts can reach the address.
    #[error(
        "cannot bind to {addr}: unencrypted gossip is only allowed on the loopback interface; set a key with \
         `keyring(…)`, or call `allow_plaintext()` if the network is trusted"
    )]
    PlaintextNotAllowed {
        /// The gossip address to bind.
        addr: SocketAddr,
    },
    /// The node lacks settings for a safe start, such as the name of its cluster.
    #[error(transparent)]
    Missing(#[from] MissingSettings),
    /// The security file is that of a process that only calls.
    #[error("cannot join the cluster: the security file has no section `[gossip]` with a key")]
    NoGossipKey,
    /// The node binds a wildcard address, and the address that other nodes can use is not configured and does not follow from a seed.
    #[error(
        "cannot advertise {addr}: other nodes cannot send to a wildcard address; set the IP address of this host with \
         `reachable_at(ip)`, or a seed to which this host has a route"
    )]
    WildcardAddr {
        /// The wildcard address.
        addr: SocketAddr,
    },
    /// A seed does not have the form `host:port`, or is not the address of one host.
    #[error("invalid seed `{}`: {cause}", seed.escape_debug())]
    InvalidSeed {
        /// The configured seed.
        seed: String,
        /// The reason, which the message includes.
        cause: io::Error,
    },
    /// The address given to [`advertise`](super::ClusterMembershipBuilder::advertise) is not an IP address with a port.
    #[error("cannot advertise `{address}`: other nodes need an IP address and port, such as `10.0.0.1:7001`")]
    InvalidRpcAddr {
        /// The configured RPC address.
        address: Address,
    },
    /// The address given to [`advertise`](super::ClusterMembershipBuilder::advertise) is a loopback address, but the node gossips
    /// with other hosts.
    #[error(
        "cannot advertise {rpc_addr}: on other hosts, this address leads to another server; bind the RPC server to an address \
         that they can reach, such as `0.0.0.0:{port}`, or bind gossip to the loopback interface too (now {gossip_addr})",
        port = rpc_addr.port()
    )]
    LoopbackRpcAddr {
        /// The configured RPC address.
        rpc_addr: SocketAddr,
        /// The gossip address of the node.
        gossip_addr: SocketAddr,
    },
    /// The label or the tags are too large.
    #[error(transparent)]
    Tag(#[from] TagError),
    /// The file given by [`state_file`](super::ClusterMembershipBuilder::state_file) cannot be used.
    #[error("cannot use the state file `{path}`: {cause}", path = path.display())]
    StateFile {
        /// The path of the state file.
        path: PathBuf,
        /// The reason why the state file cannot be used, which the message includes.
        cause: StateFileError,
    },
}

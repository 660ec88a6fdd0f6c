//! Opens connections: connects the transport and waits for the handshake of the protocol.

use std::{sync::Arc, time::Duration};

use tokio::runtime::Handle;

use super::{capacity::CapacityWaiters, connection::ClientConnection};
use crate::{
    base::{Executed, Reason, Status, background},
    transport::{Address, Transport, pipes, resolver::is_resolving},
    wire::{CloseReason, Connection, Limits, Role},
};

/// The error if a connection cannot be opened. No call was sent.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet::{Channel, ConnectError};
///
/// // The listener is dropped at once, so the port is closed.
/// let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
/// match Channel::connect(address).await {
///     Err(ConnectError::Dial { cause, .. }) => assert_eq!(cause.kind(), std::io::ErrorKind::ConnectionRefused),
///     other => panic!("{other:?}"),
/// }
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, thiserror::Error)]
pub enum ConnectError {
    /// The transport cannot connect: the address is invalid or not permitted, its host name cannot be resolved, the host is
    /// unreachable, or the port is closed.
    #[error("cannot connect to {address}: {cause}")]
    Dial {
        /// The address of the server.
        address: Address,
        /// The error of the transport. It is part of the message and therefore not the `source` of this error: a report that
        /// prints the whole chain would contain it twice.
        cause: Arc<std::io::Error>,
    },
    /// The connection was not open after the [`connect_timeout`](crate::ChannelBuilder::connect_timeout).
    #[error("cannot connect to {address}: no response within {timeout:?} (limit: connect_timeout)")]
    TimedOut {
        /// The address of the server.
        address: Address,
        /// The configured timeout.
        timeout: Duration,
    },
    /// The transport connected, but the handshake of the protocol failed.
    #[error("cannot connect to {address}: {reason}{}", handshake_suffix(reason))]
    Handshake {
        /// The address of the server.
        address: Address,
        /// The reason for which the connection closed.
        reason: CloseReason,
    },
}

/// The other reasons can only occur during a handshake, or describe themselves.
fn handshake_suffix(reason: &CloseReason) -> &'static str {
    if *reason == CloseReason::PeerClosed { " during the handshake" } else { "" }
}

impl ConnectError {
    /// Returns whether the host refused the connection because no process listens at the address. Unlike a timeout, this shows
    /// that the server is not running.
    pub fn is_refused(&self) -> bool {
        matches!(self, Self::Dial { cause, .. } if cause.kind() == std::io::ErrorKind::ConnectionRefused)
    }

    /// Returns whether the server at the address belongs to another [cluster](crate::ChannelBuilder::cluster_name).
    pub fn is_other_cluster(&self) -> bool {
        matches!(self, Self::Handshake { reason: CloseReason::OtherCluster { .. }, .. })
    }

    /// Returns whether the server closed the connection before its hello, as a draining server does that still answers retries of
    /// keyed calls. Not part of the API.
    #[doc(hidden)]
    pub fn may_be_draining(&self) -> bool {
        matches!(
            self,
            Self::Handshake { reason: CloseReason::PeerClosed | CloseReason::TransportFailed(_), .. }
        )
    }
}

impl From<ConnectError> for Status {
    fn from(error: ConnectError) -> Self {
        Status::new(Reason::ConnectFailed, Executed::No, error.to_string()).caused_by(error)
    }
}

fn resolve_timeout_error(address: Address, timeout: Duration) -> ConnectError {
    let message = format!(
        "resolving the host name timed out after {timeout:?} (limit: connect_timeout); check the DNS servers of this host"
    );
    let cause = Arc::new(std::io::Error::new(std::io::ErrorKind::TimedOut, message));
    ConnectError::Dial { address, cause }
}

/// Opens connections to one server.
#[derive(Debug, Clone)]
pub(super) struct Connector {
    pub(super) address: Address,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) limits: Limits,
    pub(super) timeout: Duration,
    /// Whether the connections are for keyed calls to a draining server.
    pub(super) is_keyed_only: bool,
    /// Whether connecting fails at once if the server does not serve yet.
    pub(super) skips_starting: bool,
    /// Whether the address is that of a server in this process.
    pub(super) is_own_server: bool,
    pub(super) cluster_name: Option<Arc<str>>,
    pub(super) compression: bool,
    /// Whether the connections run in the background runtime instead of that of the caller.
    pub(super) is_in_background: bool,
    /// The calls that wait for these connections, if they are further ones for streams.
    pub(super) stream_waiters: Option<Arc<CapacityWaiters>>,
}

impl Connector {
    /// Returns the runtime in which [`connect`](Self::connect) must run.
    pub(super) fn runtime(&self) -> Result<Handle, ConnectError> {
        if !self.is_in_background {
            return Ok(Handle::current());
        }
        background::runtime().cloned().map_err(|error| self.dial_error(error))
    }

    /// Opens a connection and waits for the handshake.
    pub(super) async fn connect(&self) -> Result<Arc<ClientConnection>, ConnectError> {
        let (address, timeout) = (self.address.clone(), self.timeout);
        match tokio::time::timeout(timeout, self.connect_without_timeout()).await {
            Ok(result) => result,
            Err(_) if is_resolving(&address) => Err(resolve_timeout_error(address, timeout)),
            Err(_) => Err(ConnectError::TimedOut { address, timeout }),
        }
    }

    /// Returns the error for an attempt whose task ended without a result.
    pub(super) fn task_aborted_error(&self) -> ConnectError {
        self.dial_error(std::io::Error::other("the task that opens the connection was aborted"))
    }

    fn dial_error(&self, cause: std::io::Error) -> ConnectError {
        ConnectError::Dial { address: self.address.clone(), cause: Arc::new(cause) }
    }

    async fn connect_without_timeout(&self) -> Result<Arc<ClientConnection>, ConnectError> {
        let address = || self.address.clone();
        let dial_error = |error| self.dial_error(error);
        self.address.check_connectable().map_err(dial_error)?;

        let own_addr = if self.is_own_server { self.address.socket_addr() } else { None };
        let stream = pipes::with_own_addr(own_addr, self.transport.connect(&self.address)).await;
        let stream = stream.map_err(dial_error)?;

        let connection =
            Connection::new(Role::Connector, self.limits, tokio::time::Instant::now().into_std())
                .keyed_only(self.is_keyed_only)
                .skip_starting(self.skips_starting)
                .expect_cluster(self.cluster_name.clone())
                .with_compression(self.compression);
        let connection = ClientConnection::start(stream, address(), connection, self.stream_waiters.clone());

        match std::future::poll_fn(|cx| connection.poll_handshake(cx)).await {
            Ok(()) => Ok(connection),
            Err(reason) => Err(ConnectError::Handshake { address: address(), reason }),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Channel, transport::resolver::hang_lookup};

    #[tokio::test(start_paused = true)]
    async fn the_error_says_that_resolving_the_host_name_timed_out() {
        let _hanging = hang_lookup("hangs.example:7000");
        let error =
            Channel::connect("hangs.example:7000").await.expect_err("there is no response").to_string();
        assert!(error.contains("resolving the host name timed out after 3s"), "{error}");
    }
}

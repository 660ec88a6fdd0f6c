//! A connection that a listener accepted, and its peer.

use std::{fmt, net::SocketAddr};

use bytes::BytesMut;

use super::{BoxStream, Identity, address::unmap_ipv4};
use crate::base::log_limit::error_due;

/// A connection that a [`Listener`](super::Listener) accepted.
#[non_exhaustive]
pub struct AcceptedConnection {
    /// The byte stream of the connection.
    pub stream: BoxStream,
    /// The address or process of the client.
    pub peer: Peer,
    /// The identity that the client proved, for example by its TLS certificate. `None` if it proved none.
    pub identity: Option<Identity>,
    /// The subject of the client's certificate. It separates the request ids of clients without an identity, but grants no access.
    pub(crate) subject: Option<Identity>,
    /// The bytes that were read from the stream while the server was starting.
    pub(crate) received: BytesMut,
}

impl AcceptedConnection {
    /// Creates a connection without an [`identity`](Self::identity).
    pub fn new(stream: BoxStream, peer: impl Into<Peer>) -> Self {
        Self { stream, peer: peer.into(), identity: None, subject: None, received: BytesMut::new() }
    }

    /// Sets the identity of the client. The transport must have verified it.
    #[must_use]
    pub fn with_identity(self, identity: Option<Identity>) -> Self {
        Self { identity, ..self }
    }
}

impl fmt::Debug for AcceptedConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { peer, identity, .. } = self;
        f.debug_struct("AcceptedConnection")
            .field("peer", peer)
            .field("identity", identity)
            .finish_non_exhaustive()
    }
}

/// The client of an accepted connection, as the transport sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Peer {
    /// A client with an IP address and port.
    Socket(SocketAddr),
    /// A process on this host, connected through a Unix domain socket. The ids are those at the time of connecting.
    Process {
        /// The process id. `None` if the system does not report it, for example because the process runs outside of this
        /// container.
        pid: Option<u32>,
        /// The id of the user that the process runs as.
        uid: Option<u32>,
    },
}

impl Peer {
    /// Limits the lines about the failed connections of a host, whose clients connect again and again. See [`error_due`].
    pub(crate) fn line_due(self, event: &'static str, cause: impl std::fmt::Display) -> Option<u64> {
        let host = self.socket_addr().map(|address| address.ip());

        // The cause can contain the port.
        let cause = cause.to_string().replace(char::is_numeric, "");
        error_due(event, &format!("{host:?} {cause}"), &cause).map(|due| due.suppressed)
    }

    /// Returns the IP address and port, or `None` for a [`Process`](Self::Process).
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        match *self {
            Self::Socket(addr) => Some(addr),
            Self::Process { .. } => None,
        }
    }
}

impl From<SocketAddr> for Peer {
    fn from(addr: SocketAddr) -> Self {
        Self::Socket(unmap_ipv4(addr))
    }
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(addr) => addr.fmt(f),
            Self::Process { pid: Some(pid), uid: Some(uid) } => write!(f, "process {pid} of user {uid}"),
            Self::Process { pid: Some(pid), uid: None } => write!(f, "process {pid}"),
            Self::Process { pid: None, uid: Some(uid) } => write!(f, "a process of user {uid}"),
            Self::Process { pid: None, uid: None } => f.write_str("a process on this host"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_a_peer_with_the_ids_that_are_known() {
        let text = |pid, uid| Peer::Process { pid, uid }.to_string();
        assert_eq!(text(Some(12), Some(1000)), "process 12 of user 1000");
        assert_eq!(text(None, Some(0)), "a process of user 0");
        assert_eq!(text(None, None), "a process on this host");
        let mapped: SocketAddr = "[::ffff:127.0.0.1]:80".parse().expect("the address is valid");
        assert_eq!(Peer::from(mapped).to_string(), "127.0.0.1:80");
    }
}

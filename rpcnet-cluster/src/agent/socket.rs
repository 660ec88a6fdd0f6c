//! The network of a node: the operating system's sockets or an in-memory network.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use rpcnet::transport::memory::{MemoryHost, MemorySocket};
use rpcnet::transport::{BoxFuture, Tcp, Transport};

use super::udp::Udp;

/// A network that provides stream transports and datagram sockets.
pub(super) enum Network {
    System { allow_plaintext: bool },
    Memory(MemoryHost),
}

impl Network {
    /// Returns the default transport for calls to workers.
    pub(super) fn call_transport(&self) -> Arc<dyn Transport> {
        match self {
            Self::System { allow_plaintext: true } => Arc::new(Tcp::plaintext()),
            Self::System { allow_plaintext: false } => Arc::new(Tcp::loopback()),
            Self::Memory(host) => Arc::new(host.clone()),
        }
    }

    /// Returns the transport for gossip streams. `is_encrypted` is whether the node encrypts them itself.
    pub(super) fn stream_transport(&self, is_encrypted: bool) -> Arc<dyn Transport> {
        match self {
            Self::System { .. } if is_encrypted => Arc::new(Tcp::plaintext()),
            _ => self.call_transport(),
        }
    }

    /// Binds a datagram socket to exactly this address.
    pub(super) fn bind_datagram_socket(&self, addr: SocketAddr) -> io::Result<Arc<dyn DatagramSocket>> {
        Ok(match self {
            Self::System { .. } => Arc::new(Udp::bind(addr)?),
            Self::Memory(host) => Arc::new(host.bind_datagram_socket(addr.port())?),
        })
    }

    /// Returns whether other hosts are unable to read and forge unencrypted traffic of this address.
    pub(super) fn is_plaintext_safe(&self, addr: SocketAddr) -> bool {
        matches!(self, Self::Memory(_)) || addr.ip().is_loopback()
    }
}

/// A socket that sends and receives datagrams.
pub(super) trait DatagramSocket: fmt::Debug + Send + Sync + 'static {
    /// Sends a datagram without waiting. Fails if the send buffer is full.
    fn send(&self, to: SocketAddr, bytes: &[u8]) -> io::Result<()>;

    /// Waits for the next datagram. Poll the future until it is ready: dropping it may lose a datagram.
    fn receive(self: Arc<Self>) -> BoxFuture<'static, io::Result<(Vec<u8>, SocketAddr)>>;

    /// Waits until a host reports that a datagram of this socket was sent to a closed port, and returns the address.
    ///
    /// Never completes on systems without such reports. The future may be dropped.
    fn next_unreachable(self: Arc<Self>) -> BoxFuture<'static, SocketAddr> {
        Box::pin(std::future::pending())
    }
}

impl DatagramSocket for MemorySocket {
    fn send(&self, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        self.send_to(bytes, to)
    }

    fn receive(self: Arc<Self>) -> BoxFuture<'static, io::Result<(Vec<u8>, SocketAddr)>> {
        Box::pin(async move { self.recv_from().await })
    }
}

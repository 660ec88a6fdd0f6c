//! The network of a node: the operating system's sockets or an in-memory network.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use rpcnet::transport::memory::{MemoryHost, MemorySocket};
use rpcnet::transport::{BoxFuture, Tcp, Transport};

use super::udp::Udp;

/// A network that provides stream transports and datagram sockets.
pub(super) trait Network: fmt::Debug + Send + Sync + 'static {
    /// Returns the default transport for calls to workers.
    fn call_transport(&self) -> Arc<dyn Transport>;

    /// Returns the transport for gossip streams. `is_encrypted` is whether the node encrypts them itself.
    fn stream_transport(&self, is_encrypted: bool) -> Arc<dyn Transport>;

    /// Binds a datagram socket to exactly this address.
    fn bind_datagram_socket(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn DatagramSocket>>>;

    /// Returns whether other hosts are unable to read and forge unencrypted traffic of this address.
    fn is_plaintext_safe(&self, addr: SocketAddr) -> bool;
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

/// The network of the operating system.
#[derive(Debug)]
pub(super) struct SystemNetwork {
    pub(super) allow_plaintext: bool,
}

impl Network for SystemNetwork {
    fn call_transport(&self) -> Arc<dyn Transport> {
        Arc::new(if self.allow_plaintext { Tcp::plaintext() } else { Tcp::loopback() })
    }

    fn stream_transport(&self, is_encrypted: bool) -> Arc<dyn Transport> {
        if is_encrypted { Arc::new(Tcp::plaintext()) } else { self.call_transport() }
    }

    fn bind_datagram_socket(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn DatagramSocket>>> {
        Box::pin(async move { Ok(Arc::new(Udp::bind(addr)?) as Arc<dyn DatagramSocket>) })
    }

    fn is_plaintext_safe(&self, addr: SocketAddr) -> bool {
        addr.ip().is_loopback()
    }
}

impl Network for MemoryHost {
    fn call_transport(&self) -> Arc<dyn Transport> {
        Arc::new(self.clone())
    }

    fn stream_transport(&self, _: bool) -> Arc<dyn Transport> {
        self.call_transport()
    }

    fn bind_datagram_socket(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn DatagramSocket>>> {
        Box::pin(
            async move { Ok(Arc::new(self.bind_datagram_socket(addr.port())?) as Arc<dyn DatagramSocket>) },
        )
    }

    fn is_plaintext_safe(&self, _: SocketAddr) -> bool {
        true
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

//! A host of the network in memory, as a transport.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    task::{Context, Poll},
};

use tokio::sync::mpsc;

use super::{MemoryNetwork, datagram::MemorySocket, stream::MemoryStream};
use crate::transport::{
    AcceptedConnection, Address, BoxFuture, BoxStream, Identity, Listener, QUEUED_CONNECTIONS_MAX, Transport,
};

/// One host of a [`MemoryNetwork`], which is a [`Transport`] and can bind datagram sockets.
///
/// It stands for one process on the host. After [`MemoryNetwork::kill`] it returns errors. [`MemoryNetwork::host`] then
/// returns a new one.
///
/// The host has one IP address. When it listens, it uses this address and only the port of the requested address.
#[derive(Debug, Clone)]
pub struct MemoryHost {
    network: MemoryNetwork,
    ip: IpAddr,
    epoch: u64,
    identity: Option<Identity>,
}

/// The end of a listener that clients find in the network.
#[derive(Debug, Clone)]
pub(super) struct OpenListener {
    connections: mpsc::Sender<AcceptedConnection>,
    requires_identity: bool,
}

impl MemoryHost {
    pub(super) fn new(network: MemoryNetwork, ip: IpAddr, epoch: u64) -> Self {
        Self { network, ip, epoch, identity: None }
    }

    /// Gives the process an identity, as a certificate for mutual TLS does. For the `testkit` of `rpcnet-app`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_identity(self, identity: Option<Identity>) -> Self {
        Self { identity, ..self }
    }

    /// Returns the IP address of the host.
    pub fn ip(&self) -> IpAddr {
        self.ip
    }

    /// Opens a datagram socket. With port 0 the network chooses a free port.
    ///
    /// # Errors
    ///
    /// Returns an error if the port is in use or the process was killed.
    pub fn bind_datagram_socket(&self, port: u16) -> io::Result<MemorySocket> {
        let mut net = self.network.shared.state.lock();
        net.check_alive(self.ip, self.epoch)?;
        let port = if port == 0 { net.allocate_port(self.ip) } else { port };
        let local_addr = SocketAddr::new(self.ip, port);
        if net.sockets.contains_key(&local_addr) {
            return Err(address_in_use_error(local_addr));
        }
        let (socket, sender) = MemorySocket::new(self.network.clone(), local_addr, self.epoch);
        net.sockets.insert(local_addr, sender);
        Ok(socket)
    }

    /// Waits while this host is paused, and returns whether its packets reach `to`. Returns an error if it was killed. For `TestStore`.
    #[doc(hidden)]
    pub async fn reaches(&self, to: IpAddr) -> io::Result<bool> {
        let shared = &self.network.shared;
        loop {
            let changed = shared.connectivity_changed.notified();
            {
                let net = shared.state.lock();
                net.check_alive(self.ip, self.epoch)?;
                if !net.faults.is_paused(self.ip) {
                    return Ok(!net.faults.is_disconnected(self.ip, to));
                }
            }
            changed.await;
        }
    }

    /// Connects to a listener. Waits while the link is broken in either direction or one of the hosts is paused.
    async fn open_connection(&self, to: SocketAddr) -> io::Result<MemoryStream> {
        let shared = &self.network.shared;
        loop {
            let changed = shared.connectivity_changed.notified();
            let (is_blocked, latency) = {
                let net = shared.state.lock();
                net.check_alive(self.ip, self.epoch)?;
                let faults = &net.faults;
                let is_blocked = faults.is_blocked(self.ip, to.ip()) || faults.is_blocked(to.ip(), self.ip);
                (is_blocked, faults.latency(self.ip, to.ip()))
            };
            if !is_blocked {
                tokio::time::sleep(2 * latency).await;
                break;
            }
            changed.await;
        }
        let mut net = shared.state.lock();
        net.check_alive(self.ip, self.epoch)?;
        let refused_error =
            || io::Error::new(io::ErrorKind::ConnectionRefused, format!("no server is listening at {to}"));
        let listener = net.listeners.get(&to).cloned().ok_or_else(refused_error)?;
        if listener.requires_identity && self.identity.is_none() {
            let message = "the server has an identity, and accepts only clients that have one too";
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
        }

        let local_addr = SocketAddr::new(self.ip, net.allocate_port(self.ip));
        let (outbound, inbound) = (net.create_pipe(self.ip, to.ip()), net.create_pipe(to.ip(), self.ip));
        drop(net);
        let client_end = MemoryStream::new(shared, inbound, outbound);
        let server_end = MemoryStream::new(shared, outbound, inbound);
        let accepted =
            AcceptedConnection::new(Box::new(server_end), local_addr).with_identity(self.identity.clone());
        listener.connections.try_send(accepted).map_err(|_| refused_error())?;
        Ok(client_end)
    }
}

impl Transport for MemoryHost {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let to = to.socket_addr().ok_or_else(|| unsupported_address_error(to))?;
            Ok(Box::new(self.open_connection(to).await?) as BoxStream)
        })
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let requested = at.socket_addr().ok_or_else(|| unsupported_address_error(at))?;
            let mut net = self.network.shared.state.lock();
            net.check_alive(self.ip, self.epoch)?;
            let port = if requested.port() == 0 { net.allocate_port(self.ip) } else { requested.port() };
            let local_addr = SocketAddr::new(self.ip, port);
            if net.listeners.contains_key(&local_addr) {
                return Err(address_in_use_error(local_addr));
            }
            let (connections, incoming) = mpsc::channel(QUEUED_CONNECTIONS_MAX);
            net.listeners
                .insert(local_addr, OpenListener { connections, requires_identity: self.identity.is_some() });
            let network = self.network.clone();
            Ok(Box::new(MemoryListener { network, local_addr, incoming }) as Box<dyn Listener>)
        })
    }

    fn identity(&self) -> Option<Identity> {
        self.identity.clone()
    }

    fn is_deployed_at(&self, _: &Address) -> bool {
        false
    }
}

fn unsupported_address_error(address: &Address) -> io::Error {
    let message = format!("{address} is not an IP address with a port, which the network in memory requires");
    io::Error::new(io::ErrorKind::InvalidInput, message)
}

fn address_in_use_error(addr: SocketAddr) -> io::Error {
    io::Error::new(io::ErrorKind::AddrInUse, format!("{addr} is already in use"))
}

#[derive(Debug)]
struct MemoryListener {
    network: MemoryNetwork,
    local_addr: SocketAddr,
    incoming: mpsc::Receiver<AcceptedConnection>,
}

impl Listener for MemoryListener {
    fn address(&self) -> Address {
        self.local_addr.into()
    }

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<AcceptedConnection>> {
        match self.incoming.poll_recv(cx) {
            Poll::Ready(Some(accepted)) => Poll::Ready(Ok(accepted)),
            // `None` after a kill: a killed process accepts nothing and notices nothing.
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }
}

impl Drop for MemoryListener {
    fn drop(&mut self) {
        let mut net = self.network.shared.state.lock();
        // After a kill, the channel is closed, and another listener may use the port.
        if !self.incoming.is_closed() {
            net.listeners.remove(&self.local_addr);
        }
    }
}

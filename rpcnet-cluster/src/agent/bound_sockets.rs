//! Binds the UDP and the TCP socket of a node to the same port number.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use futures_util::future::join_all;
use rpcnet::{Address, BindError, Server};
use tokio::sync::mpsc;

use super::JoinError;
use super::gossip_transport::GossipTransport;
use super::resolver::{SystemResolver, lookup};
use super::socket::{DatagramSocket, Network};
use super::streams::{self, StreamRequest};

/// The number of attempts if the system selects a free TCP port whose UDP port is in use.
const BIND_ATTEMPTS_MAX: u32 = 16;

/// The gossip sockets of a node, bound to the same port number.
pub(super) struct BoundSockets {
    pub(super) addr: SocketAddr,
    pub(super) datagram_socket: Arc<dyn DatagramSocket>,
    pub(super) server: Server,
    pub(super) requests: mpsc::Receiver<StreamRequest>,
}

impl BoundSockets {
    pub(super) async fn bind(
        network: &Network,
        gossip_transport: &GossipTransport,
        addr: SocketAddr,
    ) -> Result<Self, JoinError> {
        let attempts = if addr.port() == 0 { BIND_ATTEMPTS_MAX } else { 1 };
        let mut result = Self::try_bind(network, gossip_transport, addr).await;
        for _ in 1..attempts {
            if !result.as_ref().is_err_and(is_port_taken) {
                break;
            }
            result = Self::try_bind(network, gossip_transport, addr).await;
        }
        result
    }

    async fn try_bind(
        network: &Network,
        gossip_transport: &GossipTransport,
        addr: SocketAddr,
    ) -> Result<Self, JoinError> {
        let (server, requests) = streams::build_server(gossip_transport.clone());
        let server = server.bind(addr).await.map_err(|error| match error {
            BindError::Listen { cause, .. } => bind_error(addr, cause),
            // The other errors are about duplicate methods and invalid rules, which this server does not have.
            other => bind_error(addr, io::Error::other(other)),
        })?;
        let port = server.local_addr().socket_addr().map_or(addr.port(), |addr| addr.port());
        let addr = with_port(addr, port);
        let datagram_socket = network.bind_datagram_socket(addr).map_err(|cause| bind_error(addr, cause))?;
        Ok(Self { addr, datagram_socket, server, requests })
    }
}

/// Windows reserves different ranges of ports for UDP and TCP, and denies access to them.
fn is_port_taken(error: &JoinError) -> bool {
    match error {
        JoinError::Bind { cause, .. } => cause.kind() == io::ErrorKind::PermissionDenied,
        error => matches!(error, JoinError::AddrInUse { .. }),
    }
}

/// Replaces the port, and keeps the interface of a link-local address.
fn with_port(mut addr: SocketAddr, port: u16) -> SocketAddr {
    addr.set_port(port);
    addr
}

fn bind_error(addr: SocketAddr, cause: io::Error) -> JoinError {
    match cause.kind() {
        io::ErrorKind::AddrInUse => JoinError::AddrInUse { addr },
        _ => JoinError::Bind { addr, cause },
    }
}

/// Returns the first address that belongs to this host, or the first one if none does.
pub(super) fn select_local_addr(addrs: &[SocketAddr]) -> Option<SocketAddr> {
    let is_local = |addr: &&SocketAddr| UdpSocket::bind(with_port(**addr, 0)).is_ok();
    addrs.iter().find(is_local).or(addrs.first()).copied()
}

/// Returns the address from which a socket at `wildcard` reaches the seeds, but never a loopback address. Sends them nothing.
pub(super) async fn source_ip(wildcard: SocketAddr, seeds: &[String]) -> Option<IpAddr> {
    let lookups = join_all(seeds.iter().map(|seed| lookup(Arc::new(SystemResolver), seed.clone()))).await;

    let mut targets = Vec::from_iter(lookups.into_iter().flat_map(|(_, result)| result.unwrap_or_default()));
    if seeds.iter().any(|seed| Address::from(seed).host().is_some()) {
        // A platform may publish a name only after its first process has started, and a host can resolve its own name to
        // loopback. Addresses for documentation take the default route.
        let elsewhere = [IpAddr::from([192, 0, 2, 1]), Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into()];
        targets.extend(elsewhere.map(|ip| SocketAddr::new(ip, wildcard.port())));
    }

    let mut sources = targets.into_iter().filter_map(|target| {
        let socket = UdpSocket::bind(with_port(wildcard, 0)).ok()?;
        socket.connect(target).ok()?;
        Some(socket.local_addr().ok()?.ip().to_canonical())
    });
    sources.find(|ip| !ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_the_first_address_of_a_name_that_belongs_to_this_host() {
        // 192.0.2.0/24 is reserved for documentation (RFC 5737).
        let addrs = ["192.0.2.1:7", "127.0.0.1:7", "127.0.0.2:7"].map(|addr| addr.parse().unwrap());
        assert_eq!(select_local_addr(&addrs), Some(addrs[1]));
        assert_eq!(select_local_addr(&addrs[..1]), Some(addrs[0]), "binding it returns the error");
    }
}

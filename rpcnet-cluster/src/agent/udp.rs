//! The UDP socket for gossip, with a large receive buffer.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use rpcnet::{transport::BoxFuture, workspace::bind_udp};
use socket2::SockRef;
use tokio::net::UdpSocket;

#[cfg(target_os = "linux")]
use super::icmp_errors;
use super::socket::DatagramSocket;
use crate::membership::DATAGRAM_BYTES_MAX;

/// The requested size of the receive buffer.
///
/// It holds the responses and the gossip of a thousand nodes for several seconds. A node that was stalled needs them to see
/// that the other nodes are alive. Linux grants at most twice `net.core.rmem_max`: by default 416 KiB, or about 180 large
/// datagrams.
const RECEIVE_BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// The number of consecutive receive errors that are ignored.
///
/// The system reports ICMP errors for earlier datagrams in place of the next result, one for each datagram. More errors
/// than this have another cause.
const CONSECUTIVE_ERRORS_MAX: u32 = 64;

/// A UDP socket of the operating system.
#[derive(Debug)]
pub(super) struct Udp(UdpSocket);

impl Udp {
    pub(super) fn bind(at: SocketAddr) -> io::Result<Self> {
        let socket = UdpSocket::from_std(bind_udp(at)?)?;
        enlarge_receive_buffer(&socket, at);
        #[cfg(target_os = "linux")]
        if let Err(error) = icmp_errors::enable(&socket) {
            tracing::debug!(%error, "cannot enable reports of unreachable ports");
        }
        Ok(Self(socket))
    }
}

/// Requests a larger receive buffer. A smaller one causes packet loss only after a stall, so failures are just logged.
fn enlarge_receive_buffer(socket: &UdpSocket, addr: SocketAddr) {
    let socket = SockRef::from(socket);
    let result = socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES);
    match result.and_then(|()| socket.recv_buffer_size()) {
        Ok(granted) if granted < RECEIVE_BUFFER_BYTES => tracing::info!(
            %addr,
            requested = RECEIVE_BUFFER_BYTES,
            granted,
            "receive buffer of the gossip socket is smaller than requested; on Linux, increase net.core.rmem_max"
        ),
        Ok(granted) => tracing::debug!(%addr, granted, "receive buffer of the gossip socket set"),
        Err(error) => tracing::info!(%addr, %error, "cannot change the receive buffer of the gossip socket"),
    }
}

impl DatagramSocket for Udp {
    fn send(&self, to: SocketAddr, bytes: &[u8]) -> io::Result<()> {
        // Only Linux lets an IPv6 socket send to an address in the form of IPv4.
        let to = match to {
            SocketAddr::V4(to) if !cfg!(target_os = "linux") && self.0.local_addr()?.is_ipv6() => {
                (to.ip().to_ipv6_mapped(), to.port()).into()
            }
            to => to,
        };

        match self.0.try_send_to(bytes, to) {
            Ok(_) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(error),
            // The error may belong to an earlier datagram, in which case this one was not sent.
            Err(_) => self.0.try_send_to(bytes, to).map(drop),
        }
    }

    fn receive(self: Arc<Self>) -> BoxFuture<'static, io::Result<(Vec<u8>, SocketAddr)>> {
        Box::pin(async move {
            // One byte more than the longest message, so that longer datagrams are detected.
            let mut bytes = vec![0; DATAGRAM_BYTES_MAX + 1];
            let mut errors = 0;
            loop {
                match self.0.recv_from(&mut bytes).await {
                    Ok((length, from)) => {
                        bytes.truncate(length);
                        return Ok((bytes, from));
                    }
                    Err(error) if errors == CONSECUTIVE_ERRORS_MAX => return Err(error),
                    Err(_) => errors += 1,
                }
            }
        })
    }

    #[cfg(target_os = "linux")]
    fn next_unreachable(self: Arc<Self>) -> BoxFuture<'static, SocketAddr> {
        Box::pin(async move { icmp_errors::next_unreachable(&self.0).await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn reports_unreachable_ports_without_losing_other_datagrams() {
        check_unreachable_port("127.0.0.1:0").await;
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    #[ignore = "needs IPv6"]
    async fn reports_unreachable_ports_with_ipv6() {
        check_unreachable_port("[::1]:0").await;
    }

    #[cfg(target_os = "linux")]
    async fn check_unreachable_port(loopback: &str) {
        use tokio::time::{Duration, timeout};

        const TEST_TIMEOUT: Duration = Duration::from_secs(20);

        let addr: SocketAddr = loopback.parse().unwrap();
        let closed = UdpSocket::bind(addr).await.unwrap();
        let closed_addr = closed.local_addr().unwrap();
        // The system now refuses the datagrams of all other senders. A dropped socket could stay open: a process that another test
        // starts has a copy of it until `exec`.
        closed.connect(closed_addr).await.unwrap();

        let (sender, receiver) = (Arc::new(Udp::bind(addr).unwrap()), Arc::new(Udp::bind(addr).unwrap()));
        sender.0.writable().await.unwrap();
        receiver.0.writable().await.unwrap();
        let (sender_addr, receiver_addr) = (sender.0.local_addr().unwrap(), receiver.0.local_addr().unwrap());
        for round in 0..10_u8 {
            sender.send(closed_addr, b"lost").unwrap();
            // The error of the previous datagram must not replace this one.
            sender.send(receiver_addr, &[round]).unwrap();
        }
        for round in 0..10_u8 {
            let (bytes, from) =
                timeout(TEST_TIMEOUT, Arc::clone(&receiver).receive()).await.unwrap().unwrap();
            assert_eq!((&bytes[..], from), (&[round][..], sender_addr));
        }
        let unreachable = timeout(TEST_TIMEOUT, Arc::clone(&sender).next_unreachable()).await;
        assert_eq!(unreachable.expect("the port is reported"), closed_addr);
        // The sender still receives datagrams.
        receiver.send(sender_addr, b"hello").unwrap();
        let (bytes, from) = timeout(TEST_TIMEOUT, Arc::clone(&sender).receive()).await.unwrap().unwrap();
        assert_eq!((&bytes[..], from), (&b"hello"[..], receiver_addr));
    }

    #[tokio::test]
    async fn the_receive_buffer_is_at_least_as_large_as_the_default() {
        let addr: SocketAddr = "127.0.0.1:0".parse().unwrap();
        let default = UdpSocket::bind(addr).await.unwrap();
        let default = SockRef::from(&default).recv_buffer_size().unwrap();
        let enlarged = Udp::bind(addr).unwrap();
        let enlarged = SockRef::from(&enlarged.0).recv_buffer_size().unwrap();
        assert!(enlarged >= default, "{enlarged} < {default}");
    }
}

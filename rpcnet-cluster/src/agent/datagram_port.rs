//! Sends and receives the datagrams of a node: encrypts them, counts them, and handles the errors of the socket.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use rpcnet::transport::BoxFuture;

use super::{counters::SharedCounters, gossip_encryption::GossipEncryption, socket::DatagramSocket};
use crate::membership::DecodeError;

/// The pause after a failed receive, so that a persistent error does not cause a busy loop.
const RECEIVE_ERROR_PAUSE: Duration = Duration::from_millis(50);

/// The datagram socket of a node, with its pending reads.
pub(super) struct DatagramPort {
    socket: Arc<dyn DatagramSocket>,
    encryption: GossipEncryption,
    counters: Arc<SharedCounters>,
    receive_future: BoxFuture<'static, io::Result<(Vec<u8>, SocketAddr)>>,
    unreachable_future: BoxFuture<'static, SocketAddr>,
}

/// The result of [`DatagramPort::next_input`].
pub(super) enum PortInput {
    /// A decrypted datagram.
    Datagram { from: SocketAddr, bytes: Vec<u8> },
    /// An ICMP message reports that no process listens at this address.
    Unreachable(SocketAddr),
    /// Receiving or decrypting has failed. The error is already counted.
    Dropped,
}

impl DatagramPort {
    pub(super) fn new(
        socket: Arc<dyn DatagramSocket>,
        encryption: GossipEncryption,
        counters: Arc<SharedCounters>,
    ) -> Self {
        let receive_future = Arc::clone(&socket).receive();
        let unreachable_future = Arc::clone(&socket).next_unreachable();
        Self { socket, encryption, counters, receive_future, unreachable_future }
    }

    /// Sends a datagram without waiting. A failure is only counted, because the protocol tolerates lost datagrams.
    pub(super) fn send(&self, to: SocketAddr, bytes: Vec<u8>) {
        let sent = self.encryption.seal_datagram(bytes).and_then(|bytes| {
            self.socket.send(to, &bytes).map(|()| self.counters.lock().record_sent(&bytes))
        });

        if let Err(error) = sent {
            tracing::debug!(%to, %error, "cannot send datagram");
            self.counters.lock().datagram_io_errors += 1;
        }
    }

    /// Waits for the next datagram or error. Cancel-safe.
    pub(super) async fn next_input(&mut self) -> PortInput {
        tokio::select! {
            biased;
            result = self.receive_future.as_mut() => match result {
                Ok((bytes, from)) => self.handle_datagram(from, bytes),
                Err(error) => self.handle_receive_error(&error),
            },
            addr = self.unreachable_future.as_mut() => self.handle_unreachable(addr),
        }
    }

    /// Counts a datagram that cannot be decrypted or decoded.
    pub(super) fn record_dropped(&self, from: SocketAddr, error: DecodeError) {
        tracing::trace!(%from, %error, "datagram dropped");
        self.counters.lock().datagram_decode_errors.record(error);
    }

    fn handle_datagram(&mut self, from: SocketAddr, sealed: Vec<u8>) -> PortInput {
        self.receive_future = Arc::clone(&self.socket).receive();
        self.counters.lock().record_received(&sealed);

        match self.encryption.open_datagram(sealed) {
            Ok(bytes) => PortInput::Datagram { from, bytes },
            Err(error) => {
                self.record_dropped(from, error);
                PortInput::Dropped
            }
        }
    }

    fn handle_receive_error(&mut self, error: &io::Error) -> PortInput {
        tracing::debug!(%error, "cannot receive datagrams");
        self.counters.lock().datagram_io_errors += 1;

        let socket = Arc::clone(&self.socket);
        self.receive_future = Box::pin(async move {
            tokio::time::sleep(RECEIVE_ERROR_PAUSE).await;
            socket.receive().await
        });
        PortInput::Dropped
    }

    fn handle_unreachable(&mut self, addr: SocketAddr) -> PortInput {
        self.unreachable_future = Arc::clone(&self.socket).next_unreachable();

        tracing::debug!(%addr, "port unreachable");
        self.counters.lock().ports_unreachable += 1;
        PortInput::Unreachable(addr)
    }
}

//! Accepts connections, performs their handshakes concurrently, and limits the resources of unfinished ones.

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use quinn::{
    Connection, ConnectionError, Endpoint, EndpointConfig, Incoming, RecvStream, SendStream, ServerConfig,
    TokioRuntime, crypto::rustls::QuicServerConfig,
};
use rustls::pki_types::CertificateDer;
use tokio::sync::{mpsc, oneshot};

use super::{
    QuicInner,
    builder::Side,
    error,
    stream::{CLOSE_REJECTED, CountedEndpoint, PREAMBLE, QuicStream},
};
use crate::base::{lasting::Due, log_limit::error_due, text::Printable};
use crate::transport::{
    AcceptedConnection, Address, Identity, Listener, Peer, QUEUED_CONNECTIONS_MAX,
    dual_stack::bind_udp,
    tls::{certificate, distrust::TrustWatch, handshakes::PendingHandshakes},
};

/// The delay before a failed socket is reopened. The connections of the old socket need this time to release the port.
const SOCKET_REOPEN_DELAY: Duration = Duration::from_secs(1);

/// The maximum number of bytes to buffer per client, beyond its first packet, until its handshake starts. A `ClientHello`
/// fits into one packet, or into two with a post-quantum key exchange.
const CLIENT_HELLO_BYTES_MAX: u64 = 16 << 10;

/// Returns connections after their handshake.
#[derive(Debug)]
pub(super) struct QuicListener {
    address: Address,
    ready_connections: mpsc::Receiver<io::Result<AcceptedConnection>>,
    /// Dropping it tells the [`QuicAcceptor`] to stop.
    _close_signal: oneshot::Sender<()>,
}

impl QuicListener {
    pub(super) fn new(at: SocketAddr, quic: &Arc<QuicInner>) -> io::Result<Self> {
        let acceptor = QuicAcceptor::open(at, quic)?;
        let address = Address::from(acceptor.local_addr);
        let (sender, ready_connections) = mpsc::channel(QUEUED_CONNECTIONS_MAX);
        let (close_signal, closed) = oneshot::channel();
        tokio::spawn(acceptor.run(sender, closed));
        Ok(Self { address, ready_connections, _close_signal: close_signal })
    }
}

impl Listener for QuicListener {
    fn address(&self) -> Address {
        self.address.clone()
    }

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<AcceptedConnection>> {
        match ready!(self.ready_connections.poll_recv(cx)) {
            Some(result) => Poll::Ready(result),
            // The acceptor's task ended, which happens only when its runtime shuts down.
            None => Poll::Pending,
        }
    }
}

/// The task of a [`QuicListener`], which owns the UDP socket.
struct QuicAcceptor {
    endpoint: CountedEndpoint,
    local_addr: SocketAddr,
    /// Each handshake replaces the certificates in it by the current ones.
    server_config: ServerConfig,
    quic: Arc<QuicInner>,
    handshakes: PendingHandshakes,
}

impl QuicAcceptor {
    fn open(at: SocketAddr, quic: &Arc<QuicInner>) -> io::Result<Self> {
        let server_config = server_config(quic, &at.into())?;
        let endpoint =
            CountedEndpoint { endpoint: bind_endpoint(at, &server_config)?, users: Arc::default() };
        let local_addr = endpoint.endpoint.local_addr()?;
        quic.open_listeners.send_modify(|count| *count += 1);
        let (quic, handshakes) = (Arc::clone(quic), PendingHandshakes::default());
        Ok(Self { endpoint, local_addr, server_config, quic, handshakes })
    }

    async fn run(
        mut self,
        ready_connections: mpsc::Sender<io::Result<AcceptedConnection>>,
        mut closed: oneshot::Receiver<()>,
    ) {
        loop {
            let result = tokio::select! {
                _ = &mut closed => break,
                established = self.handshakes.join_next() => Ok(established),
                incoming = self.endpoint.endpoint.accept() => match incoming {
                    Some(incoming) => {
                        self.handle_incoming(incoming);
                        continue;
                    }
                    None => tokio::select! {
                        _ = &mut closed => break,
                        error = self.reopen_socket() => Err(error),
                    },
                },
            };
            tokio::select! {
                _ = &mut closed => break,
                sent = ready_connections.send(result) => if sent.is_err() { break },
            }
        }
        drop(ready_connections);
        self.close().await;
    }

    /// Replaces a failed socket, and retries until it succeeds. Returns the failure to report. The connections of the old
    /// socket are lost.
    async fn reopen_socket(&mut self) -> io::Error {
        loop {
            tokio::time::sleep(SOCKET_REOPEN_DELAY).await;
            match bind_endpoint(self.local_addr, &self.server_config) {
                Ok(endpoint) => {
                    self.endpoint = CountedEndpoint { endpoint, users: Arc::default() };
                    return io::Error::other(format!(
                        "the UDP socket at {} failed and was reopened: its connections are lost",
                        self.local_addr
                    ));
                }
                Err(error) => {
                    if let Some(Due { suppressed, .. }) = error_due("failed UDP socket", "", &error) {
                        tracing::error!(error = %Printable(&error), addr = %self.local_addr, suppressed, "UDP socket failed and cannot be reopened: retrying");
                    }
                }
            }
        }
    }

    /// Starts the handshake of a new client. Under load, the client first has to prove its address, or is ignored.
    fn handle_incoming(&mut self, incoming: Incoming) {
        let max = self.quic.tls.handshakes_max();
        match HandshakeLoad::from_half_open(self.count_half_open(), max) {
            // A regular client repeats its packet after a second.
            HandshakeLoad::Full => incoming.ignore(),
            HandshakeLoad::High if !incoming.remote_address_validated() => {
                // Fails only for clients whose address is already validated.
                let _ = incoming.retry();
            }
            HandshakeLoad::Low | HandshakeLoad::High => self.start_handshake(incoming, max),
        }
    }

    /// Returns the number of connections that are not established: those in a handshake, and those whose handshake failed.
    /// quinn keeps the latter for three more round trips.
    fn count_half_open(&self) -> usize {
        let CountedEndpoint { endpoint, users } = &self.endpoint;
        // Besides the established connections, the acceptor and each handshake hold a clone.
        let established = Arc::strong_count(users).saturating_sub(1 + self.handshakes.count());
        endpoint.open_connections().saturating_sub(established)
    }

    fn start_handshake(&mut self, incoming: Incoming, max: usize) {
        let peer = incoming.remote_address();
        let trust = self.quic.tls.watch_trust(webpki::KeyUsage::client_auth());
        let mut config = self.server_config.clone();
        // The certificates may have been reloaded since the socket was opened.
        match crypto_config(&self.quic, &self.local_addr.into()) {
            Ok(crypto) => config.crypto = crypto,
            Err(error) => {
                if let Some(Due { suppressed, .. }) = error_due("unusable certificates", "", &error) {
                    tracing::warn!(%peer, error = %Printable(&error), suppressed, "connection rejected: the certificates cannot be used");
                }
                return incoming.refuse();
            }
        }
        let endpoint = self.endpoint.clone();
        let handshake = handshake_with_timeout(incoming, config, trust, endpoint, Arc::clone(&self.quic));
        self.handshakes.spawn(max, handshake);
    }

    /// Rejects new connections until the last established one has ended. They share the port, which is in use until then.
    async fn close(self) {
        let Self { endpoint: CountedEndpoint { endpoint, .. }, quic, handshakes, .. } = self;
        drop(handshakes);
        tokio::select! {
            // Rejects waiting clients first, even if no connection is established.
            biased;
            () = async { while let Some(incoming) = endpoint.accept().await { incoming.refuse() } } => {}
            () = endpoint.wait_idle() => {}
        }
        drop(endpoint);
        quic.open_listeners.send_modify(|count| *count -= 1);
    }
}

/// The load by half-open connections, relative to `handshakes_max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HandshakeLoad {
    Low,
    /// At least a quarter of the maximum. New clients must prove that they receive packets at their address. This costs a
    /// regular client one round trip, and stops floods of packets with forged addresses.
    High,
    /// At least twice the maximum, including the aborted handshakes that quinn has not removed yet. New clients are
    /// ignored.
    Full,
}

impl HandshakeLoad {
    fn from_half_open(half_open: usize, max: usize) -> Self {
        if half_open < max.div_ceil(4) {
            Self::Low
        } else if half_open < max.saturating_mul(2) {
            Self::High
        } else {
            Self::Full
        }
    }
}

fn bind_endpoint(at: SocketAddr, config: &ServerConfig) -> io::Result<Endpoint> {
    let socket = bind_udp(at)?;
    Endpoint::new(EndpointConfig::default(), Some(config.clone()), socket, Arc::new(TokioRuntime))
}

fn server_config(quic: &QuicInner, at: &Address) -> io::Result<ServerConfig> {
    let mut config = ServerConfig::with_crypto(crypto_config(quic, at)?);
    let handshakes_max = quic.tls.handshakes_max();
    config
        .transport_config(quic.settings.transport_config(Side::Server))
        // These limits apply to clients whose handshake has not started. The acceptor starts handshakes without delay, so
        // few clients wait.
        .max_incoming(handshakes_max)
        .incoming_buffer_size(CLIENT_HELLO_BYTES_MAX)
        .incoming_buffer_size_total(CLIENT_HELLO_BYTES_MAX.saturating_mul(handshakes_max as u64 / 16 + 1));
    Ok(config)
}

fn crypto_config(quic: &QuicInner, at: &Address) -> io::Result<Arc<QuicServerConfig>> {
    let tls = quic.tls.server_config(at)?;
    Ok(Arc::new(QuicServerConfig::try_from(tls).map_err(io::Error::other)?))
}

/// Performs a handshake. Logs a failure and returns `None`.
async fn handshake_with_timeout(
    incoming: Incoming,
    config: ServerConfig,
    trust: TrustWatch,
    endpoint: CountedEndpoint,
    quic: Arc<QuicInner>,
) -> Option<AcceptedConnection> {
    let (peer, timeout) = (incoming.remote_address(), quic.tls.handshake_timeout());
    let result = tokio::time::timeout(timeout, perform_handshake(incoming, config)).await;
    match result.unwrap_or_else(|_| Err(handshake_timeout_error(peer, timeout))) {
        Ok(EstablishedConnection { streams, connection, identity }) => {
            let chain = peer_certificates(&connection);
            let subject = certificate::client_subject(chain.as_deref());
            let stream = QuicStream::new(streams, connection, endpoint, peer.into(), &quic);
            let stream = trust.guard(stream, chain, peer);
            Some(AcceptedConnection { identity, subject, ..AcceptedConnection::new(stream, peer) })
        }
        Err(error) => {
            if let Some(suppressed) = Peer::from(peer).line_due("failed QUIC handshake", &error) {
                tracing::info!(%peer, error = %Printable(&error), suppressed, "QUIC handshake failed");
            }
            None
        }
    }
}

struct EstablishedConnection {
    streams: (SendStream, RecvStream),
    connection: Connection,
    identity: Option<Identity>,
}

/// Completes the TLS handshake, verifies the client's identity, and waits for its stream.
async fn perform_handshake(incoming: Incoming, config: ServerConfig) -> io::Result<EstablishedConnection> {
    let peer = incoming.remote_address();
    let connection_lost = |error: ConnectionError| error::explain(error, peer);
    let connecting = incoming.accept_with(Arc::new(config)).map_err(connection_lost)?;
    let connection = connecting.await.map_err(connection_lost)?;
    let reject = |reason: String| {
        connection.close(CLOSE_REJECTED, reason.as_bytes());
        error::connection_error(io::ErrorKind::PermissionDenied, peer, reason)
    };
    let identity = client_identity(&connection).map_err(reject)?;
    let (send, mut recv) = connection.accept_bi().await.map_err(connection_lost)?;
    let mut preamble = [0];
    recv.read_exact(&mut preamble).await.map_err(io::Error::other)?;
    if preamble != [PREAMBLE] {
        return Err(reject(format!(
            "the client's stream starts with byte {}, expected {PREAMBLE}",
            preamble[0]
        )));
    }
    Ok(EstablishedConnection { streams: (send, recv), connection, identity })
}

fn client_identity(connection: &Connection) -> Result<Option<Identity>, String> {
    certificate::client_identity(peer_certificates(connection).as_deref())
}

/// Returns the certificate chain of the peer.
pub(super) fn peer_certificates(connection: &Connection) -> Option<Vec<CertificateDer<'static>>> {
    connection.peer_identity()?.downcast().ok().map(|chain| *chain)
}

fn handshake_timeout_error(peer: SocketAddr, timeout: Duration) -> io::Error {
    let message =
        format!("QUIC handshake with {peer} timed out after {timeout:?} (`TlsBuilder::handshake_timeout`)");
    io::Error::new(io::ErrorKind::TimedOut, message)
}

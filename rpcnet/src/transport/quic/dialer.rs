//! Opens client connections. Those of one runtime share one UDP socket per IP version.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use quinn::{ClientConfig, ConnectError, Connecting, Connection, Endpoint, crypto::rustls::QuicClientConfig};
use tokio::{
    runtime::{self, Handle},
    task::JoinSet,
};

use super::{
    QuicInner,
    builder::Side,
    error,
    listener::peer_certificates,
    stream::{CountedEndpoint, PREAMBLE, QuicStream},
    verify::{RecordedError, RecordingVerifier},
};
use crate::transport::{
    Address, BoxStream, Identity,
    any_address::connect_to_any,
    tls::{certificate, quic::ClientHandshakeConfig},
};

/// The UDP sockets for the outgoing connections of one runtime, which runs their tasks. Opened when they are first needed.
#[derive(Debug)]
pub(super) struct ClientEndpoints {
    runtime: runtime::Id,
    /// A task that ends with the runtime.
    runtime_end: JoinSet<()>,
    v4: Option<Endpoint>,
    v6: Option<Endpoint>,
}

impl ClientEndpoints {
    /// Returns the sockets of the current runtime, and closes those of runtimes that have ended.
    fn of_current_runtime(all: &mut Vec<Self>) -> &mut Self {
        all.retain_mut(|endpoints| endpoints.runtime_end.try_join_next().is_none());

        let runtime = Handle::current().id();
        let index = all.iter().position(|endpoints| endpoints.runtime == runtime).unwrap_or_else(|| {
            let mut runtime_end = JoinSet::new();
            runtime_end.spawn(std::future::pending());

            all.push(Self { runtime, runtime_end, v4: None, v6: None });
            all.len() - 1
        });
        &mut all[index]
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Endpoint> {
        self.v4.iter().chain(&self.v6).cloned()
    }
}

pub(super) async fn connect(
    quic: &Arc<QuicInner>,
    to: &Address,
    expected_server: Option<&Identity>,
) -> io::Result<BoxStream> {
    let addrs = to.resolve().await?;
    let trust = quic.tls.watch_trust(webpki::KeyUsage::server_auth());
    let tls = quic.tls.client_handshake_config(to)?;
    let connect = |addr| handshake(Arc::clone(quic), addr, tls.clone(), to.clone());
    let (connection, endpoint) = connect_to_any(addrs, connect).await?;
    let chain = peer_certificates(&connection);
    certificate::check_server_identity(chain.as_deref(), expected_server)
        .map_err(|reason| error::connection_error(io::ErrorKind::PermissionDenied, to, reason))?;
    let (mut send, recv) = connection.open_bi().await.map_err(|error| error::explain(error, to))?;
    send.write_all(&[PREAMBLE]).await?;
    let endpoint = CountedEndpoint { endpoint, users: Arc::default() };
    let stream = QuicStream::new((send, recv), connection, endpoint, to.clone(), quic);
    Ok(trust.guard(stream, chain, to))
}

async fn handshake(
    quic: Arc<QuicInner>,
    addr: SocketAddr,
    tls: ClientHandshakeConfig,
    to: Address,
) -> io::Result<(Connection, Endpoint)> {
    let timeout = quic.tls.handshake_timeout();
    let (config, recorded_error) = client_config(&quic, &tls)?;
    let (connecting, endpoint) = quic.start_connecting(addr, config, &tls.server_name)?;
    match tokio::time::timeout(timeout, connecting).await {
        Ok(Ok(connection)) => Ok((connection, endpoint)),
        Ok(Err(error)) => Err(match recorded_error.lock().take() {
            Some(error) => error::explain_rejected_certificate(&error, &to),
            None => error::explain(error, &to),
        }),
        Err(_) => Err(handshake_timeout_error(&to, timeout)),
    }
}

fn handshake_timeout_error(to: &Address, timeout: Duration) -> io::Error {
    let message = format!(
        "QUIC handshake with {to} timed out after {timeout:?} (`TlsBuilder::handshake_timeout`): no server is listening there, or \
         UDP packets are blocked"
    );
    io::Error::new(io::ErrorKind::TimedOut, message)
}

/// Returns the configuration for one handshake, and the place where its certificate verifier records an error.
fn client_config(quic: &QuicInner, tls: &ClientHandshakeConfig) -> io::Result<(ClientConfig, RecordedError)> {
    let (verifier, recorded_error) = RecordingVerifier::new(Arc::clone(&tls.verifier));
    let mut tls = rustls::ClientConfig::clone(&tls.config);
    tls.dangerous().set_certificate_verifier(verifier);
    let tls = QuicClientConfig::try_from(tls).map_err(io::Error::other)?;
    let mut config = ClientConfig::new(Arc::new(tls));
    config.transport_config(quic.settings.transport_config(Side::Client));
    Ok((config, recorded_error))
}

impl QuicInner {
    /// Starts a handshake on the shared socket for the IP version of `addr`. Opens the socket if there is none.
    fn start_connecting(
        &self,
        addr: SocketAddr,
        config: ClientConfig,
        server_name: &str,
    ) -> io::Result<(Connecting, Endpoint)> {
        let mut all = self.client_endpoints.lock();
        let endpoints = ClientEndpoints::of_current_runtime(&mut all);
        let (shared, any_port) = match addr {
            SocketAddr::V4(_) => (&mut endpoints.v4, SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))),
            SocketAddr::V6(_) => (&mut endpoints.v6, SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0))),
        };
        if let Some(endpoint) = shared {
            avoid_server_port(endpoint, addr, any_port)?;
            match endpoint.connect_with(config.clone(), addr, server_name) {
                // The endpoint's task has ended, because its socket failed. Open a new one.
                Err(ConnectError::EndpointStopping) => {}
                result => return Ok((result.map_err(io::Error::other)?, endpoint.clone())),
            }
        }
        let endpoint = shared.insert(Endpoint::client(any_port)?);
        avoid_server_port(endpoint, addr, any_port)?;
        Ok((endpoint.connect_with(config, addr, server_name).map_err(io::Error::other)?, endpoint.clone()))
    }
}

/// Moves the client's socket to another port if it has the port of the server.
///
/// If the server is stopped and was on this host, the client would send its packets to itself, and the server could not listen
/// on its port again. Open connections continue on the new port.
fn avoid_server_port(endpoint: &Endpoint, server: SocketAddr, any_port: SocketAddr) -> io::Result<()> {
    if endpoint.local_addr()?.port() == server.port() {
        // After the first call, quinn keeps the previous socket until a packet arrives on the new one.
        for _ in 0..2 {
            endpoint.rebind(UdpSocket::bind(any_port)?)?;
        }
    }
    Ok(())
}

//! QUIC: TLS 1.3 over UDP, with one stream per connection for all calls.

mod builder;
mod dialer;
mod error;
mod listener;
mod stream;
#[cfg(all(test, feature = "development"))]
mod tests;
mod verify;
mod window;

use std::{io, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

pub use self::builder::QuicBuilder;
use self::{builder::QuicSettings, dialer::ClientEndpoints};
use super::{
    Address, BoxFuture, BoxStream, Identity, Listener, Transport, any_address::listen_on_any, tls::Tls,
};

/// QUIC, with the certificates and settings of a [`Tls`] value, including the reload of changed files.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet::{Channel, Server, transport::{quic::Quic, tls::Tls}};
///
/// # #[cfg(feature = "development")] {
/// # let authority = rpcnet::transport::tls::development::CertificateAuthority::new()?;
/// # let own = authority.issue(["127.0.0.1"])?;
/// # let (certificate, key, roots) = (own.chain, own.key, authority.roots());
/// let tls = Tls::mutual(certificate, key, roots)?;
/// let server = Server::builder()
///     .register("echo", |bytes| async move { Ok(bytes) })
///     .transport(Quic::new(tls.clone()))
///     .bind("127.0.0.1:0")
///     .await?;
/// let address = server.local_addr();
/// tokio::spawn(server.serve());
///
/// let channel = Channel::builder(address).transport(Quic::new(tls)).connect().await?;
/// assert_eq!(channel.call("echo", "hello").await?, "hello");
/// # }
/// # Ok(()) }
/// ```
///
/// # When to use it
///
/// Use QUIC where TCP is blocked, or where clients change their network during a connection. Otherwise use TLS over TCP: it
/// needs less processor time for single calls (39 µs instead of 61 µs per call in a measurement).
///
/// # Differences from TLS over TCP
///
/// - If no server is listening, a client gets no response. Connecting fails after
///   [`connect_timeout`](crate::ChannelBuilder::connect_timeout) or
///   [`TlsBuilder::handshake_timeout`](super::tls::TlsBuilder::handshake_timeout), whichever is shorter. A server that is
///   shutting down rejects new connections immediately.
/// - All connections of a client in one runtime share one UDP socket, so a server sees them with the same peer address.
/// - All connections of a server share its port. The port is free again only when the last of them has ended.
/// - Written data and the end of a connection are sent by tasks of your runtime, not by the operating system. Await
///   [`Quic::wait_idle`] before the process exits. Otherwise data can be lost, and peers notice the end only after
///   [`QuicBuilder::idle_timeout`].
/// - [`TlsBuilder::underlying_transport`](super::tls::TlsBuilder::underlying_transport) has no effect.
///
/// All calls of a connection share one QUIC stream. With many callers, one stream per call took more than twice the
/// processor time in a measurement. QUIC uses no early data (0-RTT) and no session resumption.
#[derive(Debug, Clone)]
pub struct Quic {
    inner: Arc<QuicInner>,
    /// The only identity of servers that clients accept, in addition to the checks of the TLS settings.
    expected_server: Option<Identity>,
}

#[derive(Debug)]
struct QuicInner {
    tls: Tls,
    settings: QuicSettings,
    client_endpoints: Mutex<Vec<ClientEndpoints>>,
    /// The number of listeners that are open or still have connections.
    open_listeners: watch::Sender<usize>,
    /// One permit for each dropped stream that still delivers data.
    linger_permits: Arc<Semaphore>,
    /// One permit for each byte by which windows can still grow.
    window_budget: Arc<Semaphore>,
}

impl Quic {
    /// Creates the transport with the default settings.
    pub fn new(tls: Tls) -> Self {
        Self::builder(tls).build()
    }

    /// Returns a builder for all settings.
    pub fn builder(tls: Tls) -> QuicBuilder {
        QuicBuilder::new(tls)
    }

    fn with_settings(tls: Tls, settings: QuicSettings) -> Self {
        let inner = QuicInner {
            tls,
            settings,
            client_endpoints: Mutex::default(),
            open_listeners: watch::Sender::new(0),
            linger_permits: Arc::new(Semaphore::new(stream::LINGERING_STREAMS_MAX)),
            window_budget: Arc::new(Semaphore::new(window::GROWTH_BYTES_MAX)),
        };
        Self { inner: Arc::new(inner), expected_server: None }
    }

    /// Waits until all connections of clients and servers that use this value have ended and their peers are notified.
    ///
    /// Await it before the process exits. It does not return while a channel is open or a server is running.
    pub async fn wait_idle(&self) {
        let endpoints =
            Vec::from_iter(self.inner.client_endpoints.lock().iter().flat_map(ClientEndpoints::all));
        for endpoint in endpoints {
            endpoint.wait_idle().await;
        }
        let mut open_listeners = self.inner.open_listeners.subscribe();
        // Fails only if the sender is dropped, and `self` holds it.
        let _ = open_listeners.wait_for(|count| *count == 0).await;
    }
}

impl Transport for Quic {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(dialer::connect(&self.inner, to, self.expected_server.as_ref()))
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listen = |addr| listener::QuicListener::new(addr, &self.inner);
            Ok(Box::new(listen_on_any(at.resolve().await?, listen)?) as Box<dyn Listener>)
        })
    }

    fn identity(&self) -> Option<Identity> {
        self.inner.tls.identity()
    }

    fn presents_credentials(&self) -> bool {
        self.inner.tls.presents_credentials()
    }

    fn requires_credentials(&self) -> bool {
        self.inner.tls.requires_credentials()
    }

    fn lacks_client_auth(&self) -> bool {
        self.inner.tls.lacks_client_auth()
    }

    fn check_own_certificate(&self, address: &Address) -> Result<(), String> {
        self.inner.tls.check_own_certificate(address)
    }

    fn with_expected_server(&self, identity: Identity) -> Option<Arc<dyn Transport>> {
        Some(Arc::new(Self { inner: Arc::clone(&self.inner), expected_server: Some(identity) }))
    }

    fn is_deployed_at(&self, _: &Address) -> bool {
        true
    }
}

//! Transports: open and accept the connections that carry RpcNet's protocol.
//!
//! Unencrypted TCP is limited to the loopback interface by default. For other hosts, use TLS, or call
//! `allow_plaintext` on the builder of the [server](crate::ServerBuilder::allow_plaintext) and of the
//! [channel](crate::ChannelBuilder::allow_plaintext).

// The transports are `tcp`, `unix`, `tls`, `quic`, and a network in `memory`. `system` selects TCP or a Unix socket by the address, `pipes`
// replaces the socket within a process, and `conformance` has the tests that each transport must pass.

mod accepted_connection;
pub(crate) mod address;
mod any_address;
pub(crate) mod buffered_io;
#[cfg(test)]
mod conformance;
mod connect_schedule;
pub(crate) mod dual_stack;
mod identity;
pub mod memory;
pub(crate) mod pipes;
#[cfg(feature = "quic")]
pub mod quic;
pub(crate) mod resolver;
pub(crate) mod system;
pub(crate) mod tcp;
#[cfg(feature = "tls")]
pub mod tls;
#[cfg(unix)]
pub(crate) mod unix;

use std::{
    fmt, io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use tokio::io::{AsyncRead, AsyncWrite};

pub use accepted_connection::{AcceptedConnection, Peer};
pub use address::Address;
pub use identity::{Identity, IdentityPattern, InvalidIdentityPattern};
pub use tcp::Tcp;
#[cfg(unix)]
pub use unix::Unix;

/// The requested number of connections that wait to be accepted. Operating systems reduce it to their own maximum, such as
/// `net.core.somaxconn` on Linux (4096 by default). With fewer, clients that connect at the same time would have to retry.
const BACKLOG: u32 = u32::MAX;

/// The number of connections that wait to be accepted where no operating system limits it: the default of Linux.
const QUEUED_CONNECTIONS_MAX: usize = 4096;

/// The pause after a failed accept. A cause such as a lack of file descriptors persists for a while, and without a pause
/// the loop would keep a core busy.
pub(crate) const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Opens and accepts connections.
///
/// A connection is an ordered, reliable stream of bytes in both directions. RpcNet's protocol on top of it adds everything
/// else: calls, flow control, deadlines and keepalive.
pub trait Transport: fmt::Debug + Send + Sync + 'static {
    /// Opens a connection to a server. Needs no timeout of its own: the channel cancels the future when its
    /// [`connect_timeout`](crate::ChannelBuilder::connect_timeout) has passed.
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>>;

    /// Starts to listen for connections. With port 0 the system chooses a free port.
    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;

    /// Like [`listen`](Self::listen), without the tuning for RpcNet's protocol. For `rpcnet-http`.
    #[doc(hidden)]
    fn listen_for_http<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.listen(at)
    }

    /// Returns the identity in the certificate of this process. `None` by default, for a transport without certificates.
    fn identity(&self) -> Option<Identity> {
        None
    }

    /// Returns whether clients that use this transport present credentials, such as a certificate. By default, true if it has
    /// an [`identity`](Self::identity).
    ///
    /// An HTTP port does not forward anonymous calls through such a transport, unless the program allows it.
    fn presents_credentials(&self) -> bool {
        self.identity().is_some()
    }

    /// Returns whether servers that use this transport reject clients without credentials. By default, true if it has an
    /// [`identity`](Self::identity).
    ///
    /// An HTTP port does not pass anonymous calls to such a server, unless the program allows it.
    fn requires_credentials(&self) -> bool {
        self.identity().is_some()
    }

    /// Returns the same transport, restricted to servers with this identity: connecting to any other server fails. `None` by
    /// default, for a transport that does not verify identities.
    fn with_expected_server(&self, _identity: Identity) -> Option<Arc<dyn Transport>> {
        None
    }

    /// Returns why a client with this transport would reject a server at `address` that has the same certificate. Not part of
    /// the API.
    #[doc(hidden)]
    fn check_own_certificate(&self, _address: &Address) -> Result<(), String> {
        Ok(())
    }

    /// Returns whether servers would reject the certificate of this transport, because it is not for clients. Not part of the API.
    #[doc(hidden)]
    fn lacks_client_auth(&self) -> bool {
        false
    }

    /// Returns whether a process that uses the transport at `address` is deployed, as opposed to in development.
    #[doc(hidden)]
    fn is_deployed_at(&self, address: &Address) -> bool {
        !address.is_loopback() || self.presents_credentials() || self.requires_credentials()
    }
}

/// Accepts connections until it is dropped.
pub trait Listener: fmt::Debug + Send {
    /// Returns the address at which this listener accepts connections. If port 0 was requested, the address contains the port
    /// that the system chose.
    fn address(&self) -> Address;

    /// Polls for the next connection.
    ///
    /// An error concerns one connection or is temporary, such as a lack of file descriptors: the server logs it and calls
    /// this function again.
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<AcceptedConnection>>;
}

/// The bytes of a connection in both directions.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// The byte stream of any transport.
pub type BoxStream = Box<dyn ByteStream>;

/// The error with which a read asks that the connection start no further calls. The stream still works afterwards.
///
/// An error passes through all transports that wrap the stream.
#[derive(Debug, thiserror::Error)]
#[error("the certificate of this connection is no longer trusted")]
pub(crate) struct Retire;

impl Retire {
    pub(crate) fn is_in(error: &io::Error) -> bool {
        error.get_ref().is_some_and(<dyn std::error::Error + Send + Sync>::is::<Self>)
    }
}

impl From<Retire> for io::Error {
    fn from(retire: Retire) -> Self {
        Self::new(io::ErrorKind::Interrupted, retire)
    }
}

/// A boxed future, so that the transport can be chosen at run time.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Allows servers and clients to share one transport.
impl<T: Transport + ?Sized> Transport for Arc<T> {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        (**self).connect(to)
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        (**self).listen(at)
    }

    fn listen_for_http<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        (**self).listen_for_http(at)
    }

    fn identity(&self) -> Option<Identity> {
        (**self).identity()
    }

    fn presents_credentials(&self) -> bool {
        (**self).presents_credentials()
    }

    fn requires_credentials(&self) -> bool {
        (**self).requires_credentials()
    }

    fn with_expected_server(&self, identity: Identity) -> Option<Arc<dyn Transport>> {
        (**self).with_expected_server(identity)
    }

    fn check_own_certificate(&self, address: &Address) -> Result<(), String> {
        (**self).check_own_certificate(address)
    }

    fn lacks_client_auth(&self) -> bool {
        (**self).lacks_client_auth()
    }

    fn is_deployed_at(&self, address: &Address) -> bool {
        (**self).is_deployed_at(address)
    }
}

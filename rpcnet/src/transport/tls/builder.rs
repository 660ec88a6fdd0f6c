//! The settings of TLS.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use super::{Tls, error::TlsError, loaded_config::PemSources, pem::Pem};
use crate::{
    base::time::timeout_or_never,
    transport::{IdentityPattern, Tcp, Transport},
};

/// The settings that stay the same when certificates are reloaded.
#[derive(Debug, Clone)]
pub(super) struct TlsSettings {
    pub(super) server_name: Option<String>,
    pub(super) server_identities: Vec<IdentityPattern>,
    pub(super) allow_anonymous: bool,
    /// Whether the listener accepts HTTP/1.1 instead of RpcNet's protocol.
    pub(super) is_https: bool,
    pub(super) allow_development_anywhere: bool,
    pub(super) handshake_timeout: Duration,
    pub(super) handshakes_max: usize,
    pub(super) reload_interval: Duration,
}

/// Configures [`Tls`].
///
/// | setting | default | reason |
/// |---|---|---|
/// | [`handshake_timeout`](Self::handshake_timeout) | 5 s | two intercontinental round trips with packet loss |
/// | [`handshakes_max`](Self::handshakes_max) | 1024 | 1024 unfinished handshakes use about 25 MB |
/// | [`reload_interval`](Self::reload_interval) | 10 s | cheap, and short compared to the lifetime of certificates |
#[derive(Debug, Clone)]
#[must_use]
pub struct TlsBuilder {
    sources: PemSources,
    settings: TlsSettings,
    underlying_transport: Arc<dyn Transport>,
}

impl TlsBuilder {
    pub(super) fn new() -> Self {
        let settings = TlsSettings {
            server_name: None,
            server_identities: Vec::new(),
            allow_anonymous: false,
            is_https: false,
            allow_development_anywhere: false,
            handshake_timeout: Duration::from_secs(5),
            handshakes_max: 1024,
            reload_interval: Duration::from_secs(10),
        };
        // TLS encrypts the data, so TCP does not have to stay on the loopback interface.
        Self { sources: PemSources::default(), settings, underlying_transport: Arc::new(Tcp::plaintext()) }
    }

    /// Sets the certificate of this client or server, followed by its intermediate certificates, and its private key.
    ///
    /// A server requires a certificate. A client presents it to servers that ask for one.
    pub fn certificate(mut self, chain: impl Into<Pem>, key: impl Into<Pem>) -> Self {
        self.sources.certificate_and_key = Some((chain.into(), key.into()));
        self
    }

    /// Sets the root certificates that issue the certificates of trusted peers.
    ///
    /// A client requires roots to verify servers. A server with roots accepts only clients with a certificate that these
    /// roots have issued. A server without roots accepts every client.
    pub fn roots(mut self, roots: impl Into<Pem>) -> Self {
        self.sources.roots = Some(roots.into());
        self
    }

    /// Adds a source of revocation lists in PEM or DER format, besides those that follow the [`roots`](Self::roots) in their file.
    /// Call it repeatedly for several sources.
    ///
    /// While there is no list yet, the source must consist of a comment, such as `# none`. If a file becomes empty or unreadable
    /// later, the process logs an error, and its previous lists stay in use.
    pub fn revocation_lists(mut self, lists: impl Into<Pem>) -> Self {
        self.sources.lists.push(lists.into());
        self
    }

    /// Allows clients without a certificate. They have no [identity](crate::Context::identity). A server still rejects
    /// clients with an invalid certificate.
    pub fn allow_anonymous(mut self) -> Self {
        self.settings.allow_anonymous = true;
        self
    }

    /// Sets the DNS name that a server's certificate must contain, instead of the host in the address. Has no effect
    /// together with [`server_identity`](Self::server_identity).
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.settings.server_name = Some(crate::base::text::unquote(&name.into()).to_owned());
        self
    }

    /// Accepts servers by their identity instead of by the host in the address. Call it repeatedly to allow several
    /// patterns.
    ///
    /// Use it in a cluster, where workers are reached by IP addresses that their certificates do not contain.
    pub fn server_identity(mut self, pattern: IdentityPattern) -> Self {
        self.settings.server_identities.push(pattern);
        self
    }

    /// Sets the maximum duration of a handshake at a server. Zero turns the limit off.
    ///
    /// With QUIC it also limits the handshake of a client, because a client gets no response if no server is listening.
    pub fn handshake_timeout(mut self, timeout: Duration) -> Self {
        self.settings.handshake_timeout = timeout_or_never(timeout);
        self
    }

    /// Sets the maximum number of handshakes in progress per listener, at least 1. Above it, each new connection aborts the
    /// oldest handshake.
    pub fn handshakes_max(mut self, handshakes: usize) -> Self {
        self.settings.handshakes_max = handshakes.max(1);
        self
    }

    /// Sets how often the certificate files are checked for changes, at least 1 ms apart. Zero turns the checks off.
    pub fn reload_interval(mut self, interval: Duration) -> Self {
        self.settings.reload_interval = timeout_or_never(interval).max(Duration::from_millis(1));
        self
    }

    /// Allows development certificates outside of the loopback interface.
    ///
    /// Their private keys are stored in an ordinary directory. Anyone who can read it can impersonate every client and
    /// server.
    pub fn allow_development_anywhere(mut self) -> Self {
        self.settings.allow_development_anywhere = true;
        self
    }

    /// Sets the transport that carries the encrypted data, instead of TCP. QUIC ignores this setting.
    pub fn underlying_transport(mut self, transport: impl Transport) -> Self {
        self.underlying_transport = Arc::new(transport);
        self
    }

    /// Loads and checks the certificates.
    ///
    /// # Errors
    ///
    /// Returns a [`TlsError`] if neither a certificate nor roots are set, if one of them, the key or a source of
    /// revocation lists cannot be read or is invalid, if the key does not match the certificate, or if the certificate has expired.
    pub fn build(self) -> Result<Tls, TlsError> {
        self.build_at(SystemTime::now())
    }

    /// Checks the validity of the certificates at the time `now`.
    pub(super) fn build_at(self, now: SystemTime) -> Result<Tls, TlsError> {
        let Self { sources, settings, underlying_transport } = self;
        if sources.certificate_and_key.is_none() && sources.roots.is_none() {
            return Err(TlsError::MissingCertificateAndRoots);
        }
        if settings.allow_anonymous && sources.roots.is_none() {
            return Err(TlsError::AnonymousWithoutRoots);
        }
        if !sources.lists.is_empty() && sources.roots.is_none() {
            return Err(TlsError::RevocationWithoutRoots);
        }

        sources.check_lists()?;
        Tls::new(sources, settings, underlying_transport, now)
    }
}

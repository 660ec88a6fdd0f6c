//! TLS 1.3 with certificates that identify clients and servers.

// `list_file` finds the revocation lists of a file, `lists` decides which of them apply, `trust` checks chains, and `root_chains`
// the roots. `problem` has their faults for the log and for `rpcnet why`, and `distrust` ends the connections that are no longer accepted.

mod authority;
mod builder;
pub(in crate::transport) mod certificate;
#[cfg(feature = "development")]
pub mod development;
pub(in crate::transport) mod distrust;
pub(in crate::transport) mod error;
mod expiry;
pub(in crate::transport) mod handshakes;
mod in_use;
mod list_file;
mod listener;
mod lists;
mod loaded_config;
mod pem;
mod problem;
#[cfg(feature = "quic")]
pub(in crate::transport) mod quic;
mod reload;
mod revocation;
mod revocation_list;
mod root_chains;
mod signed;
mod stream;
#[cfg(all(test, feature = "development"))]
mod tests;
mod trust;
mod verify;

use std::{
    fmt, io,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::SystemTime,
};

use parking_lot::{Mutex, RwLock};
use rustls::{
    CertificateError, ClientConfig, ServerConfig,
    crypto::CryptoProvider,
    pki_types::{ServerName, UnixTime},
};
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use webpki::KeyUsage;

use crate::base::background::SharedTask;

pub use self::{
    builder::TlsBuilder,
    error::TlsError,
    pem::{Pem, PemOrigin},
    reload::TlsStatus,
};
use self::{
    builder::TlsSettings,
    loaded_config::{LoadedConfig, PemContents, PemSources},
    problem::ProblemLog,
    stream::EncryptedStream,
    trust::Trust,
};
#[doc(hidden)]
pub use self::{
    expiry::Expiry,
    in_use::{certificates_in_use, problems_in_use},
    pem::PemText,
    problem::TlsProblem,
    revocation_list::RevocationList,
};
use super::{
    AcceptedConnection, Address, BoxFuture, BoxStream, Identity, IdentityPattern, Listener, Transport,
};

/// TLS 1.3 over TCP, for servers and clients.
///
/// With a certificate and roots on both sides, TLS is mutual: the server verifies its clients too, and handlers read the
/// identity of the caller from [`Context::identity`](crate::Context::identity). Changed certificate files are reloaded
/// automatically. New connections use the new certificates, open connections continue.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet::{Channel, Server, transport::tls::Tls};
///
/// let tls = Tls::mutual("/etc/tls/tls.crt", "/etc/tls/tls.key", "/etc/tls/ca.crt")?;
/// let server = Server::builder()
///     .register("echo", |bytes| async move { Ok(bytes) })
///     .transport(tls.clone())
///     .bind("0.0.0.0:7000")
///     .await?;
///
/// let channel = Channel::builder("echo.internal:7000").transport(tls).connect().await?;
/// # Ok(()) }
/// ```
///
/// # Guarantees
///
/// - A client accepts only servers with a certificate that one of its roots has issued. The certificate must contain the
///   host in the address, the configured [`server_name`](TlsBuilder::server_name), or one of the configured
///   [identities](TlsBuilder::server_identity).
/// - A server with roots accepts only clients with a certificate that these roots have issued, unless
///   [`allow_anonymous`](TlsBuilder::allow_anonymous) is set. **A server without roots accepts every client.**
/// - Only TLS 1.3 is used, without session resumption and early data. Certificates are verified for every connection.
/// - Revocation lists (`X509 CRL`) can follow the roots in their file, or have [their own files](TlsBuilder::revocation_lists). If a reload
///   revokes the certificate of a peer or removes its root, the connection starts no further calls, and ends within 15 s.
#[derive(Debug, Clone)]
pub struct Tls {
    inner: Arc<TlsInner>,
    /// The only identity of servers that clients accept, in addition to the checks of the settings.
    expected_server: Option<Identity>,
}

struct TlsInner {
    sources: PemSources,
    settings: TlsSettings,
    underlying_transport: Arc<dyn Transport>,
    provider: Arc<CryptoProvider>,
    /// The configuration for new handshakes.
    loaded_config: RwLock<Arc<LoadedConfig>>,
    /// The contents of the files from which `loaded_config` was created.
    contents_in_use: Mutex<PemContents>,
    status: watch::Sender<TlsStatus>,
    problem_log: Mutex<ProblemLog>,
    /// Passes new roots and lists to the open connections. `None` unless they come from a file.
    trust_changes: Option<watch::Sender<Arc<Trust>>>,
    /// Reloads changed files. Started by the first connection or listener, because it needs a runtime.
    reload_task: OnceLock<SharedTask>,
}

impl fmt::Debug for TlsInner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sources, settings, underlying_transport, .. } = self;
        f.debug_struct("Tls")
            .field("sources", sources)
            .field("settings", settings)
            .field("underlying_transport", underlying_transport)
            .finish_non_exhaustive()
    }
}

impl Tls {
    /// Returns a builder for all settings.
    pub fn builder() -> TlsBuilder {
        TlsBuilder::new()
    }

    /// Creates mutual TLS from the local certificate chain, its private key, and the roots that issue the certificates of
    /// all peers.
    ///
    /// # Errors
    ///
    /// Returns a [`TlsError`] if one of them cannot be read or is invalid, if the key does not match the certificate, or if
    /// the certificate has expired.
    pub fn mutual(
        chain: impl Into<Pem>,
        key: impl Into<Pem>,
        roots: impl Into<Pem>,
    ) -> Result<Self, TlsError> {
        Self::builder().certificate(chain, key).roots(roots).build()
    }

    fn new(
        sources: PemSources,
        settings: TlsSettings,
        underlying_transport: Arc<dyn Transport>,
        now: SystemTime,
    ) -> Result<Self, TlsError> {
        // Passed explicitly: rustls panics if it has to choose the process-wide provider and two crates enabled different
        // ones.
        let provider = Arc::new(provider());
        let contents = sources.read()?;
        let local = contents.local_certificate(&provider, now)?;
        let loaded = LoadedConfig::new(local, contents.trust.as_ref(), None, &settings, &provider)?;
        let status = TlsStatus { expires_at: loaded.expires_at(), ..TlsStatus::default() };
        let trust = if sources.can_trust_change() { loaded.trust.clone() } else { None };
        let inner = TlsInner {
            trust_changes: trust.map(watch::Sender::new),
            problem_log: Mutex::default(),
            sources,
            settings,
            underlying_transport,
            provider,
            loaded_config: RwLock::new(Arc::new(loaded)),
            contents_in_use: Mutex::new(contents),
            status: watch::Sender::new(status),
            reload_task: OnceLock::new(),
        };

        let inner = Arc::new(inner);
        in_use::register(&inner);
        Ok(Self { inner, expected_server: None })
    }

    /// Reloads the certificate files now, instead of after the next [`reload_interval`](TlsBuilder::reload_interval).
    /// Returns whether new certificates are in use.
    ///
    /// # Errors
    ///
    /// Returns an error if the files cannot be read or are invalid. The previous certificates then stay in use. An unreadable revocation
    /// list is only logged, so that it delays no renewal.
    pub fn reload(&self) -> Result<bool, TlsError> {
        self.inner.reload()
    }

    /// Returns the expiry of the certificate and the result of the last periodic reload. The receiver is notified of
    /// changes.
    pub fn status(&self) -> watch::Receiver<TlsStatus> {
        self.inner.status.subscribe()
    }

    /// Returns the identity of the local certificate, or `None` without a certificate.
    pub fn identity(&self) -> Option<Identity> {
        self.inner.loaded_config().identity.clone()
    }

    /// Returns whether one of the lists revokes the local certificate. For `rpcnet-app`.
    #[doc(hidden)]
    pub fn is_revoked(&self) -> bool {
        self.inner.loaded_config().is_revoked
    }

    /// Returns the patterns of [`TlsBuilder::server_identity`], except those for a whole domain, which match clients too. For
    /// `rpcnet-app`.
    #[doc(hidden)]
    pub fn worker_identities(&self) -> Vec<IdentityPattern> {
        let is_specific = |pattern: &&IdentityPattern| {
            let text = pattern.to_string();
            let path = text.split_once("://").and_then(|(_, rest)| rest.split_once('/'));
            !text.starts_with('*') && path.is_none_or(|(_, path)| path != "*")
        };

        self.inner.settings.server_identities.iter().filter(is_specific).cloned().collect()
    }

    /// Returns a transport with the same certificates for `rpcnet-http`. It also accepts clients without a certificate, such as
    /// health checks.
    #[doc(hidden)]
    pub fn for_https(&self) -> Result<Self, TlsError> {
        let TlsInner { sources, settings, underlying_transport, .. } = &*self.inner;
        let settings = TlsSettings { is_https: true, allow_anonymous: true, ..settings.clone() };
        Self::new(sources.clone(), settings, Arc::clone(underlying_transport), SystemTime::now())
    }

    /// Returns a listener whose connections still need [`handshake`](Self::handshake). For `rpcnet-http`, whose limit of
    /// connections includes those in their handshake.
    #[doc(hidden)]
    pub async fn listen_without_handshakes(&self, at: &Address) -> io::Result<Box<dyn Listener>> {
        self.inner.start_reload_task();
        self.inner.server_config(at)?;
        self.inner.underlying_transport.listen_for_http(at).await
    }

    /// Performs the server's side of a handshake. Logs a failure and returns `None`. Calls `retire` when the client's certificate is no
    /// longer trusted.
    #[doc(hidden)]
    pub async fn handshake(
        &self,
        accepted: AcceptedConnection,
        retire: impl FnOnce() + Send + 'static,
    ) -> Option<AcceptedConnection> {
        listener::handshake_with_timeout(accepted, Arc::clone(&self.inner), Some(Box::new(retire))).await
    }
}

#[cfg(feature = "aws-lc-rs")]
pub(crate) fn provider() -> CryptoProvider {
    rustls::crypto::aws_lc_rs::default_provider()
}

#[cfg(not(feature = "aws-lc-rs"))]
#[allow(
    deprecated,
    reason = "rustls prefers post-quantum algorithms, which the feature `aws-lc-rs` provides"
)]
pub(crate) fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

impl TlsInner {
    fn loaded_config(&self) -> Arc<LoadedConfig> {
        Arc::clone(&self.loaded_config.read())
    }

    /// Starts the periodic reload and the check of the expiry, unless their task runs for the current runtime.
    fn start_reload_task(self: &Arc<Self>) {
        let interval = self.settings.reload_interval;
        let spawn = || SharedTask::spawn(reload::ReloadTask { tls: Arc::downgrade(self), interval });
        self.reload_task.get_or_init(spawn).keep_running();
    }

    /// Rejects development certificates for an address outside of the loopback interface.
    fn check_development(&self, loaded: &LoadedConfig, address: &Address) -> io::Result<()> {
        if !loaded.is_development || self.settings.allow_development_anywhere || is_loopback(address) {
            return Ok(());
        }
        let message = format!(
            "{address} is not on the loopback interface, and these certificates are for development: anyone who can read their \
             private keys can impersonate this process; use other certificates, or call `allow_development_anywhere()`"
        );
        Err(io::Error::new(io::ErrorKind::PermissionDenied, message))
    }

    /// Returns the name that the server's certificate must contain.
    fn server_name(&self, address: &Address) -> io::Result<ServerName<'static>> {
        if !self.settings.server_identities.is_empty() {
            // A placeholder: rustls requires a name, but `IdentityVerifier` ignores it.
            return Ok(ServerName::IpAddress(IpAddr::from([127, 0, 0, 1]).into()));
        }
        let name = match (&self.settings.server_name, address.socket_addr()) {
            (Some(name), _) => name.clone(),
            (None, Some(addr)) => return Ok(ServerName::IpAddress(addr.ip().into())),
            (None, None) => {
                let host = address.host().ok_or_else(|| error::missing_server_name_error(address))?;
                // A certificate has an IPv6 address without its brackets and interface.
                host.split(['%', ']']).next().unwrap_or(host).trim_start_matches('[').to_owned()
            }
        };
        ServerName::try_from(name).map_err(|_| error::missing_server_name_error(address))
    }

    fn client_config(
        &self,
        loaded: &LoadedConfig,
        to: &Address,
    ) -> io::Result<(Arc<ClientConfig>, ServerName<'static>)> {
        let config =
            loaded.client_config.clone().ok_or_else(|| error::missing_setting_error("roots", "client"))?;
        self.check_development(loaded, to)?;
        Ok((config, self.server_name(to)?))
    }

    fn server_config(&self, at: &Address) -> io::Result<Arc<ServerConfig>> {
        let loaded = self.loaded_config();
        let config = loaded
            .server_config
            .clone()
            .ok_or_else(|| error::missing_setting_error("certificate", "server"))?;
        self.check_development(&loaded, at)?;
        Ok(config)
    }

    async fn connect(&self, to: &Address, expected_server: Option<&Identity>) -> io::Result<BoxStream> {
        let trust = self.watch_trust(KeyUsage::server_auth());
        let (config, name) = self.client_config(&self.loaded_config(), to)?;
        let stream = self.underlying_transport.connect(to).await?;
        let stream = TlsConnector::from(config).connect(name, stream).await;
        let stream = stream.map_err(|error| error::explain(error, to))?;
        if stream.get_ref().1.alpn_protocol().is_none() {
            let reason = "the server did not confirm the RpcNet protocol (ALPN)";
            return Err(error::connection_error(io::ErrorKind::PermissionDenied, to, reason));
        }
        certificate::check_server_identity(stream.get_ref().1.peer_certificates(), expected_server)
            .map_err(|reason| error::connection_error(io::ErrorKind::PermissionDenied, to, reason))?;

        let chain = stream.get_ref().1.peer_certificates().map(<[_]>::to_vec);
        Ok(trust.guard(EncryptedStream::new(stream, to.clone()), chain, to))
    }

    async fn listen(self: &Arc<Self>, at: &Address) -> io::Result<Box<dyn Listener>> {
        self.server_config(at)?;
        let listener = self.underlying_transport.listen(at).await?;
        Ok(Box::new(listener::TlsListener::new(listener, Arc::clone(self))))
    }
}

fn is_loopback(address: &Address) -> bool {
    match address.socket_addr() {
        Some(addr) => addr.ip().is_loopback(),
        None => address.host() == Some("localhost") || address.unix_socket_name().is_some(),
    }
}

impl Transport for Tls {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        self.inner.start_reload_task();
        Box::pin(self.inner.connect(to, self.expected_server.as_ref()))
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.inner.start_reload_task();
        Box::pin(self.inner.listen(at))
    }

    fn identity(&self) -> Option<Identity> {
        self.identity()
    }

    fn presents_credentials(&self) -> bool {
        self.inner.sources.certificate_and_key.is_some()
    }

    fn requires_credentials(&self) -> bool {
        self.inner.sources.roots.is_some() && !self.inner.settings.allow_anonymous
    }

    fn with_expected_server(&self, identity: Identity) -> Option<Arc<dyn Transport>> {
        Some(Arc::new(Self { inner: Arc::clone(&self.inner), expected_server: Some(identity) }))
    }

    fn lacks_client_auth(&self) -> bool {
        let loaded = self.inner.loaded_config();
        let (Some(verifier), [certificate, intermediates @ ..]) =
            (&loaded.client_verifier, &loaded.chain[..])
        else {
            return false;
        };

        matches!(
            verifier.verify_client_cert(certificate, intermediates, UnixTime::now()),
            Err(rustls::Error::InvalidCertificate(
                CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. }
            ))
        )
    }

    fn check_own_certificate(&self, address: &Address) -> Result<(), String> {
        let loaded = self.inner.loaded_config();
        let (Some(verifier), [certificate, intermediates @ ..]) =
            (&loaded.server_verifier, &loaded.chain[..])
        else {
            return Ok(());
        };

        let name = self.inner.server_name(address).map_err(|error| error.to_string())?;
        match verifier.verify_server_cert(certificate, intermediates, &name, &[], UnixTime::now()) {
            // A revocation is logged, and does not stop the start.
            Ok(_) | Err(rustls::Error::InvalidCertificate(CertificateError::Revoked)) => Ok(()),
            // The name is checked last. Clients reach a server at a wildcard address under a name that it does not know.
            Err(rustls::Error::InvalidCertificate(
                rustls::CertificateError::NotValidForName
                | rustls::CertificateError::NotValidForNameContext { .. },
            )) if matches!(name, ServerName::IpAddress(ip) if IpAddr::from(ip).is_unspecified()) => Ok(()),
            Err(error) => Err(error::describe(&error).1),
        }
    }

    fn is_deployed_at(&self, _: &Address) -> bool {
        true
    }
}

//! Builds the rustls configurations from certificate files. A configuration is used only after all checks have passed.

use std::{sync::Arc, time::SystemTime};

use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    client::{Resumption, WebPkiServerVerifier, danger::ServerCertVerifier},
    crypto::CryptoProvider,
    pki_types::CertificateDer,
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
    version::TLS13,
};

use super::{
    builder::TlsSettings,
    certificate,
    error::TlsError,
    pem::{Pem, PemText},
    verify::IdentityVerifier,
};
use crate::transport::Identity;

/// The ALPN protocol name (RFC 7301). Both sides require it, so that they never take a connection for one of another
/// protocol.
const ALPN_PROTOCOL: &[u8] = b"rpcnet/1";

/// The sources of the certificates and the key.
#[derive(Debug, Clone, Default)]
pub(super) struct PemSources {
    /// The certificate of this client or server with its intermediate certificates, and its private key.
    pub(super) certificate_and_key: Option<(Pem, Pem)>,
    pub(super) roots: Option<Pem>,
}

/// The contents of [`PemSources`].
#[derive(Clone, PartialEq, Eq)]
pub(super) struct PemContents {
    certificate_and_key: Option<(PemText, PemText)>,
    roots: Option<PemText>,
}

/// The configuration for new handshakes, replaced as a whole when certificates change.
#[derive(Debug)]
pub(super) struct LoadedConfig {
    /// `None` without roots.
    pub(super) client_config: Option<Arc<ClientConfig>>,
    /// The certificate verifier in `client_config`, which does not expose it.
    pub(super) server_verifier: Option<Arc<dyn ServerCertVerifier>>,
    /// The verifier with which a server checks its clients. `None` without roots.
    pub(super) client_verifier: Option<Arc<dyn ClientCertVerifier>>,
    /// The local certificate and its intermediate certificates. Empty without a certificate.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// `None` without a certificate.
    pub(super) server_config: Option<Arc<ServerConfig>>,
    /// The identity of the local certificate.
    pub(super) identity: Option<Identity>,
    /// The earliest expiry in the local certificate chain.
    pub(super) expires_at: Option<SystemTime>,
    /// Whether the local certificate or one of the roots was created for development.
    pub(super) is_development: bool,
}

impl PemSources {
    /// Returns whether a source is a file, which can change.
    pub(super) fn has_files(&self) -> bool {
        let certificate_and_key = self.certificate_and_key.iter().flat_map(|(chain, key)| [chain, key]);
        certificate_and_key.chain(&self.roots).any(Pem::is_file)
    }

    pub(super) fn read(&self) -> Result<PemContents, TlsError> {
        let certificate_and_key = match &self.certificate_and_key {
            Some((chain, key)) => Some((chain.read()?, key.read()?)),
            None => None,
        };
        Ok(PemContents { certificate_and_key, roots: self.roots.as_ref().map(Pem::read).transpose()? })
    }
}

/// The certificate of this client or server after all checks.
struct LocalCertificate {
    certified_key: Arc<CertifiedKey>,
    identity: Option<Identity>,
    expires_at: SystemTime,
    is_development: bool,
}

impl LoadedConfig {
    pub(super) fn new(
        contents: &PemContents,
        settings: &TlsSettings,
        provider: &Arc<CryptoProvider>,
        now: SystemTime,
    ) -> Result<Self, TlsError> {
        let local = contents
            .certificate_and_key
            .as_ref()
            .map(|(chain, key)| LocalCertificate::new(chain, key, provider, now))
            .transpose()?;
        let roots = contents.roots.as_ref().map(parse_roots).transpose()?;
        let is_development = local.as_ref().is_some_and(|local| local.is_development)
            || roots.as_ref().is_some_and(|(_, is_development)| *is_development);
        let roots = roots.map(|(roots, _)| Arc::new(roots));
        let verifier = roots.as_ref().map(|roots| build_server_verifier(roots, settings, provider));
        let client_verifier = roots.as_ref().map(|roots| build_client_verifier(roots, settings, provider));
        Ok(Self {
            client_config: verifier
                .as_ref()
                .map(|verifier| build_client_config(local.as_ref(), verifier, provider)),
            server_verifier: verifier,
            chain: local.as_ref().map(|local| local.certified_key.cert.clone()).unwrap_or_default(),
            server_config: local
                .as_ref()
                .map(|local| build_server_config(local, client_verifier.clone(), settings, provider)),
            client_verifier,
            identity: local.as_ref().and_then(|local| local.identity.clone()),
            expires_at: local.map(|local| local.expires_at),
            is_development,
        })
    }
}

impl LocalCertificate {
    fn new(
        chain: &PemText,
        key: &PemText,
        provider: &Arc<CryptoProvider>,
        now: SystemTime,
    ) -> Result<Self, TlsError> {
        let certificates = chain.certificates()?;
        if certificates.iter().any(certificate::has_old_version) {
            return Err(TlsError::OldCertificateVersion { origin: chain.origin.clone() });
        }
        let expires_at = earliest_expiry(chain, &certificates, now)?;
        let leaf = &certificates[0];
        let identity = certificate::identity(leaf)
            .map_err(|count| TlsError::AmbiguousIdentity { origin: chain.origin.clone(), count })?;
        let is_development = certificate::name_contains(leaf, DEVELOPMENT_NAME);
        let certified_key = CertifiedKey::from_der(certificates, key.private_key()?, provider).map_err(
            |error| match error {
                rustls::Error::InconsistentKeys(_) => {
                    TlsError::KeyMismatch { certificate: chain.origin.clone(), key: key.origin.clone() }
                }
                rustls::Error::InvalidCertificate(_) => chain.invalid_pem_error("certificate", error),
                error => key.invalid_pem_error("private key", error),
            },
        )?;
        Ok(Self { certified_key: Arc::new(certified_key), identity, expires_at, is_development })
    }
}

/// Part of the subject name of every certificate that was created for development.
pub(super) const DEVELOPMENT_NAME: &str = "RpcNet development only";

/// Returns the earliest expiry in the chain, or an error if one of its certificates is not valid at the time `now`.
fn earliest_expiry(
    chain: &PemText,
    certificates: &[CertificateDer<'static>],
    now: SystemTime,
) -> Result<SystemTime, TlsError> {
    let mut earliest = None;
    for certificate in certificates {
        let (since, until) = certificate::validity(certificate)
            .map_err(|error| chain.invalid_pem_error("certificate", error))?;
        if !(since..=until).contains(&now) {
            return Err(TlsError::OutsideValidity { origin: chain.origin.clone(), since, until });
        }
        earliest = Some(earliest.map_or(until, |earliest: SystemTime| earliest.min(until)));
    }
    Ok(earliest.expect("`PemText::certificates` returns at least one certificate"))
}

/// Parses the root certificates. Also returns whether one of them was created for development.
fn parse_roots(text: &PemText) -> Result<(RootCertStore, bool), TlsError> {
    let (mut roots, mut is_development) = (RootCertStore::empty(), false);
    for certificate in text.certificates()? {
        is_development |= certificate::name_contains(&certificate, DEVELOPMENT_NAME);
        roots.add(certificate).map_err(|error| text.invalid_pem_error("root certificate", error))?;
    }
    Ok((roots, is_development))
}

/// Builds the verifier for server certificates: by identity if one is configured, otherwise by the host name.
fn build_server_verifier(
    roots: &Arc<RootCertStore>,
    settings: &TlsSettings,
    provider: &Arc<CryptoProvider>,
) -> Arc<dyn ServerCertVerifier> {
    let (roots, provider) = (Arc::clone(roots), Arc::clone(provider));
    if settings.server_identities.is_empty() {
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider).build();
        return verifier.expect("it fails only without roots or for invalid revocation lists");
    }
    let algorithms = provider.signature_verification_algorithms;
    Arc::new(IdentityVerifier::new(roots, settings.server_identities.clone(), algorithms))
}

fn build_client_verifier(
    roots: &Arc<RootCertStore>,
    settings: &TlsSettings,
    provider: &Arc<CryptoProvider>,
) -> Arc<dyn ClientCertVerifier> {
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(provider));
    let verifier = if settings.allow_anonymous { verifier.allow_unauthenticated() } else { verifier };
    verifier.build().expect("it fails only without roots or for invalid revocation lists")
}

fn build_client_config(
    local: Option<&LocalCertificate>,
    verifier: &Arc<dyn ServerCertVerifier>,
    provider: &Arc<CryptoProvider>,
) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&TLS13])
        .expect("the provider supports TLS 1.3");
    // Rustls labels every custom verifier as dangerous. Ours is either its own `WebPkiServerVerifier` or
    // `IdentityVerifier`.
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::clone(verifier));
    let mut config = match local {
        Some(local) => builder
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&local.certified_key)))),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![ALPN_PROTOCOL.to_vec()];
    // Without resumption, both sides verify the certificates of every new connection, and there is no early data, which an
    // attacker could replay. A full handshake costs half a millisecond, and connections are few and long-lived.
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

fn build_server_config(
    local: &LocalCertificate,
    client_verifier: Option<Arc<dyn ClientCertVerifier>>,
    settings: &TlsSettings,
    provider: &Arc<CryptoProvider>,
) -> Arc<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&TLS13])
        .expect("the provider supports TLS 1.3");
    let builder = match client_verifier {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let mut config =
        builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&local.certified_key))));
    config.alpn_protocols = if settings.is_https {
        vec![b"h2".to_vec(), b"http/1.1".to_vec()]
    } else {
        vec![ALPN_PROTOCOL.to_vec()]
    };
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;
    Arc::new(config)
}

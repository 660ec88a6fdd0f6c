//! Builds the rustls configurations from certificate files. A configuration is used only after all checks have passed.

use std::{sync::Arc, time::SystemTime};

use rustls::{
    CertificateError, ClientConfig, ServerConfig,
    client::{Resumption, WebPkiServerVerifier, danger::ServerCertVerifier},
    crypto::CryptoProvider,
    pki_types::{CertificateDer, UnixTime},
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
    version::TLS13,
};
use webpki::KeyUsage;

use super::{
    builder::TlsSettings,
    certificate::{self, DEVELOPMENT_NAME},
    error::TlsError,
    expiry::Expiry,
    pem::{Pem, PemText},
    problem::TlsProblem,
    revocation::UnlessRevoked,
    trust::{Trust, TrustFiles},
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
    /// The sources of revocation lists besides `roots`.
    pub(super) lists: Vec<Pem>,
}

/// The contents of [`PemSources`].
#[derive(Clone, PartialEq, Eq)]
pub(super) struct PemContents {
    certificate_and_key: Option<(PemText, PemText)>,
    pub(super) trust: Option<TrustFiles>,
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
    pub(super) expiry: Option<Expiry>,
    /// `None` without roots.
    pub(super) trust: Option<Arc<Trust>>,
    /// Stays in use with new roots if its files become invalid.
    pub(super) local: Option<LocalCertificate>,
    /// Whether the local certificate or one of the roots was created for development.
    pub(super) is_development: bool,
    /// Whether one of the lists revokes the local certificate.
    pub(super) is_revoked: bool,
}

impl PemSources {
    /// Returns whether a source is a file, which can change.
    pub(super) fn has_files(&self) -> bool {
        let mut certificate_and_key = self.certificate_and_key.iter().flat_map(|(chain, key)| [chain, key]);
        certificate_and_key.any(Pem::is_file) || self.can_trust_change()
    }

    pub(super) fn can_trust_change(&self) -> bool {
        self.roots.iter().chain(&self.lists).any(Pem::is_file)
    }

    /// A new process has no earlier lists to keep, so it must not start without those that it was given.
    pub(super) fn check_lists(&self) -> Result<(), TlsError> {
        for source in &self.lists {
            let file = source.read_setting("`revocation_lists`")?;
            file.required_lists().map_err(|why| file.invalid_list_error(why))?;
            file.check_lists()?;
        }

        // The first load reports roots that are missing or invalid.
        let roots = self.roots.as_ref().and_then(|roots| roots.read().ok());
        roots.filter(|file| file.roots().is_ok()).map_or(Ok(()), |file| file.check_lists())
    }

    /// Reads the lists that go with `roots`.
    pub(super) fn read_trust(&self, roots: PemText) -> TrustFiles {
        let read = |source: &Pem| {
            source.read_setting("`revocation_lists`").map_err(|error| (source.origin(), error.to_string()))
        };
        TrustFiles { roots, lists: self.lists.iter().map(read).collect() }
    }

    pub(super) fn read(&self) -> Result<PemContents, TlsError> {
        let certificate_and_key = match &self.certificate_and_key {
            Some((chain, key)) => Some((chain.read_setting("`certificate`")?, key.read_setting("`key`")?)),
            None => None,
        };
        let roots = self.roots.as_ref().map(|roots| roots.read_setting("`roots`")).transpose()?;
        Ok(PemContents { certificate_and_key, trust: roots.map(|roots| self.read_trust(roots)) })
    }
}

impl PemContents {
    pub(super) fn local_certificate(
        &self,
        provider: &Arc<CryptoProvider>,
        now: SystemTime,
    ) -> Result<Option<LocalCertificate>, TlsError> {
        self.certificate_and_key
            .as_ref()
            .map(|(chain, key)| LocalCertificate::new(chain, key, provider, now))
            .transpose()
    }
}

/// The certificate of this client or server after all checks.
#[derive(Debug, Clone)]
pub(super) struct LocalCertificate {
    certified_key: Arc<CertifiedKey>,
    identity: Option<Identity>,
    expiry: Expiry,
    is_development: bool,
}

impl LoadedConfig {
    pub(super) fn new(
        local: Option<LocalCertificate>,
        trust: Option<&TrustFiles>,
        previous: Option<&Self>,
        settings: &TlsSettings,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, TlsError> {
        let previous = previous.and_then(|previous| previous.trust.as_deref());
        let parse = |files| Trust::parse(files, previous, provider.signature_verification_algorithms);
        let trust = trust.map(parse).transpose()?.map(Arc::new);

        let is_development = local.as_ref().is_some_and(|local| local.is_development)
            || trust.as_ref().is_some_and(|trust| trust.is_development);
        let verifier = trust.as_ref().map(|trust| build_server_verifier(trust, settings, provider));
        let client_verifier = trust.as_ref().map(|trust| build_client_verifier(trust, settings, provider));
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
            expiry: local.as_ref().map(|local| local.expiry),
            is_revoked: local
                .as_ref()
                .zip(trust.as_ref())
                .is_some_and(|(local, trust)| local.is_revoked(trust)),
            local,
            trust,
            is_development,
        })
    }

    pub(super) fn expires_at(&self) -> Option<SystemTime> {
        self.expiry.map(|expiry| expiry.expires_at)
    }

    pub(super) fn problems(&self) -> Vec<TlsProblem> {
        let mut problems = self.trust.as_ref().map(|trust| trust.problems()).unwrap_or_default();
        if self.is_revoked {
            problems.push(TlsProblem::revoked(self.identity.as_ref()));
        }
        problems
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
        let expiry = earliest_expiry(chain, &certificates, now)?;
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
        Ok(Self { certified_key: Arc::new(certified_key), identity, expiry, is_development })
    }

    fn is_revoked(&self, trust: &Trust) -> bool {
        let [certificate, intermediates @ ..] = &self.certified_key.cert[..] else { return false };

        // An expired chain fails before the lists are checked, but it stays revoked.
        let time = SystemTime::now().min(self.expiry.expires_at).duration_since(SystemTime::UNIX_EPOCH);
        let time = UnixTime::since_unix_epoch(time.unwrap_or_default());

        let is_revoked =
            |usage| trust.verify(certificate, intermediates, usage, time) == Err(CertificateError::Revoked);
        trust.lists.count() > 0
            && [KeyUsage::client_auth(), KeyUsage::server_auth()].into_iter().any(is_revoked)
    }
}

/// Returns the earliest expiry in the chain, or an error if one of its certificates is not valid at the time `now`.
fn earliest_expiry(
    chain: &PemText,
    certificates: &[CertificateDer<'static>],
    now: SystemTime,
) -> Result<Expiry, TlsError> {
    let mut earliest = None;
    for certificate in certificates {
        let (since, until) = certificate::validity(certificate)
            .map_err(|error| chain.invalid_pem_error("certificate", error))?;
        if !(since..=until).contains(&now) {
            return Err(TlsError::OutsideValidity { origin: chain.origin.clone(), since, until });
        }
        let expiry = Expiry::new(since, until);
        earliest = Some(expiry.earliest(earliest.unwrap_or(expiry)));
    }
    Ok(earliest.expect("`PemText::certificates` returns at least one certificate"))
}

/// Builds the verifier for server certificates: by identity if one is configured, otherwise by the host name.
fn build_server_verifier(
    trust: &Arc<Trust>,
    settings: &TlsSettings,
    provider: &Arc<CryptoProvider>,
) -> Arc<dyn ServerCertVerifier> {
    let roots = Arc::clone(&trust.roots);
    let inner: Arc<dyn ServerCertVerifier> = if settings.server_identities.is_empty() {
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(provider));
        verifier.build().expect("there is a root")
    } else {
        let algorithms = provider.signature_verification_algorithms;
        Arc::new(IdentityVerifier::new(roots, settings.server_identities.clone(), algorithms))
    };

    if trust.lists.count() == 0 { inner } else { Arc::new(UnlessRevoked { inner, trust: Arc::clone(trust) }) }
}

fn build_client_verifier(
    trust: &Arc<Trust>,
    settings: &TlsSettings,
    provider: &Arc<CryptoProvider>,
) -> Arc<dyn ClientCertVerifier> {
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::clone(&trust.roots), Arc::clone(provider));
    let verifier = if settings.allow_anonymous { verifier.allow_unauthenticated() } else { verifier };
    let inner = verifier.build().expect("there is a root");

    if trust.lists.count() == 0 { inner } else { Arc::new(UnlessRevoked { inner, trust: Arc::clone(trust) }) }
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

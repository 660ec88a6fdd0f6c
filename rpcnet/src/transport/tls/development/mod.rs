//! Creates certificates for development and tests.

mod directory;

use std::{
    path::Path,
    time::{Duration, SystemTime},
};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, SanType,
};

use self::directory::CertificateDirectory;
use super::{Tls, TlsBuilder, TlsError, certificate::DEVELOPMENT_NAME, pem::Pem};

/// The validity of a development certificate.
const VALIDITY: Duration = Duration::from_secs(90 * 24 * 3600);

/// A certificate authority that issues certificates for development and tests.
///
/// [`Tls`] rejects these certificates outside of the loopback interface, unless
/// [`allow_development_anywhere`](TlsBuilder::allow_development_anywhere) is set.
///
/// ```
/// use rpcnet::transport::tls::{Tls, development::CertificateAuthority};
///
/// let authority = CertificateAuthority::new()?;
/// let billing = authority.issue(["spiffe://dev/billing", "localhost"])?;
/// let tls = Tls::builder().certificate(billing.chain, billing.key).roots(authority.roots()).build()?;
/// assert_eq!(tls.identity().unwrap().as_str(), "spiffe://dev/billing");
/// # Ok::<(), rpcnet::transport::tls::TlsError>(())
/// ```
#[derive(Debug)]
pub struct CertificateAuthority(CertifiedIssuer<'static, KeyPair>);

/// A certificate with its private key.
#[derive(Debug, Clone)]
pub struct CertifiedKey {
    /// The certificate.
    pub chain: Pem,
    /// The private key.
    pub key: Pem,
}

impl Tls {
    /// Creates mutual TLS for the processes of this host from a shared directory.
    ///
    /// The first process creates a certificate for `localhost` in `directory`. All processes that use the same directory
    /// share this certificate. It is valid for 90 days. A process that starts on its last day replaces it. Connections
    /// outside of the loopback interface are rejected.
    ///
    /// The files are `tls.crt`, `tls.key`, `ca.crt` and `.rpcnet.lock`. Other files stay as they are. A certificate or key
    /// from another source is never replaced: it is used while it is valid.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use rpcnet::{Channel, Server, transport::tls::Tls};
    ///
    /// # let directory = tempfile::tempdir()?;
    /// let tls = Tls::development(&directory)?;
    /// let server = Server::builder().register("echo", |bytes| async move { Ok(bytes) }).transport(tls.clone());
    /// let server = server.bind("127.0.0.1:0").await?;
    /// let channel = Channel::builder(server.local_addr()).transport(tls).connect_lazy();
    /// tokio::spawn(server.serve());
    /// assert_eq!(channel.call("echo", "hello").await?, "hello");
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if the directory cannot be read or written, or if it contains an unusable certificate or key
    /// from another source.
    pub fn development(directory: impl AsRef<Path>) -> Result<Self, TlsError> {
        TlsBuilder::development(directory)?.build()
    }
}

impl TlsBuilder {
    /// Returns the settings of [`Tls::development`], so that they can be changed.
    ///
    /// # Errors
    ///
    /// Returns an error if the directory cannot be read or written, or if it contains an unusable certificate or key
    /// from another source.
    pub fn development(directory: impl AsRef<Path>) -> Result<Self, TlsError> {
        CertificateDirectory::new(directory.as_ref()).open()
    }
}

impl CertificateAuthority {
    /// Creates an authority with a new key.
    ///
    /// # Errors
    ///
    /// Returns an error if the system provides no random numbers.
    pub fn new() -> Result<Self, TlsError> {
        let mut params = CertificateParams::default();
        // Each authority has a unique name, so that a verifier never confuses two of them.
        let name = format!("{DEVELOPMENT_NAME}, {:016x}", fastrand::u64(..));
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let now = SystemTime::now();
        (params.not_before, params.not_after) = (now.into(), (now + VALIDITY).into());
        let key = KeyPair::generate().map_err(development_error)?;
        Ok(Self(CertifiedIssuer::self_signed(params, key).map_err(development_error)?))
    }

    /// Returns the root certificate of this authority, for the setting [`roots`](TlsBuilder::roots) of its peers.
    pub fn roots(&self) -> Pem {
        Pem::from_bytes(self.0.pem())
    }

    /// Issues a certificate for `names`, valid for 90 days from now.
    ///
    /// A name is a URI (if it contains `://`), an IP address or a DNS name.
    ///
    /// # Errors
    ///
    /// Returns an error if a name is not valid in a certificate.
    pub fn issue<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Result<CertifiedKey, TlsError> {
        let now = SystemTime::now();
        self.issue_with_validity(names, now, now + VALIDITY)
    }

    /// Issues a certificate with the given validity, for example to test expired certificates.
    ///
    /// # Errors
    ///
    /// Returns an error if a name is not valid in a certificate.
    pub fn issue_with_validity<'a>(
        &self,
        names: impl IntoIterator<Item = &'a str>,
        since: SystemTime,
        until: SystemTime,
    ) -> Result<CertifiedKey, TlsError> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, DEVELOPMENT_NAME);
        let mut names = names.into_iter().peekable();
        // Gives clients that only have an IP address different subjects, and thereby their own request ids.
        if let Some(first) = names.peek() {
            params.distinguished_name.push(DnType::OrganizationalUnitName, *first);
        }
        params.subject_alt_names = names.map(subject_alt_name).collect::<Result<_, _>>()?;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        (params.not_before, params.not_after) = (since.into(), until.into());
        let key = KeyPair::generate().map_err(development_error)?;
        let certificate = params.signed_by(&key, &self.0).map_err(development_error)?;
        Ok(CertifiedKey {
            chain: Pem::from_bytes(certificate.pem()),
            key: Pem::from_bytes(key.serialize_pem()),
        })
    }
}

fn subject_alt_name(name: &str) -> Result<SanType, TlsError> {
    if let Ok(ip) = name.parse() {
        return Ok(SanType::IpAddress(ip));
    }
    let value = name.try_into().map_err(development_error)?;
    Ok(if name.contains("://") { SanType::URI(value) } else { SanType::DnsName(value) })
}

fn development_error(error: rcgen::Error) -> TlsError {
    TlsError::DevelopmentCertificate(error.to_string())
}

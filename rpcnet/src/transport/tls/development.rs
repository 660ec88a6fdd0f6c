//! Creates certificates for development and tests.

use std::{
    io::Write,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, SanType,
};

use super::{Tls, TlsBuilder, TlsError, loaded_config::DEVELOPMENT_NAME, pem::Pem};
pub use crate::deprecated::development::*;

/// The validity of a development certificate.
const VALIDITY: Duration = Duration::from_secs(90 * 24 * 3600);

/// A certificate with less remaining validity is replaced at startup, so that it does not expire during a day of work.
const RENEW_BEFORE_EXPIRY: Duration = Duration::from_secs(24 * 3600);

/// The names in the certificate of [`Tls::development`].
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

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
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use rpcnet::{Channel, Server, transport::tls::Tls};
    ///
    /// # let directory = std::env::temp_dir().join(format!("rpcnet-doc-tls-{}", std::process::id()));
    /// let tls = Tls::development(&directory)?;
    /// let server = Server::builder().register("echo", |bytes| async move { Ok(bytes) }).transport(tls.clone());
    /// let server = server.bind("127.0.0.1:0").await?;
    /// let channel = Channel::builder(server.local_addr()).transport(tls).connect_lazy();
    /// tokio::spawn(server.serve());
    /// assert_eq!(channel.call("echo", "hello").await?, "hello");
    /// # std::fs::remove_dir_all(&directory)?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if the directory cannot be read or written.
    pub fn development(directory: impl AsRef<Path>) -> Result<Self, TlsError> {
        TlsBuilder::development(directory)?.build()
    }
}

impl TlsBuilder {
    /// Returns the settings of [`Tls::development`], so that they can be changed.
    ///
    /// # Errors
    ///
    /// Returns an error if the directory cannot be read or written.
    pub fn development(directory: impl AsRef<Path>) -> Result<Self, TlsError> {
        let directory = directory.as_ref();
        let builder = || {
            Tls::builder()
                .certificate(directory.join(CHAIN_FILE), directory.join(KEY_FILE))
                .roots(directory.join(ROOTS_FILE))
        };
        let is_fresh = |tls: Tls| {
            tls.status().borrow().expires_in().is_some_and(|remaining| remaining > RENEW_BEFORE_EXPIRY)
        };
        if !builder().build().is_ok_and(is_fresh) {
            create_certificate_files(directory)?;
        }
        Ok(builder())
    }
}

const CHAIN_FILE: &str = "tls.crt";
const KEY_FILE: &str = "tls.key";
const ROOTS_FILE: &str = "ca.crt";

/// Creates the directory with its files in one step, so that other processes see either all files or none.
///
/// The private key of the certificate authority is not stored. A renewal therefore creates a new authority.
fn create_certificate_files(directory: &Path) -> Result<(), TlsError> {
    let authority = CertificateAuthority::new()?;
    let local = authority.issue(LOCAL_NAMES)?;
    let temporary = temporary_sibling(directory);
    std::fs::create_dir_all(&temporary).map_err(write_error(&temporary))?;
    for (name, pem) in [(CHAIN_FILE, local.chain), (KEY_FILE, local.key), (ROOTS_FILE, authority.roots())] {
        write_private_file(&temporary.join(name), &pem)?;
    }
    if std::fs::rename(&temporary, directory).is_ok() {
        return Ok(());
    }
    // The directory exists, with old certificates or with those of a process that was faster. Replace it: processes that
    // use its files reload them.
    let old = temporary.with_extension("old");
    let replaced = std::fs::rename(directory, &old).and_then(|()| std::fs::rename(&temporary, directory));
    let _ = (std::fs::remove_dir_all(&old), std::fs::remove_dir_all(&temporary));
    match replaced {
        Err(error) if !directory.join(ROOTS_FILE).exists() => Err(write_error(directory)(error)),
        _ => Ok(()),
    }
}

/// Returns an unused path in the parent directory.
fn temporary_sibling(directory: &Path) -> PathBuf {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    directory.with_file_name(format!(".{name}.{}-{:08x}", std::process::id(), fastrand::u32(..)))
}

fn write_error(path: &Path) -> impl FnOnce(std::io::Error) -> TlsError {
    |cause| TlsError::Write { path: path.to_owned(), cause }
}

/// Writes a new file. On Unix, only the current user can read it.
fn write_private_file(path: &Path, pem: &Pem) -> Result<(), TlsError> {
    let mut options = std::fs::OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let text = pem.to_vec()?;
    options.open(path).and_then(|mut file| file.write_all(&text)).map_err(write_error(path))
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

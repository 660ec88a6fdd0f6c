//! The transports, and certificates for those that need them.

use std::{
    fmt, fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use rpcnet::transport::tls::{Pem, Tls, development::CertificateAuthority};
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    version::TLS13,
};
use tempfile::TempDir;

use crate::BoxError;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Link {
    Tcp,
    Tls,
    Quic,
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "",
            Self::Tls => "-tls",
            Self::Quic => "-quic",
        })
    }
}

/// A temporary folder with certificates for all processes, deleted on drop.
pub(crate) struct Certificates(TempDir);

pub(crate) const CHAIN: &str = "chain.pem";
pub(crate) const KEY: &str = "key.pem";
pub(crate) const ROOTS: &str = "roots.pem";
const GOSSIP_KEYS: &str = "gossip.keys";

/// The variable with the [security file](Certificates::security_file) of a process. The certificates are beside it.
pub(crate) const SECURITY_VARIABLE: &str = "RPCNET_SECURITY";

impl Certificates {
    pub(crate) fn generate() -> Result<Self, BoxError> {
        let certificates = Self(TempDir::new()?);
        let authority = CertificateAuthority::new()?;
        let own = authority.issue(["127.0.0.1"])?;
        for (name, pem) in [(CHAIN, own.chain), (KEY, own.key), (ROOTS, authority.roots())] {
            fs::write(certificates.folder().join(name), pem.to_vec()?)?;
        }

        let gossip_key = String::from_iter((0..64).map(|_| fastrand::digit(16)));
        fs::write(certificates.folder().join(GOSSIP_KEYS), gossip_key)?;

        let tls = format!("[tls]\ncertificate = {CHAIN:?}\nkey = {KEY:?}\nroots = {ROOTS:?}");
        fs::write(certificates.security_file(), format!("{tls}\n[gossip]\nkeys = {GOSSIP_KEYS:?}"))?;
        Ok(certificates)
    }

    /// Returns the file with which an `App` uses mutual TLS.
    pub(crate) fn security_file(&self) -> PathBuf {
        self.folder().join("security.toml")
    }

    pub(crate) fn folder(&self) -> &Path {
        self.0.path()
    }
}

/// Returns the TLS settings for RpcNet.
pub(crate) fn tls(folder: &Path) -> Result<Tls, BoxError> {
    let pem = |name| Pem::from_file(folder.join(name));
    Ok(Tls::mutual(pem(CHAIN), pem(KEY), pem(ROOTS))?)
}

/// Returns the rustls settings for servers without RpcNet.
pub(crate) fn server_config(folder: &Path) -> Result<Arc<ServerConfig>, BoxError> {
    let chain = CertificateDer::pem_file_iter(folder.join(CHAIN))?.collect::<Result<Vec<_>, _>>()?;
    let key = PrivateKeyDer::from_pem_file(folder.join(KEY))?;
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    Ok(Arc::new(config))
}

/// Returns the rustls settings for clients without RpcNet.
pub(crate) fn client_config(folder: &Path) -> Result<Arc<ClientConfig>, BoxError> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(folder.join(ROOTS))?)?;
    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config))
}

//! The certificate files of server and client, and their rotation to new authorities.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use rpcnet::transport::tls::{
    Pem, Tls, TlsError,
    development::{CertificateAuthority, CertifiedKey},
};
use tempfile::TempDir;

/// The interval at which server and client check their files.
const RELOAD_INTERVAL: Duration = Duration::from_millis(20);

/// The endpoints with the names in their certificates.
const ENDPOINTS: [(&str, [&str; 2]); 2] = [
    ("server", ["spiffe://rotate/server", "127.0.0.1"]),
    ("client", ["spiffe://rotate/client", "127.0.0.1"]),
];

/// A temporary directory with the certificates of both endpoints.
pub(crate) struct CertificateFiles {
    temp_dir: TempDir,
    authority: CertificateAuthority,
}

/// One step of a rotation. Both endpoints must have reloaded their files before the next step.
pub(crate) struct RotationStep {
    number: u64,
    certificates: Vec<CertifiedKey>,
    roots: Vec<u8>,
}

impl CertificateFiles {
    pub(crate) fn new() -> Result<Self, Box<dyn std::error::Error>> {
        let files = Self { temp_dir: TempDir::new()?, authority: CertificateAuthority::new()? };
        for (endpoint, _) in ENDPOINTS {
            std::fs::create_dir(files.endpoint_folder(endpoint))?;
        }
        RotationStep {
            number: 0,
            certificates: issue_certificates(&files.authority)?,
            roots: files.authority.roots().to_vec()?,
        }
        .apply(&files)?;
        Ok(files)
    }

    fn endpoint_folder(&self, endpoint: &str) -> PathBuf {
        self.temp_dir.path().join(endpoint)
    }

    /// Creates the TLS transport of an endpoint from its files.
    pub(crate) fn tls_for(&self, endpoint: &str) -> Result<Tls, TlsError> {
        let file = |name| self.endpoint_folder(endpoint).join(name);
        let tls = Tls::builder().certificate(file("tls.crt"), file("tls.key")).roots(file("ca.crt"));
        tls.reload_interval(RELOAD_INTERVAL).build()
    }

    /// Creates the TLS transport of a client that keeps its current certificate, but reloads the root certificates.
    pub(crate) fn stale_client(&self) -> Result<Tls, TlsError> {
        let [_, (_, names)] = ENDPOINTS;
        let own = self.authority.issue(names)?;
        let roots = self.endpoint_folder("client").join("ca.crt");
        Tls::builder().certificate(own.chain, own.key).roots(roots).reload_interval(RELOAD_INTERVAL).build()
    }

    /// Creates a new authority and returns the steps of the rotation to it.
    pub(crate) fn rotation_steps(&mut self) -> Result<[RotationStep; 3], TlsError> {
        let next = CertificateAuthority::new()?;
        let (old, new) = (self.authority.roots().to_vec()?, next.roots().to_vec()?);
        let both = [old, new.clone()].concat();
        let steps = [
            RotationStep {
                number: 1,
                certificates: issue_certificates(&self.authority)?,
                roots: both.clone(),
            },
            RotationStep { number: 2, certificates: issue_certificates(&next)?, roots: both },
            RotationStep { number: 3, certificates: issue_certificates(&next)?, roots: new },
        ];
        self.authority = next;
        Ok(steps)
    }
}

fn issue_certificates(authority: &CertificateAuthority) -> Result<Vec<CertifiedKey>, TlsError> {
    ENDPOINTS.iter().map(|(_, names)| authority.issue(*names)).collect()
}

impl RotationStep {
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Replaces the files of both endpoints.
    pub(crate) fn apply(&self, files: &CertificateFiles) -> Result<(), Box<dyn std::error::Error>> {
        for ((endpoint, _), own) in ENDPOINTS.iter().zip(&self.certificates) {
            let folder = files.endpoint_folder(endpoint);
            replace_file(&folder, "tls.crt", &own.chain)?;
            replace_file(&folder, "tls.key", &own.key)?;
            replace_file(&folder, "ca.crt", &Pem::from_bytes(&self.roots))?;
        }
        Ok(())
    }
}

/// Replaces a file atomically: writes a new file and renames it.
fn replace_file(folder: &Path, name: &str, pem: &Pem) -> Result<(), Box<dyn std::error::Error>> {
    let new_file = folder.join(format!("{name}.new"));
    let text = pem.to_vec()?;
    std::fs::write(&new_file, text)
        .and_then(|()| std::fs::rename(&new_file, folder.join(name)))
        .map_err(|error: io::Error| error.into())
}

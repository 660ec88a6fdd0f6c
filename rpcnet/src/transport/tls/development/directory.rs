//! The directory in which the processes of one host share a development certificate.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use rustls::{pki_types::CertificateDer, sign::CertifiedKey};

use super::CertificateAuthority;
use crate::transport::{
    Identity,
    tls::{
        Pem, Tls, TlsBuilder, TlsError, certificate, certificate::DEVELOPMENT_NAME, pem::PemText, provider,
    },
};

/// A certificate with less remaining validity is replaced at startup, so that it does not expire during a day of work.
const RENEW_BEFORE_EXPIRY: Duration = Duration::from_secs(24 * 3600);

/// The names in the certificate of [`Tls::development`].
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// The paths of the files. The directory belongs to the user, and can contain other files.
pub(super) struct CertificateDirectory<'a> {
    path: &'a Path,
    chain: PathBuf,
    key: PathBuf,
    roots: PathBuf,
}

impl<'a> CertificateDirectory<'a> {
    pub(super) fn new(path: &'a Path) -> Self {
        Self { path, chain: path.join("tls.crt"), key: path.join("tls.key"), roots: path.join("ca.crt") }
    }

    /// Returns settings that use the files. Creates them first if they are missing or about to expire.
    pub(super) fn open(&self) -> Result<TlsBuilder, TlsError> {
        // A certificate that cannot be renewed is used until it expires.
        if !self.is_fresh()
            && let Err(error) = self.renew()
            && self.builder().build().is_err()
        {
            return Err(error);
        }

        Ok(self.builder())
    }

    fn builder(&self) -> TlsBuilder {
        Tls::builder().certificate(&self.chain, &self.key).roots(&self.roots)
    }

    fn is_fresh(&self) -> bool {
        let remaining = self.builder().build().ok().and_then(|tls| tls.status().borrow().expires_in());
        remaining.is_some_and(|remaining| remaining > RENEW_BEFORE_EXPIRY)
    }

    /// Issues a certificate from a new authority, because the private key of the authority is not stored.
    fn renew(&self) -> Result<(), TlsError> {
        let _lock = self.lock()?;
        // Another process may have renewed the files while this one waited.
        if self.is_fresh() {
            return Ok(());
        }

        if let Some(path) = self.find_foreign_file() {
            return Err(TlsError::DevelopmentCertificate(format!(
                "{} would be replaced, but `Tls::development` did not create it; use another directory, or remove \
                 tls.crt, tls.key and ca.crt from this one",
                path.display()
            )));
        }

        let authority = CertificateAuthority::new()?;
        let local = authority.issue(LOCAL_NAMES)?;

        // In this order, the key and the roots always belong to the certificate beside them. A reader therefore
        // cannot mix two authorities, and the next process recognizes the files after a crash.
        remove_if_present(&self.key)?;
        remove_if_present(&self.roots)?;
        write_private_file(&self.chain, &local.chain)?;
        write_private_file(&self.roots, &authority.roots())?;
        write_private_file(&self.key, &local.key)
    }

    fn lock(&self) -> Result<File, TlsError> {
        fs::create_dir_all(self.path).map_err(write_error(self.path))?;

        let path = self.path.join(".rpcnet.lock");
        let file = File::options().write(true).create(true).truncate(false).open(&path);
        file.and_then(|file| file.lock().map(|()| file)).map_err(write_error(&path))
    }

    /// Returns a file that exists and that [`renew`](Self::renew) has not written.
    fn find_foreign_file(&self) -> Option<&PathBuf> {
        let own = read_certificate(&self.chain).filter(|certificate| {
            certificate::name_contains(certificate, DEVELOPMENT_NAME)
                && certificate::identity(certificate) == Ok(Some(Identity::new(LOCAL_NAMES[0])))
        });

        let key = read_single_item(&self.key).and_then(|text| text.private_key().ok());
        let is_own_key = own
            .clone()
            .zip(key)
            .is_some_and(|(own, key)| CertifiedKey::from_der(vec![own], key, &provider()).is_ok());

        let root = read_certificate(&self.roots);
        let is_own_root =
            own.as_ref().zip(root).is_some_and(|(own, root)| certificate::has_issuer(own, &root));

        [(&self.chain, own.is_some()), (&self.key, is_own_key), (&self.roots, is_own_root)]
            .into_iter()
            .find_map(|(path, is_own)| (!is_own && path.symlink_metadata().is_ok()).then_some(path))
    }
}

fn read_certificate(path: &Path) -> Option<CertificateDer<'static>> {
    read_single_item(path)?.certificates().ok()?.pop()
}

/// Returns `None` for a link, and for a file to which a certificate or key was appended.
fn read_single_item(path: &Path) -> Option<PemText> {
    if !path.symlink_metadata().ok()?.is_file() {
        return None;
    }

    let text = fs::read_to_string(path).ok().filter(|text| text.matches("-----BEGIN ").count() == 1)?;
    Pem::from_bytes(text).read().ok()
}

fn remove_if_present(path: &Path) -> Result<(), TlsError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.map_err(write_error(path)),
    }
}

/// Creates or replaces a file in one step. On Unix, only the current user can read it.
fn write_private_file(path: &Path, pem: &Pem) -> Result<(), TlsError> {
    let text = pem.to_vec()?;
    let temporary = path.with_added_extension(uuid::Uuid::new_v4().to_string());

    let mut options = File::options();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(&temporary).map_err(write_error(path))?;

    let result =
        file.write_all(&text).and_then(|()| file.sync_all()).and_then(|()| fs::rename(&temporary, path));
    if result.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    result.map_err(write_error(path))
}

fn write_error(path: &Path) -> impl FnOnce(io::Error) -> TlsError {
    |cause| TlsError::Write { path: path.to_owned(), cause }
}

//! Certificates and private keys in PEM format, from a file or from memory.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem, pem::PemObject};

use super::error::TlsError;
use crate::base::text;

const BEGIN_MARKER: &str = "-----BEGIN ";
const END_MARKER: &str = "-----END ";

/// A source of certificates or of a private key in PEM format: the path of a file, which is reloaded when it changes, or
/// the PEM text itself.
///
/// Strings and paths convert into the path of a file: `"/etc/tls/tls.crt".into()`.
#[derive(Clone)]
pub struct Pem(PemSource);

#[derive(Clone)]
enum PemSource {
    File(PathBuf),
    Bytes(Arc<[u8]>),
}

impl Pem {
    /// Creates a source that reads the file at `path`.
    pub fn from_file(path: impl Into<PathBuf>) -> Self {
        Self(PemSource::File(path.into()))
    }

    /// Creates a source with the given PEM text.
    pub fn from_bytes(text: impl AsRef<[u8]>) -> Self {
        Self(PemSource::Bytes(text.as_ref().into()))
    }

    /// Returns the current PEM text.
    ///
    /// # Errors
    ///
    /// Returns [`TlsError::Read`] if the file cannot be read.
    pub fn to_vec(&self) -> Result<Vec<u8>, TlsError> {
        Ok(self.read()?.bytes.to_vec())
    }

    pub(super) fn is_file(&self) -> bool {
        matches!(self.0, PemSource::File(_))
    }

    pub(super) fn origin(&self) -> PemOrigin {
        match &self.0 {
            PemSource::File(path) => PemOrigin(Some(path.as_path().into())),
            PemSource::Bytes(_) => PemOrigin(None),
        }
    }

    /// Returns the current content with its parsers. For `rpcnet-cli`, which must read files as a process does.
    #[doc(hidden)]
    pub fn read(&self) -> Result<PemText, TlsError> {
        self.read_setting("the argument")
    }

    /// Like [`read`](Self::read), with the name of the setting for an error that cannot show the path.
    pub(super) fn read_setting(&self, setting: &str) -> Result<PemText, TlsError> {
        let bytes = match &self.0 {
            PemSource::File(path) => {
                let failed = |cause| TlsError::Read { path: text::shown_path(path, setting), cause };
                text::read_bytes(path).map_err(failed)?.into()
            }
            PemSource::Bytes(bytes) => Arc::clone(bytes),
        };
        Ok(PemText { origin: self.origin(), bytes })
    }
}

impl fmt::Debug for Pem {
    /// Omits the PEM text, which may be a private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            PemSource::File(path) => f.debug_tuple("Pem").field(path).finish(),
            PemSource::Bytes(_) => f.write_str("Pem(..)"),
        }
    }
}

impl<P: AsRef<Path> + ?Sized> From<&P> for Pem {
    fn from(path: &P) -> Self {
        Self::from_file(path.as_ref())
    }
}

impl From<PathBuf> for Pem {
    fn from(path: PathBuf) -> Self {
        Self::from_file(path)
    }
}

impl From<String> for Pem {
    fn from(path: String) -> Self {
        Self::from_file(path)
    }
}

/// The origin of PEM text in error messages: the path of a file, or text from memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PemOrigin(Option<Arc<Path>>);

impl fmt::Display for PemOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(path) => path.display().fmt(f),
            None => f.write_str("the given text"),
        }
    }
}

/// PEM text that was read from a [`Pem`].
#[derive(Clone, PartialEq, Eq)]
pub struct PemText {
    pub(super) origin: PemOrigin,
    bytes: Arc<[u8]>,
}

impl fmt::Debug for PemText {
    /// Omits the text, which may be a private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PemText").field(&self.origin).finish()
    }
}

impl PemText {
    /// Returns the content as it was read.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn with_bytes(&self, bytes: Vec<u8>) -> Self {
        Self { origin: self.origin.clone(), bytes: bytes.into() }
    }

    /// Parses all certificates.
    ///
    /// # Errors
    ///
    /// Returns an error if the text is invalid, or has no certificate.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let what = "certificate";
        let text = self.clean_lines().map_err(|why| self.invalid_pem_error(what, why))?;

        let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        match certificates {
            Ok(certificates) if certificates.is_empty() => {
                Err(TlsError::NoPemItems { origin: self.origin.clone(), what })
            }
            Ok(certificates) => Ok(certificates),
            Err(error) => Err(self.invalid_pem_error(what, describe(&error))),
        }
    }

    /// Parses the first private key.
    ///
    /// # Errors
    ///
    /// Returns an error if the text is invalid, or has no key.
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        let what = "private key";
        let text = self.clean_lines().map_err(|why| self.invalid_pem_error(what, why))?;

        PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
            _ if text.contains("ENCRYPTED") => {
                self.invalid_pem_error(what, "it has a password; remove it with `openssl pkey`")
            }
            pem::Error::NoItemsFound => TlsError::NoPemItems { origin: self.origin.clone(), what },
            error => self.invalid_pem_error(what, describe(&error)),
        })
    }

    /// Returns the text with each marker at the start of a line. The parser would silently skip an item that follows a byte order
    /// mark, an indentation, or the last line of another file.
    pub(super) fn clean_lines(&self) -> Result<String, &'static str> {
        // No text has such a byte. DER has one in the tag of each number, and UTF-16 in each ASCII character.
        if self.bytes.iter().any(|&byte| byte < b'\t') {
            return Err("it has binary data; save it as UTF-8, or convert DER and PKCS #12 with `openssl`");
        }

        let mut cleaned = String::new();
        for line in String::from_utf8_lossy(&self.bytes).split(['\n', '\r']).map(text::unquote) {
            if line.starts_with(BEGIN_MARKER) && line.contains(END_MARKER) {
                return Err("its line breaks are missing, or written as `\\n`");
            }

            match line.find(BEGIN_MARKER).filter(|_| line.starts_with(END_MARKER)) {
                Some(next_item) => cleaned.extend([&line[..next_item], "\n", &line[next_item..], "\n"]),
                None => cleaned.extend([line, "\n"]),
            }
        }
        Ok(cleaned)
    }

    pub(super) fn invalid_pem_error(&self, what: &'static str, why: impl fmt::Display) -> TlsError {
        TlsError::InvalidPem { origin: self.origin.clone(), what, why: why.to_string() }
    }
}

/// The parser's own messages contain bytes of the text, which can be a private key.
pub(super) fn describe(error: &pem::Error) -> &'static str {
    match error {
        pem::Error::IllegalSectionStart { .. } => "a line with `-----BEGIN` does not end with `-----`",
        pem::Error::MissingSectionEnd { .. } => "the line `-----END …-----` is missing",
        pem::Error::SectionTooLarge => "it is too large",
        _ => "the text between its markers is not base64",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----";
    const SECOND: &str = "-----BEGIN CERTIFICATE-----\nBAUG\n-----END CERTIFICATE-----";
    const KEY: &str = "-----BEGIN PRIVATE KEY-----\nBwgJ\n-----END PRIVATE KEY-----\n";

    fn pem(bytes: impl AsRef<[u8]>) -> PemText {
        Pem::from_bytes(bytes).read().unwrap()
    }

    #[test]
    fn reads_each_certificate_of_a_file_as_editors_and_shells_save_it() {
        let clean = format!("{FIRST}\n{SECOND}\n");
        let texts = [
            format!("\u{feff}{clean}"),
            format!("\u{feff}{FIRST}\n\u{feff}{SECOND}"),
            format!("{FIRST}{SECOND}"),
            format!("{FIRST}\u{feff}{SECOND}"),
            format!("  {FIRST}\n{SECOND}"),
            format!("\"{clean}\""),
            format!("subject=zöne\n{clean}"),
            clean.replace('\n', "\r\n"),
            clean.replace('\n', "\r"),
            clean.replace('\n', " \n\t"),
        ];

        for text in texts {
            let certificates = pem(&text).certificates().expect(&text);
            assert_eq!(certificates, [vec![1, 2, 3].into(), vec![4, 5, 6].into()], "{text:?}");
        }
        assert_eq!(pem(format!("\u{feff}{KEY}")).private_key().unwrap().secret_der(), [7, 8, 9]);
    }

    #[test]
    fn does_not_trust_a_certificate_that_is_commented_out() {
        let text = format!("# {}\n{SECOND}", FIRST.replace('\n', "\n# "));
        assert_eq!(pem(text).certificates().unwrap(), [vec![4, 5, 6].into()]);
    }

    #[test]
    fn names_why_a_key_is_unreadable_without_showing_it() {
        let cases: [(Vec<u8>, _); _] = [
            (
                format!("\u{feff}{KEY}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
                "save it as UTF-8",
            ),
            (KEY.replace('\n', "\\n").into(), "line breaks are missing"),
            (KEY.replace('\n', " ").into(), "line breaks are missing"),
            (KEY.replace("PRIVATE", "ENCRYPTED PRIVATE").into(), "it has a password"),
            (vec![0x30, 0x81, 0x87, 2, 1, 0], "convert DER"),
        ];

        for (bytes, cause) in cases {
            let error = pem(bytes).private_key().unwrap_err().to_string();
            assert!(error.contains(cause) && !error.contains("BwgJ"), "{error}");
        }
    }
}

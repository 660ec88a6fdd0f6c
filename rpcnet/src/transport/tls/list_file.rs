//! Reads the revocation lists of a file: PEM text, with whole lists in DER before, between or after its lines.

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, pem::PemObject};

use super::{
    error::TlsError,
    pem::{PemText, describe},
    revocation_list::RevocationList,
    signed::Signed,
};
use crate::base::text;

/// The lists of a file. The outer `Err` has the reason why the file is invalid, and an inner one why a single list is unreadable.
pub(super) type FileLists = Result<Vec<Result<RevocationList, &'static str>>, &'static str>;

impl PemText {
    /// Separates the text of the file from its lists in DER, which the PEM reader would skip.
    pub fn split_der(&self) -> (Self, Vec<&[u8]>) {
        let (mut text, mut lists) = (Vec::new(), Vec::new());
        let mut rest = self.bytes();

        while let Some(line) = rest.split_inclusive(|byte| b"\r\n".contains(byte)).next() {
            if let Ok(Signed { encoded, .. }) = Signed::parse(rest) {
                lists.push(encoded);
                rest = &rest[encoded.len()..];
            } else {
                text.extend(line);
                rest = &rest[line.len()..];
            }
        }
        (self.with_bytes(text), lists)
    }

    /// Parses all lists.
    ///
    /// # Errors
    ///
    /// Returns the reason if the file has invalid PEM text, or binary data that is no whole list.
    pub fn lists(&self) -> FileLists {
        Ok(self.encoded_lists()?.iter().map(|list| RevocationList::parse(list)).collect())
    }

    /// Parses the certificates of a file that can also have lists.
    ///
    /// # Errors
    ///
    /// Returns an error if the file is invalid, or has no certificate.
    pub fn roots(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let certificates = self.split_der().0.certificates()?;
        self.encoded_lists().map_err(|why| self.invalid_list_error(why))?;
        Ok(certificates)
    }

    /// Checks that a process can start with the lists of the file.
    ///
    /// # Errors
    ///
    /// Returns an error if the file is invalid, or one of its lists is unreadable.
    pub fn check_lists(&self) -> Result<(), TlsError> {
        let first_error =
            self.lists().and_then(|lists| lists.into_iter().try_for_each(|list| list.map(drop)));
        first_error.map_err(|why| self.invalid_list_error(why))
    }

    /// Like [`lists`](Self::lists), for a file that exists only for lists.
    ///
    /// A failed download leaves an empty file or an error page, so only a comment can state that there are no lists.
    pub(super) fn required_lists(&self) -> FileLists {
        let lists = self.lists()?;
        let text = text::trim(text::decode(self.bytes()).unwrap_or_default());
        let is_blank_or_comment = |line| matches!(text::trim(line).as_bytes(), [] | [b'#', ..]);

        if lists.is_empty() && (text.is_empty() || !text.split(['\n', '\r']).all(is_blank_or_comment)) {
            return Err(
                "the file has no list in PEM or DER; if there is none yet, write a line such as `# none`",
            );
        }
        Ok(lists)
    }

    pub(super) fn invalid_list_error(&self, why: &str) -> TlsError {
        TlsError::InvalidRevocationList { origin: self.origin.clone(), why: why.to_owned() }
    }

    fn encoded_lists(&self) -> Result<Vec<CertificateRevocationListDer<'_>>, &'static str> {
        let (text, der_lists) = self.split_der();
        let text = text.clean_lines()?;

        let lists: Result<Vec<_>, _> =
            CertificateRevocationListDer::pem_slice_iter(text.as_bytes()).collect();
        let mut lists = lists.map_err(|error| describe(&error))?;

        // The reader skips a list with a damaged marker, which would leave its certificates valid.
        let markers = text.lines().filter(|line| line.contains("CRL--") && !line.starts_with('#'));
        if markers.count() != 2 * lists.len() {
            return Err("a list lacks the line `-----BEGIN X509 CRL-----` or `-----END X509 CRL-----`");
        }

        lists.extend(der_lists.into_iter().map(CertificateRevocationListDer::from));
        Ok(lists)
    }
}

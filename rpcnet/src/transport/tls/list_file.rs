//! Finds the revocation lists in a file, which can mix PEM, DER and other text, as `cat` leaves them.

use std::ops::Range;

use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, pem::PemObject};

use super::{error::TlsError, pem::PemText, revocation_list::RevocationList, signed::Signed};
use crate::base::text;

const BEGIN_MARKER: &str = "-----BEGIN X509 CRL-----";
const END_MARKER: &str = "-----END X509 CRL-----";

/// The first byte of a list in DER.
const SEQUENCE_TAG: u8 = 0x30;

/// A part of a file that is a revocation list, or seems to be the remains of one. For `rpcnet-cli`.
#[derive(Debug)]
#[non_exhaustive]
pub struct ListSection {
    /// The position in the file.
    pub range: Range<usize>,
    /// Whether the section is complete DER.
    pub is_der: bool,
    /// `Err` has the reason why the list is unreadable.
    pub list: Result<RevocationList, &'static str>,
}

impl PemText {
    /// Returns the lists of the file. If there are several damaged parts outside of them, it returns only the first.
    pub fn list_sections(&self) -> Vec<ListSection> {
        let bytes = self.bytes();
        let (mut sections, mut remains, mut start) = (Vec::new(), None, 0);

        while let rest @ [_, ..] = &bytes[start..] {
            if let Some(section) = der_section(rest, start).or_else(|| pem_section(rest, start)) {
                start = section.range.end;
                sections.push(section);
                continue;
            }

            if let (None, Some(cause)) = (&remains, damage(rest)) {
                remains = Some(ListSection { range: start..start, is_der: false, list: Err(cause) });
            }
            start += comment_len(rest).max(1);
        }

        sections.extend(remains);
        sections
    }

    /// Parses the certificates of a file that can also have lists.
    ///
    /// # Errors
    ///
    /// Returns an error if its PEM text is invalid, or has no certificate.
    pub fn roots(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        // DER has no line break at its end, so it would hide the marker that follows.
        let mut bytes = self.bytes().to_vec();
        for section in self.list_sections().into_iter().filter(|section| section.is_der) {
            bytes[section.range].fill(b'\n');
        }

        // If that marker starts invalid text, release 0.2.4 still accepts the file.
        self.with_bytes(bytes).certificates().or_else(|_| self.certificates())
    }

    /// Like [`list_sections`](Self::list_sections), for a file that exists only for lists.
    ///
    /// A failed download leaves an empty file or an error page, so only a comment can state that there are no lists.
    pub(super) fn required_lists(&self) -> Vec<Result<RevocationList, &'static str>> {
        let lists = Vec::from_iter(self.list_sections().into_iter().map(|section| section.list));
        let text = text::trim(text::decode(self.bytes()).unwrap_or_default());
        let is_blank_or_comment = |line| matches!(text::trim(line).as_bytes(), [] | [b'#', ..]);

        if lists.is_empty() && (text.is_empty() || !text.split(['\n', '\r']).all(is_blank_or_comment)) {
            return vec![Err(
                "the file has no list in PEM or DER; if there is none yet, write a line such as `# none`",
            )];
        }
        lists
    }
}

fn der_section(rest: &[u8], start: usize) -> Option<ListSection> {
    if rest[0] != SEQUENCE_TAG {
        return None;
    }

    let encoded = Signed::parse(rest).ok()?.encoded;
    Some(ListSection {
        range: start..start + encoded.len(),
        is_der: true,
        list: RevocationList::parse(encoded),
    })
}

fn pem_section(rest: &[u8], start: usize) -> Option<ListSection> {
    let after_marker = rest.strip_prefix(BEGIN_MARKER.as_bytes())?;
    let body_len = after_marker.iter().position(|&byte| byte == b'-').unwrap_or(after_marker.len());
    let (body, after_body) = after_marker.split_at(body_len);

    let (len, list) = if after_body.starts_with(END_MARKER.as_bytes()) {
        (BEGIN_MARKER.len() + body_len + END_MARKER.len(), decode_pem(body))
    } else {
        (BEGIN_MARKER.len(), Err("the line `-----END X509 CRL-----` is missing"))
    };
    Some(ListSection { range: start..start + len, is_der: false, list })
}

fn decode_pem(body: &[u8]) -> Result<RevocationList, &'static str> {
    let base64 = String::from_utf8_lossy(body)
        .replace(|character| text::is_blank(character) || text::is_quote(character), "");
    let clean = format!("{BEGIN_MARKER}\n{base64}\n{END_MARKER}\n");

    let encoded = CertificateRevocationListDer::from_pem_slice(clean.as_bytes());
    RevocationList::parse(&encoded.map_err(|_| "the text between its markers is not base64")?)
}

/// Returns why the bytes at the start of `rest`, which are outside of all lists, seem to belong to one.
fn damage(rest: &[u8]) -> Option<&'static str> {
    if is_binary(rest[0]) {
        return Some("the file has UTF-16, or binary data that is no complete list in DER");
    }
    rest.starts_with(b"CRL-----").then_some("the line `-----BEGIN X509 CRL-----` is missing")
}

fn comment_len(rest: &[u8]) -> usize {
    if rest[0] != b'#' {
        return 0;
    }
    rest.iter().take_while(|&&byte| !is_binary(byte) && !b"\r\n".contains(&byte)).count()
}

/// DER has such a byte in the tag of each number and identifier, and UTF-16 in each ASCII character.
fn is_binary(byte: u8) -> bool {
    byte < b'\t'
}

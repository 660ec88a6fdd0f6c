//! The envelope that certificates and revocation lists share, and the check of its signature.

use der::{Reader, SliceReader, Tag};
use rustls::{crypto::WebPkiSupportedAlgorithms, pki_types::SubjectPublicKeyInfoDer};
use webpki::RawPublicKeyEntity;

use super::certificate::{read_sequence, read_value};

/// RFC 5280, sections 4.1 and 5.1: `SEQUENCE { content SEQUENCE, algorithm SEQUENCE, signature BIT STRING }`.
pub(super) struct Signed<'a> {
    pub(super) encoded: &'a [u8],
    content: &'a [u8],
    algorithm: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Signed<'a> {
    /// Reads the envelope at the start of `bytes`.
    pub(super) fn parse(bytes: &'a [u8]) -> der::Result<Self> {
        let encoded = SliceReader::new(bytes)?.tlv_bytes()?;
        let mut parts = read_sequence(&mut SliceReader::new(encoded)?)?;

        let content = parts.tlv_bytes()?;
        let algorithm = read_value(&mut parts, Tag::Sequence)?;
        // The first byte is the number of unused bits.
        let signature = read_value(&mut parts, Tag::BitString)?.get(1..).unwrap_or_default();
        Ok(Self { encoded, content, algorithm, signature })
    }

    /// Returns a reader for the fields of the content.
    pub(super) fn fields(&self) -> der::Result<SliceReader<'a>> {
        read_sequence(&mut SliceReader::new(self.content)?)
    }

    /// Returns whether the signature is that of `key`, or `None` if its algorithm is not supported.
    pub(super) fn is_signed_by(
        &self,
        key: &SubjectPublicKeyInfoDer<'_>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Option<bool> {
        let Ok(key) = RawPublicKeyEntity::try_from(key) else { return Some(false) };

        // ECDSA has one candidate per curve.
        let candidates =
            algorithms.all.iter().filter(|known| known.signature_alg_id().as_ref() == self.algorithm);
        candidates
            .map(|&algorithm| key.verify_signature(algorithm, self.content, self.signature).is_ok())
            .max()
    }
}

//! Reads the identity, the issuer and the validity of a certificate.

use std::time::SystemTime;

use der::{Reader, SliceReader, Tag, TagNumber, Tagged, asn1, asn1::AnyRef};
use rustls::pki_types::CertificateDer;

use crate::transport::Identity;

/// Part of the subject name of every certificate that was created for development.
pub(super) const DEVELOPMENT_NAME: &str = "RpcNet development only";

/// Returns the identity of a certificate: its URI, or its first DNS name that is not a wildcard. Several URIs are an error,
/// which contains their number.
pub(super) fn identity(certificate: &CertificateDer<'_>) -> Result<Option<Identity>, usize> {
    let Ok(certificate) = webpki::EndEntityCert::try_from(certificate) else { return Ok(None) };
    let mut uris = certificate.valid_uri_names();
    if let Some(uri) = uris.next() {
        return match uris.count() {
            0 => Ok(Some(Identity::new(uri))),
            more => Err(1 + more),
        };
    }
    let mut names = certificate.valid_dns_names().filter(|name| !name.starts_with('*'));
    Ok(names.next().map(|name| Identity::new(name.to_ascii_lowercase())))
}

/// Returns whether the X.509 version of a certificate is older than 3.
pub(super) fn has_old_version(certificate: &CertificateDer<'_>) -> bool {
    matches!(webpki::EndEntityCert::try_from(certificate), Err(webpki::Error::UnsupportedCertVersion))
}

/// Returns the identity of a client from its certificate chain, or `None` if the client presented no certificate. `Err`
/// contains the reason to reject the client.
pub(in crate::transport) fn client_identity(
    chain: Option<&[CertificateDer<'_>]>,
) -> Result<Option<Identity>, String> {
    let Some(certificate) = chain.and_then(|chain| chain.first()) else { return Ok(None) };
    identity(certificate)
        .map_err(|count| format!("the client's certificate has {count} URIs, so its identity is ambiguous"))
}

/// Returns the encoded subject of a client's certificate, which contains its common name. It stays the same after a renewal.
pub(in crate::transport) fn client_subject(chain: Option<&[CertificateDer<'_>]>) -> Option<Identity> {
    let certificate = webpki::EndEntityCert::try_from(chain?.first()?).ok()?;
    // The space distinguishes it from all URIs and DNS names.
    Some(Identity::new(format!("subject {}", certificate.subject().escape_ascii())))
}

/// Checks that a server has the `expected` identity, if there is one. `Err` contains the reason to reject the server.
pub(in crate::transport) fn check_server_identity(
    chain: Option<&[CertificateDer<'_>]>,
    expected: Option<&Identity>,
) -> Result<(), String> {
    let Some(expected) = expected else { return Ok(()) };
    let actual = chain.and_then(|chain| identity(chain.first()?).ok()?);
    match actual {
        Some(actual) if actual == *expected => Ok(()),
        Some(actual) => Err(format!(
            "the server's certificate has the identity {actual}, but this server must be {expected}"
        )),
        None => Err(format!("the server's certificate has no identity, but this server must be {expected}")),
    }
}

/// Returns whether the name of the certificate's subject or issuer contains `text`.
pub(super) fn name_contains(certificate: &CertificateDer<'_>, text: &str) -> bool {
    let contains = |name: &[u8]| name.windows(text.len()).any(|part| part == text.as_bytes());
    webpki::EndEntityCert::try_from(certificate)
        .is_ok_and(|certificate| contains(certificate.subject()) || contains(certificate.issuer()))
}

/// Returns whether the issuer of `certificate` has the name of `authority`. Does not verify the signature.
#[cfg(feature = "development")]
pub(super) fn has_issuer(certificate: &CertificateDer<'_>, authority: &CertificateDer<'_>) -> bool {
    match [certificate, authority].map(webpki::EndEntityCert::try_from) {
        [Ok(certificate), Ok(authority)] => certificate.issuer() == authority.subject(),
        _ => false,
    }
}

/// Returns the start and the end of a certificate's validity.
pub(super) fn validity(certificate: &CertificateDer<'_>) -> der::Result<(SystemTime, SystemTime)> {
    let mut validity = SliceReader::new(leading_fields(certificate)?[3])?;
    Ok((read_time(&mut validity)?, read_time(&mut validity)?))
}

/// Also reads the roots that webpki accepts only as such, like those of version 1.
pub(super) fn serial_and_issuer<'a>(
    certificate: &'a CertificateDer<'_>,
) -> der::Result<(&'a [u8], &'a [u8])> {
    let [serial, _, issuer, _] = leading_fields(certificate)?;
    Ok((serial, issuer))
}

/// Returns the content of the four fields after the version.
///
/// RFC 5280, section 4.1, defines the structure:
///
/// ```text
/// Certificate ::= SEQUENCE {
///     tbsCertificate SEQUENCE { [0] version, serialNumber, signature, issuer,
///                               validity SEQUENCE { notBefore, notAfter }, … }, … }
/// ```
fn leading_fields(certificate: &[u8]) -> der::Result<[&[u8]; 4]> {
    let mut certificate = read_sequence(&mut SliceReader::new(certificate)?)?;
    let mut fields = read_sequence(&mut certificate)?;

    // The version is optional.
    if Tag::peek(&fields)? == (Tag::ContextSpecific { constructed: true, number: TagNumber(0) }) {
        fields.tlv_bytes()?;
    }
    let mut read = |tag| read_value(&mut fields, tag);
    Ok([read(Tag::Integer)?, read(Tag::Sequence)?, read(Tag::Sequence)?, read(Tag::Sequence)?])
}

/// Returns a reader for the content of the next sequence.
pub(super) fn read_sequence<'r>(reader: &mut SliceReader<'r>) -> der::Result<SliceReader<'r>> {
    SliceReader::new(read_value(reader, Tag::Sequence)?)
}

/// Returns the content of the next value, which must have this tag.
pub(super) fn read_value<'r>(reader: &mut SliceReader<'r>, tag: Tag) -> der::Result<&'r [u8]> {
    let value: AnyRef<'r> = reader.decode()?;
    value.tag().assert_eq(tag)?;
    Ok(value.value())
}

/// Reads a time: a `UTCTime` with a two-digit year until 2049, a `GeneralizedTime` with a four-digit year from 2050.
pub(super) fn read_time(reader: &mut SliceReader<'_>) -> der::Result<SystemTime> {
    let time: AnyRef<'_> = reader.decode()?;
    match time.tag() {
        Tag::UtcTime => time.decode_as::<asn1::UtcTime>().map(|time| time.to_system_time()),
        _ => time.decode_as::<asn1::GeneralizedTime>().map(|time| time.to_system_time()),
    }
}

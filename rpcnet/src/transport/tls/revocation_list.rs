//! Decodes one revocation list.
//!
//! webpki rejects lists of version 1 and delta lists, and ignores those whose distribution point or scope differs from that of a
//! certificate. This matters for a proof that a certificate is *not* revoked. Here, lists only revoke, and a serial number is unique
//! for its authority, so each entry counts.

use std::{collections::BTreeMap, time::SystemTime};

use der::{Reader, SliceReader, Tag, asn1::AnyRef};
use rustls::{crypto::WebPkiSupportedAlgorithms, pki_types::CertificateDer};

use super::{
    authority::{Authority, Name},
    certificate::{read_sequence, read_time, read_value},
    signed::Signed,
};

/// The encoded identifiers of extensions, from RFC 5280, sections 5.2 and 5.3.
const LIST_NUMBER: &[u8] = &[85, 29, 20];
const REASON: &[u8] = &[85, 29, 21];
const DELTA_INDICATOR: &[u8] = &[85, 29, 27];
const DISTRIBUTION_POINT: &[u8] = &[85, 29, 28];
const CERTIFICATE_ISSUER: &[u8] = &[85, 29, 29];

/// The encoded reason `removeFromCRL`, with which a delta list names a certificate that is no longer revoked.
const NO_LONGER_REVOKED: &[u8] = &[10, 1, 8];

/// The length and the bytes of the encoded number of a list, which have the order of its value.
type Number = (usize, Vec<u8>);

/// The serial numbers that an authority has revoked. For `rpcnet-cli`.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct RevocationList {
    /// The time of each revocation, by the serial number.
    pub revoked: BTreeMap<Vec<u8>, SystemTime>,
    pub(super) issuer: Name,
    encoded: Vec<u8>,
    issued_at: Option<SystemTime>,
    number: Option<Number>,
    distribution_point: Option<Vec<u8>>,
    /// For a delta list, the number of the full list that it continues.
    base: Option<Number>,
    has_foreign_entries: bool,
}

impl RevocationList {
    /// `Err` has the reason why the list is unreadable.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, &'static str> {
        let list = Self::decode(bytes).map_err(|_| "its content is damaged, or is not a list")?;
        if list.has_foreign_entries {
            return Err("it is an indirect list, with the certificates of other authorities");
        }
        Ok(list)
    }

    /// ```text
    /// SEQUENCE { version OPTIONAL, algorithm, issuer, thisUpdate, nextUpdate OPTIONAL,
    ///            entries SEQUENCE OPTIONAL, [0] extensions OPTIONAL }
    /// ```
    fn decode(bytes: &[u8]) -> der::Result<Self> {
        let signed = Signed::parse(bytes)?;
        let mut fields = signed.fields()?;
        let mut list = Self { encoded: signed.encoded.to_vec(), ..Self::default() };

        read_optional(&mut fields, Tag::Integer)?;
        read_value(&mut fields, Tag::Sequence)?;
        list.issuer = Name::new(read_value(&mut fields, Tag::Sequence)?);
        let issued_at = read_time(&mut fields)?;
        list.issued_at = Some(issued_at);

        // A list also applies after its `nextUpdate`, because a revocation does not end.
        read_optional(&mut fields, Tag::UtcTime)?;
        read_optional(&mut fields, Tag::GeneralizedTime)?;

        let mut entries = SliceReader::new(read_optional(&mut fields, Tag::Sequence)?.unwrap_or_default())?;
        while !entries.is_finished() {
            list.add_entry(read_sequence(&mut entries)?, issued_at)?;
        }

        if !fields.is_finished() {
            let extensions = read_extensions(&mut SliceReader::new(fields.decode::<AnyRef<'_>>()?.value())?)?;
            let number =
                |identifier: &[u8]| extensions.get(identifier).map(|number| (number.len(), number.to_vec()));
            list.number = number(LIST_NUMBER);
            list.distribution_point = extensions.get(DISTRIBUTION_POINT).map(|point| point.to_vec());
            list.base = number(DELTA_INDICATOR);
        }
        Ok(list)
    }

    /// Reads `serialNumber, revocationDate, extensions OPTIONAL`.
    fn add_entry(&mut self, mut entry: SliceReader<'_>, issued_at: SystemTime) -> der::Result<()> {
        let serial = read_value(&mut entry, Tag::Integer)?;
        let revoked_at = read_time(&mut SliceReader::new(entry.tlv_bytes()?)?).unwrap_or(issued_at);
        let extensions = read_extensions(&mut entry)?;

        self.has_foreign_entries |= extensions.contains_key(CERTIFICATE_ISSUER);
        if extensions.get(REASON) != Some(&NO_LONGER_REVOKED) {
            self.revoked.insert(serial.to_vec(), revoked_at);
        }
        Ok(())
    }

    /// Returns whether this root has signed the list.
    pub fn is_from(&self, root: &CertificateDer<'_>) -> bool {
        webpki::anchor_from_trusted_cert(root).is_ok_and(|root| {
            self.is_signed_by(&Authority::of_root(&root), super::provider().signature_verification_algorithms)
        })
    }

    /// The key decides, because a signer can leave out parts of its name. With an unsupported algorithm such as SHA-1, the name does.
    /// The list comes from the operator's own files.
    pub(super) fn is_signed_by(&self, authority: &Authority, algorithms: WebPkiSupportedAlgorithms) -> bool {
        Signed::parse(&self.encoded).is_ok_and(|signed| {
            signed.is_signed_by(&authority.key, algorithms).unwrap_or(self.issuer == authority.name)
        })
    }

    /// Returns whether this list is a later edition of another one of its authority.
    pub(super) fn follows(&self, earlier: &Self) -> bool {
        let has_same_scope = self.distribution_point == earlier.distribution_point
            && self.base.is_some() == earlier.base.is_some();

        // Two programs that sign for one authority have unrelated entries and numbers, or only one of them has numbers.
        let has_same_source = self.number.is_some() == earlier.number.is_some();
        let orders = [self.issued_at.cmp(&earlier.issued_at), self.number.cmp(&earlier.number)];

        has_same_scope
            && has_same_source
            && orders.iter().all(|order| order.is_ge())
            && orders.iter().any(|order| order.is_gt())
    }

    /// A delta list omits the entries of its base. Returns whether the base of `earlier`, or a full list among `present`, is at least
    /// as new as that base.
    pub(super) fn leaves_no_gap(&self, earlier: &Self, present: &[&Self]) -> bool {
        let is_base = |list: &&Self| {
            list.base.is_none()
                && list.distribution_point == self.distribution_point
                && list.number >= self.base
        };
        self.base <= earlier.base || present.iter().any(is_base)
    }
}

fn read_optional<'r>(reader: &mut SliceReader<'r>, tag: Tag) -> der::Result<Option<&'r [u8]>> {
    if reader.is_finished() || Tag::peek(reader)? != tag {
        return Ok(None);
    }
    read_value(reader, tag).map(Some)
}

/// Reads an optional sequence of `SEQUENCE { identifier, critical OPTIONAL, value }`.
fn read_extensions<'r>(reader: &mut SliceReader<'r>) -> der::Result<BTreeMap<&'r [u8], &'r [u8]>> {
    let mut sequence = SliceReader::new(read_optional(reader, Tag::Sequence)?.unwrap_or_default())?;
    let mut extensions = BTreeMap::new();

    while !sequence.is_finished() {
        let mut extension = read_sequence(&mut sequence)?;
        let identifier = read_value(&mut extension, Tag::ObjectIdentifier)?;
        read_optional(&mut extension, Tag::Boolean)?;
        extensions.insert(identifier, read_value(&mut extension, Tag::OctetString)?);
    }
    Ok(extensions)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tagged(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let value = parts.concat();
        [vec![tag, value.len().try_into().unwrap()], value].concat()
    }

    /// Returns a list of version 1 without `nextUpdate`. Its entry has the serial number 7, and this extension.
    fn list_with(identifier: &[u8], value: &[u8]) -> Vec<u8> {
        let (empty, time) = (tagged(0x30, &[]), tagged(0x17, &[b"200101000000Z"]));
        let extension = tagged(0x30, &[&tagged(6, &[identifier]), &tagged(4, &[value])]);
        let entry = tagged(0x30, &[&[2, 1, 7], &time, &tagged(0x30, &[&extension])]);

        let content = tagged(0x30, &[&empty, &empty, &time, &tagged(0x30, &[&entry])]);
        tagged(0x30, &[&content, &empty, &[3, 1, 0]])
    }

    #[test]
    fn an_entry_revokes_unless_it_ends_a_revocation_or_is_of_another_authority() {
        let count = |identifier, value| {
            RevocationList::parse(&list_with(identifier, value)).map(|list| list.revoked.len())
        };

        assert_eq!(count(REASON, &[10, 1, 6]), Ok(1));
        assert_eq!(count(REASON, NO_LONGER_REVOKED), Ok(0));
        assert!(count(CERTIFICATE_ISSUER, &[]).unwrap_err().contains("indirect"));
    }

    #[test]
    fn a_truncated_list_is_unreadable_and_no_changed_byte_causes_a_panic() {
        let list = list_with(REASON, &[10, 1, 6]);

        for index in 0..list.len() {
            assert!(RevocationList::parse(&list[..index]).is_err());
            for byte in 0..=u8::MAX {
                let _ = RevocationList::parse(&[&list[..index], &[byte], &list[index + 1..]].concat());
            }
        }
    }

    #[test]
    fn a_list_follows_one_with_its_scope_if_neither_its_time_nor_its_number_is_lower() {
        let list = |seconds, number: Option<u8>| RevocationList {
            issued_at: Some(SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(seconds)),
            number: number.map(|number| (1, vec![number])),
            ..RevocationList::default()
        };
        let earlier = list(5, Some(5));

        for later in [list(5, Some(6)), list(6, Some(5))] {
            assert!(later.follows(&earlier), "{later:?}");
        }
        let delta = RevocationList { base: Some((1, vec![5])), ..list(6, Some(6)) };
        let shard = RevocationList { distribution_point: Some(vec![1]), ..list(6, Some(6)) };
        for other in [list(5, Some(5)), list(4, Some(6)), list(6, Some(4)), list(6, None), delta, shard] {
            assert!(!other.follows(&earlier), "{other:?}");
        }
    }
}

//! The name and the key of an authority.

use der::{Reader, SliceReader, Tag, Tagged, asn1::AnyRef};
use rustls::pki_types::{SubjectPublicKeyInfoDer, TrustAnchor};

use super::certificate::{read_sequence, read_value};

/// A root, or an intermediate authority in a verified chain. Two of them can have the same name and the same serial numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Authority {
    pub(super) name: Name,
    pub(super) key: SubjectPublicKeyInfoDer<'static>,
}

impl Authority {
    pub(super) fn of_root(root: &TrustAnchor<'_>) -> Self {
        Self { name: Name::new(&root.subject), key: webpki::spki_for_anchor(root) }
    }
}

/// The identifier and the text of each attribute. A program that signs a list can write the name of its authority with other string
/// types, in another case, or in another order than the certificate has. See RFC 5280, section 7.1.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Name(Vec<(Vec<u8>, String)>);

impl Name {
    /// `encoded` is the content of the sequence. A name that cannot be decoded equals only its own bytes.
    pub(super) fn new(encoded: &[u8]) -> Self {
        Self::decode(encoded).unwrap_or_else(|_| Self(vec![(encoded.to_vec(), String::new())]))
    }

    /// ```text
    /// SEQUENCE OF SET OF SEQUENCE { identifier, value }
    /// ```
    fn decode(encoded: &[u8]) -> der::Result<Self> {
        let (mut sets, mut attributes) = (SliceReader::new(encoded)?, Vec::new());

        while !sets.is_finished() {
            let mut set = SliceReader::new(read_value(&mut sets, Tag::Set)?)?;
            while !set.is_finished() {
                let mut attribute = read_sequence(&mut set)?;
                let identifier = read_value(&mut attribute, Tag::ObjectIdentifier)?;

                let text = text_of(attribute.decode()?).to_lowercase();
                attributes.push((identifier.to_vec(), Vec::from_iter(text.split_whitespace()).join(" ")));
            }
        }

        attributes.sort();
        Ok(Self(attributes))
    }
}

fn text_of(value: AnyRef<'_>) -> String {
    let bytes = value.value();
    match value.tag() {
        Tag::BmpString => {
            let units = bytes.as_chunks().0.iter().map(|&unit| u16::from_be_bytes(unit));
            String::from_utf16_lossy(&Vec::from_iter(units))
        }
        // Programs write Latin-1 into it.
        Tag::TeletexString => bytes.iter().map(|&byte| char::from(byte)).collect(),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    }
}

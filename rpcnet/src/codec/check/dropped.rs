//! Finds a value that a flattened `Option` has turned into `None`.
//!
//! serde discards each error inside such an `Option`, also that for a variant of another version. Other types discard errors on
//! purpose, but keep the member. So a message is refused only if a rejected value is in a member that the decoded value lacks.

use super::{
    decoded::{Decoded, PartKind},
    received::{Kind, Received},
};
use crate::codec::{
    CodecError,
    model::{
        arguments::{ArgumentNames, locate_in_message},
        erased::ErasedSerialize,
        failures::Failures,
    },
};

/// Returns whether a successful decoding with these failures needs the [`check`].
#[inline]
pub(in crate::codec) fn is_possible(failures: &Failures) -> bool {
    failures.lacks_variant || !failures.unknown.is_empty()
}

/// Compares a value with the JSON from which it was decoded.
pub(in crate::codec) fn check(
    text: impl FnOnce() -> Result<String, CodecError>,
    names: ArgumentNames<'_>,
    value: &dyn ErasedSerialize,
    failures: &Failures,
) -> Result<(), CodecError> {
    let decoded = Decoded::of(value);
    if decoded.parts.iter().all(|part| part.kind != PartKind::Flattened) {
        return Ok(());
    }

    let text = text()?;
    let mut space = Vec::new();
    let received = Received::parse(&text, &mut space)?;
    let search = Search { received: &received, decoded: &decoded, failures };
    let Some(key) = search.find(Received::ROOT, 0) else { return Ok(()) };

    let error = CodecError::new("unknown variant or value, which a flattened `Option` would read as `None`,");
    Err(locate_in_message(names, &received.positions(key), error))
}

struct Search<'s> {
    received: &'s Received<'s>,
    decoded: &'s Decoded,
    failures: &'s Failures,
}

impl Search<'_> {
    /// Returns the key of the first dropped member.
    fn find(&self, node: usize, part: usize) -> Option<usize> {
        let Self { received, decoded, .. } = self;
        match received.nodes[node].kind {
            Kind::Array => {
                let parts = decoded.pair_elements(received, node, part)?;
                received.children(node).zip(parts).find_map(|(element, part)| self.find(element, part?))
            }
            Kind::Object => {
                let keys = decoded.pair_members(received, node, part)?;
                let is_flattened = decoded.parts[part].kind == PartKind::Flattened;

                // A new variant and a new field look the same, except for the usual case of their names.
                let shows_variants = is_flattened
                    && self.failures.lacks_variant
                    && decoded.fields(part).next().is_none_or(|(name, _)| !is_capitalized(name));

                received.members(node).zip(keys).find_map(|((key, value), written)| match written {
                    Some(written) => self.find(value, decoded.value_of(written)),
                    None if shows_variants && is_capitalized(received.nodes[key].text) => Some(key),
                    None => (is_flattened && self.has_rejected_value(value)).then_some(key),
                })
            }
            _ => None,
        }
    }

    fn has_rejected_value(&self, node: usize) -> bool {
        let nodes = &self.received.nodes[node..self.received.end(node)];
        nodes.iter().any(|node| !node.text.is_empty() && self.failures.unknown.contains(node.text))
    }
}

fn is_capitalized(name: &str) -> bool {
    name.starts_with(char::is_uppercase)
}

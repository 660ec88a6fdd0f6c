//! Finds a value that a flattened `Option` has turned into `None`.
//!
//! serde discards each error inside such an `Option`, and its members then look like the fields of another version. So the members that
//! the decoded value lacks are replaced by invalid values. If that changes only the discarded errors, the `Option` has read them.
//!
//! An enum without a tag does not read an unknown variant, and nothing tells that from an unknown field. Both are refused.

use std::collections::BTreeMap;

use serde::{Serialize, de::DeserializeOwned};

use super::{
    decoded::{Decoded, PartKind},
    received::{Kind, Received},
};
use crate::{
    base::time::Clocks,
    codec::{
        Codec, CodecError,
        json::{self, cursor::Cursor},
        model::{
            arguments::{Parameters, locate_in_message},
            backtracking,
            erased::{ErasedDeserializer, ErasedSerialize, Event, Sink},
            failures::Failures,
        },
        named,
    },
};

type Result<T = ()> = std::result::Result<T, CodecError>;

/// Decodes a value of the type, and returns its [structure](Decoded::structure).
type ReadStructure = fn(&mut ErasedDeserializer<'_, '_>) -> Result<u64>;

/// New fields need one probe together. Each alias among them needs up to two per halving.
const PROBES_MAX: usize = 32;

/// Decodes a message of the named codec or of JSON.
pub(crate) fn decode<T: Serialize + DeserializeOwned>(
    message: &[u8],
    parameters: Option<Parameters<'_>>,
) -> Result<T> {
    let observer = Failures::observer();
    let value: T = match Codec::of_message(message) {
        Codec::Named => named::decode(message, parameters)?,
        _ => json::decode(message, parameters)?,
    };

    if observer.finish().count > 0 {
        check(message, parameters, &value, |source| Ok(Decoded::of(&T::deserialize(source)?).structure()))?;
    }
    Ok(value)
}

fn check(
    message: &[u8],
    parameters: Option<Parameters<'_>>,
    value: &dyn ErasedSerialize,
    read: ReadStructure,
) -> Result {
    let mut flatten = HasFlatten(false);
    if value.write_to(&mut flatten).is_err() || !flatten.0 {
        return Ok(());
    }

    let text = &match Codec::of_message(message) {
        Codec::Named => json::value_text(&named::to_json(message)?, parameters)?,
        _ => json::value_text(message, parameters)?,
    };
    let mut space = Vec::new();
    let received = &Received::parse(text, &mut space)?;

    let mut search = Search { text, received, read, lacking: BTreeMap::new() };
    search.collect(&Decoded::of(value), Received::ROOT, 0);
    if search.lacking.is_empty() {
        return Ok(());
    }

    backtracking::limit(text.len(), Clocks::SYSTEM, || {
        let Some(node) = search.find_dropped()? else { return Ok(()) };
        let error = CodecError::new(
            "unknown variant, field or value, which a flattened `Option` would read as `None`,",
        );
        Err(locate_in_message(
            parameters.map(|parameters| parameters.names),
            &received.positions(node),
            error,
        ))
    })
}

struct Search<'s> {
    text: &'s str,
    received: &'s Received<'s>,
    read: ReadStructure,
    /// The values of the members that flattened structs lack, by the type of the struct, the number of fields that it has under
    /// other names, and the name. A struct that has read an alias so differs from one that has dropped it.
    lacking: BTreeMap<(u64, usize, &'s str), Vec<usize>>,
}

impl Search<'_> {
    fn collect(&mut self, decoded: &Decoded, node: usize, part: usize) -> Option<()> {
        let received = self.received;
        let written = decoded.parts.get(part)?;

        if received.nodes[node].kind == Kind::Array {
            for (element, part) in received.children(node).zip(decoded.pair_elements(received, node, part)?) {
                part.and_then(|part| self.collect(decoded, element, part));
            }
        } else if received.nodes[node].kind == Kind::Object {
            let members = self.members(node);
            let (keys, _) = decoded.pair_members(received, members.iter().copied(), part)?;
            let unpaired = decoded.fields(part).count().saturating_sub(keys.iter().flatten().count());

            for ((key, value), written_key) in members.into_iter().zip(keys) {
                if let Some(written_key) = written_key {
                    self.collect(decoded, value, decoded.value_of(written_key));
                } else if written.kind == PartKind::Flattened {
                    let group = (written.identity, unpaired, received.nodes[key].text);
                    self.lacking.entry(group).or_default().push(value);
                }
            }
        }
        Some(())
    }

    /// Returns the keys and values of an object, or of the pairs in `{"$map":…}`.
    fn members(&self, object: usize) -> Vec<(usize, usize)> {
        let received = self.received;
        let entry = |pair| received.children(pair).next().zip(received.children(pair).nth(1));

        match received.members(object).next() {
            Some((key, pairs)) if received.nodes[key].text == json::MAP_TAG.trim_matches('"') => {
                received.children(pairs).filter_map(entry).collect()
            }
            _ => received.members(object).collect(),
        }
    }

    fn find_dropped(&self) -> Result<Option<usize>> {
        let (structure, failures) = self.probe(&[])?;
        let lacks_variant = |node: &usize| {
            let mut around = self.received.ancestors(*node).skip(1);
            around.any(|outer| failures.without_variant.contains(&self.received.nodes[outer].place()))
        };

        let groups = Vec::from_iter(self.lacking.values());
        let mut pending = vec![&groups[..]];

        for _ in 0..PROBES_MAX {
            let Some(suspects) = pending.pop() else { break };
            let mut nodes = Vec::from_iter(suspects.iter().copied().flatten().copied());
            nodes.sort_unstable();

            // Another result shows that the value contains one of them, under an alias or in a field that it does not write.
            let (other_structure, other_failures) = self.probe(&nodes)?;
            let is_kept = other_structure != structure;
            let dropped = match other_failures.digest == failures.digest {
                true => nodes.iter().copied().find(lacks_variant),
                false => nodes.first().copied(),
            };

            if suspects.len() > 1 && (is_kept || dropped.is_some()) {
                let (earlier, later) = suspects.split_at(suspects.len() / 2);
                pending.extend([later, earlier]);
            } else if !is_kept && dropped.is_some() {
                return Ok(dropped);
            }
        }
        Ok(pending.last().map(|unchecked| unchecked[0][0]))
    }

    /// Decodes the message with invalid values at these nodes. Returns no structure if that fails.
    fn probe(&self, nodes: &[usize]) -> Result<(Option<u64>, Failures)> {
        let mut text = String::with_capacity(self.text.len());
        let mut rest = self.text;

        for node in nodes.iter().map(|node| &self.received.nodes[*node]) {
            let (before, value) = rest.split_at(rest.len() - node.place());
            rest = &value[Cursor::new(value).take_value()?.len()..];

            // The replacement has another type than the value, so that it cannot cause the same error.
            let is_list = value.starts_with('[');
            text.extend([
                before,
                if is_list { r#"{"$bytes":"/w=="}"# } else { r#"[{"$bytes":"/w=="},true]"# },
            ]);
        }
        text += rest;

        let mut space = Vec::new();
        let mut source = json::source_with_space(&text, &mut space);
        let observer = Failures::observer();
        let structure = (self.read)(&mut ErasedDeserializer::new(&mut source, text.len()));
        Ok((structure.ok(), observer.finish()))
    }
}

/// Whether a value contains a struct with `flatten`.
struct HasFlatten(bool);

impl Sink for HasFlatten {
    fn write(&mut self, event: Event<'_>) {
        self.0 |= matches!(event, Event::Map { has_len: false });
    }

    fn is_human_readable(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};
    use serde_json::json;

    use super::*;

    #[derive(Debug, Serialize, Deserialize)]
    struct Item {
        #[serde(flatten)]
        limit: Option<Limit>,
    }

    #[derive(Debug, Serialize, Deserialize)]
    struct Limit {
        #[serde(alias = "limit")]
        max: std::num::NonZeroU32,
    }

    #[test]
    fn an_item_that_reads_an_alias_does_not_hide_one_that_drops_it() {
        let read = |items: serde_json::Value| {
            let mut message = bytes::BytesMut::new();
            named::encode(&items, None, None, &mut message).unwrap();
            decode::<Vec<Item>>(&message, None)
        };

        assert!(read(json!([{"limit": 5}, {"limit": 6}])).unwrap().iter().all(|item| item.limit.is_some()));
        let error = read(json!([{"limit": 5}, {"limit": 0}])).unwrap_err().to_string();
        assert!(error.contains("flattened `Option`"), "{error}");
    }
}

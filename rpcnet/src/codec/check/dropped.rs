//! Finds a value that a flattened `Option` has turned into `None`.
//!
//! serde discards each error inside such an `Option`, and its members then look like the fields of another version. So the members that
//! the decoded value lacks are replaced by invalid values. If that changes only the discarded errors, the `Option` has read them.
//!
//! An enum without a tag does not read an unknown variant, which has the same bytes as an unknown field. Both are refused in an object
//! whose flattened enum has found no variant.

use std::collections::BTreeSet;

use super::{
    abridged::{Abridged, Edit},
    decoded::{Decoded, PartKind},
    received::{Kind, Received},
};
use crate::{
    base::time::Clocks,
    codec::{
        Codec, CodecError,
        any_value::{BoxedValue, ReadBoxed},
        json,
        model::{
            arguments::{Parameters, locate_in_message},
            backtracking,
            budget::WorkBudget,
            erased::{ErasedDeserializer, ErasedSerialize, Event, Sink},
            failures::Failures,
            hash::hash,
        },
        named,
        reader::{Coverage, ReadValue},
    },
};

type Result<T = ()> = std::result::Result<T, CodecError>;

/// Two values that no usual type accepts.
const INVALID_LIST: &str = r#"[{"$bytes":"/w=="},true],"#;
const INVALID_BYTES: &str = r#"{"$bytes":"/w=="},"#;

const DROPPED_VALUE: &str =
    "a flattened `Option` cannot read its content, and would become `None` (upgrade the receiver first)";

const UNKNOWN_VARIANT: &str = "unknown variant or field beside a flattened `Option` that would become `None` (upgrade the receiver \
                               first, or give the enum a `tag`, so that a new field does not look like a new variant)";

/// Decodes a message of the named codec or of JSON.
pub(in crate::codec) fn decode_boxed(
    read: ReadBoxed,
    message: &[u8],
    parameters: Option<Parameters<'_>>,
) -> Result<(BoxedValue, Coverage)> {
    let mut value = None;
    let store: ReadValue<'_> = &mut |deserializer| read(deserializer).map(|decoded| value = Some(decoded));
    let (result, failures) = Failures::observe(|| match Codec::of_message(message) {
        Codec::Named => named::decode_with(message, parameters, store),
        _ => json::decode_with(message, parameters, store),
    });

    let coverage = result?;
    let value = value.expect("a decoding succeeds only if it has read a value");
    if failures.count > 0 {
        check(message, parameters, &*value, read)?;
    }
    Ok((value, coverage))
}

/// [`decode_boxed`] for a known type.
#[cfg(any(test, fuzzing))]
pub(crate) fn decode<T: serde::Serialize + serde::de::DeserializeOwned + 'static>(
    message: &[u8],
    parameters: Option<Parameters<'_>>,
) -> Result<T> {
    use crate::codec::any_value::{read_boxed, unbox};

    unbox(decode_boxed(read_boxed::<T>, message, parameters).map(|(value, _)| value))
}

fn check(
    message: &[u8],
    parameters: Option<Parameters<'_>>,
    value: &dyn ErasedSerialize,
    read: ReadBoxed,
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

    let (decoded, mut lacking) = (&Decoded::of(value), Lacking::default());
    lacking.collect(received, decoded, Received::ROOT, 0);
    if lacking.values.is_empty() {
        return Ok(());
    }
    lacking.values.sort_unstable();

    let work = WorkBudget::for_message_len(text.len());
    let mut search = Search { text, received, decoded, read, work };
    backtracking::limit(text.len(), Clocks::SYSTEM, || {
        let Some((node, reason)) = search.find(&lacking)? else { return Ok(()) };
        let names = parameters.map(|parameters| parameters.names);

        let error = CodecError::new(reason);
        let error = if reason == UNKNOWN_VARIANT { error.into_unknown_field() } else { error };
        Err(locate_in_message(names, &received.positions(node), error))
    })
}

/// The members of a message that its flattened structs lack.
#[derive(Default)]
struct Lacking {
    values: Vec<usize>,
    /// The first object of each class. The objects of a class have the same type, and write and lack the same names.
    objects: Vec<Object>,
    classes: BTreeSet<u64>,
}

/// A flattened struct that lacks some members.
struct Object {
    node: usize,
    part: usize,
    lacking: Vec<usize>,
}

impl Lacking {
    fn collect(
        &mut self,
        received: &Received<'_>,
        decoded: &Decoded,
        node: usize,
        part: usize,
    ) -> Option<()> {
        let written = decoded.parts.get(part)?;

        if received.nodes[node].kind == Kind::Array {
            for (element, part) in received.children(node).zip(decoded.pair_elements(received, node, part)?) {
                part.and_then(|part| self.collect(received, decoded, element, part));
            }
        } else if received.nodes[node].kind == Kind::Object {
            let members = received.entries(node);
            let (keys, _) = decoded.pair_members(received, members.iter().copied(), part)?;
            let (mut lacking, mut names) = (Vec::new(), 0);

            for ((key, value), written_key) in members.into_iter().zip(keys) {
                if let Some(written_key) = written_key {
                    self.collect(received, decoded, value, decoded.value_of(written_key));
                } else if written.kind == PartKind::Flattened {
                    lacking.push(value);
                    names = hash((names, received.nodes[key].content));
                }
            }

            self.values.extend(&lacking);
            if !lacking.is_empty() && self.classes.insert(hash((decoded.signature(part), names))) {
                self.objects.push(Object { node, part, lacking });
            }
        }
        Some(())
    }
}

struct Search<'s> {
    text: &'s str,
    received: &'s Received<'s>,
    decoded: &'s Decoded,
    read: ReadBoxed,
    work: WorkBudget,
}

/// The whole or the abridged message, and its outcome without a change.
struct Scope {
    abridged: Abridged,
    structure: Option<u64>,
    failures: Failures,
}

impl Search<'_> {
    /// Returns a value that is lost, and the reason.
    fn find(&mut self, lacking: &Lacking) -> Result<Option<(usize, &'static str)>> {
        let (whole, _) = self.read_scope(Abridged::default())?;

        // The fields of a newer version need only this one probe.
        let are_ignored = self.invalidate(&whole, &lacking.values)? == (false, false);
        if are_ignored && whole.failures.unmatched.is_empty() {
            return Ok(None);
        }

        for object in &lacking.objects {
            let abridged = self.abridge(object)?;
            let scope = abridged.as_ref().unwrap_or(&whole);

            let mut pending = vec![&object.lacking[..]];
            let mut unknown = None;
            while let Some(values) = pending.pop() {
                match if are_ignored { (false, false) } else { self.invalidate(scope, values)? } {
                    (false, false) => unknown = unknown.or(Some(values[0])),
                    (false, true) if values.len() == 1 => return Ok(Some((values[0], DROPPED_VALUE))),
                    _ if values.len() == 1 => {}
                    _ => pending.extend(values.chunks(values.len().div_ceil(2)).rev()),
                }
            }

            if let Some(value) = unknown
                && self.lacks_variant(scope, object.node)?
            {
                return Ok(Some((value, UNKNOWN_VARIANT)));
            }
        }
        Ok(None)
    }

    /// Returns a shorter message in which the same type reads `object`.
    fn abridge(&mut self, object: &Object) -> Result<Option<Scope>> {
        // All members must remain, also if they are the pairs of a `$map`.
        let value = object.lacking[0];
        let containers = self.received.ancestors(value).skip(1).take_while(|node| *node >= object.node);
        let containers = Vec::from_iter(containers);
        let Some(abridged) = Abridged::around(self.received, value, &|node| !containers.contains(&node))
        else {
            return Ok(None);
        };

        let (scope, decoded) = self.read_scope(abridged)?;
        Ok(decoded
            .is_some_and(|abridged| self.decoded.has_same_object(&abridged, object.part))
            .then_some(scope))
    }

    fn read_scope(&mut self, abridged: Abridged) -> Result<(Scope, Option<Decoded>)> {
        let (decoded, failures) = self.probe(&abridged, &[])?;
        Ok((Scope { abridged, structure: decoded.as_ref().map(Decoded::structure), failures }, decoded))
    }

    /// Replaces values by invalid ones. Returns whether that changes the result, and whether it changes the errors.
    ///
    /// Another result shows that it contains one of the values, under an alias or in a field that it does not write.
    fn invalidate(&mut self, scope: &Scope, values: &[usize]) -> Result<(bool, bool)> {
        let edits = values.iter().map(|value| &self.received.nodes[*value]).map(|value| {
            // The replacement has another type than the value, so that it cannot cause the same error.
            let is_list = matches!(value.kind, Kind::Array | Kind::Opaque);
            let text = if is_list { INVALID_BYTES } else { INVALID_LIST };
            Edit { from: value.place(), to: value.place_after(), text }
        });

        let (decoded, failures) = self.probe(&scope.abridged, &Vec::from_iter(edits))?;
        Ok((
            decoded.as_ref().map(Decoded::structure) != scope.structure,
            failures.digest != scope.failures.digest,
        ))
    }

    /// Returns whether a flattened enum of this object has found none of its variants.
    ///
    /// serde reads the flattened fields after the last member. So their errors are those between an invalid last key, and an invalid
    /// value behind the object.
    fn lacks_variant(&mut self, scope: &Scope, object: usize) -> Result<bool> {
        if scope.failures.unmatched.is_empty() {
            return Ok(false);
        }

        let (received, nodes) = (self.received, &self.received.nodes);
        let last = received.children(object).last().unwrap_or(object);
        let invalid_key = Edit::insert(nodes[last].place_after(), ",[]:0");

        // serde rejects a second member beside a variant before it reads the content. The value is then added further outside.
        for outer in received.ancestors(object) {
            let key = received.key_of(outer).map_or("", |key| {
                &self.text[self.text.len() - nodes[key].place()..self.text.len() - nodes[key].place_after()]
            });
            let invalid_value = [",", key, INVALID_LIST].concat();
            let end = Edit::insert(nodes[outer].place_after(), &invalid_value);

            let (_, before) = self.probe(&scope.abridged, &[invalid_key, end])?;
            let (_, after) = self.probe(&scope.abridged, &[end])?;
            if before.digest == after.digest {
                continue;
            }

            for (id, unmatched) in &after.unmatched {
                if before.unmatched.get(id).is_some_and(|earlier| earlier.count >= unmatched.count) {
                    continue;
                }

                // An `untagged` enum can also be the value of a flattened field. It then does not see a further member.
                let member = format!("{:?}:{INVALID_LIST}", unmatched.missing.unwrap_or("?"));
                let start = Edit::insert(nodes[object + 1].place(), &member);
                if !unmatched.is_untagged
                    || self.probe(&scope.abridged, &[start, end])?.1.digest != after.digest
                {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        Ok(true)
    }

    /// Decodes the message with these edits. Returns no value if that fails.
    fn probe(&mut self, abridged: &Abridged, edits: &[Edit<'_>]) -> Result<(Option<Decoded>, Failures)> {
        let edits = edits.iter().map(|edit| Edit {
            from: abridged.place_of(edit.from),
            to: abridged.place_of(edit.to),
            ..*edit
        });
        let text = Edit::apply(&abridged.text(self.text), edits);
        self.work.spend(text.len() + WorkBudget::PER_PASS)?;

        let mut space = Vec::new();
        let mut source = json::source_with_space(&text, &mut space);
        let mut deserializer = ErasedDeserializer::new(&mut source, text.len().max(self.text.len()));
        Ok(Failures::observe(|| (self.read)(&mut deserializer).ok().map(|value| Decoded::of(&*value))))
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
mod tests;

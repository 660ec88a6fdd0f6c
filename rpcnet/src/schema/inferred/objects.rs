//! Infers the fields of an object, and the variants of an enum with `tag`.

use serde_json::json;

use super::{
    Inference,
    examples::{Example, Hole, Members, Wanted},
    variant_keys,
    written::{Kind, Written},
};
use crate::schema::{Definition, Field, Presence, Variant, types::Role};

impl Inference<'_> {
    /// `tags` are the members that select the variants of this object.
    pub(super) fn define_object(&mut self, hole: &Hole, example: Example, tags: &Members) -> Definition {
        let mut fields: Vec<Field> = Vec::new();

        for (index, Example { sent, written }) in self.extend(hole, example).iter().rev().enumerate() {
            let members = sent.as_object().cloned().unwrap_or_default();
            let own_fields = || written.fields().filter(|field| !tags.contains_key(&field.name));
            if index == 0
                && let Some(tag) = own_fields().find(|field| matches!(field.kind, Kind::Tag(_)))
            {
                return self.define_tagged(hole, members, &tag.name, tags);
            }

            let is_untagged = !written.is_map || self.has_untagged_part(hole, &members);
            for field in own_fields() {
                if fields.iter().any(|known| known.name == field.name) {
                    continue;
                }

                let mut others = members.clone();
                let without = others.remove(&field.name).map(|_| self.examples.read(hole, &others.into()).0);
                let presence =
                    if matches!(without, Some(None)) { Presence::Required } else { Presence::Optional };
                let role = without.flatten().filter(|rest| !rest.has_field(&field.name)).map(|rest| {
                    let lost =
                        written.fields().map(|field| field.name.clone()).filter(|name| !rest.has_field(name));
                    if is_untagged { Role::SelectsVariant } else { Role::RequiredWith(lost.collect()) }
                });

                fields.push(Field {
                    name: field.name.clone(),
                    aliases: Vec::new(),
                    value: self.describe(&hole.member(&members, &field.name)),
                    presence,
                    may_be_omitted: field.kind == Kind::Skipped,
                    role,
                });
            }
        }
        Definition::Struct { fields, rejects_unknown: false }
    }

    /// Returns the example, and those with more and more members. A flattened `Option` or an earlier variant of an `untagged` enum
    /// writes its fields only if none of them is missing.
    fn extend(&mut self, hole: &Hole, example: Example) -> Vec<Example> {
        let mut examples = vec![example];
        while let Some(last) = examples.last()
            && self.examples.read(hole, &last.sent).1.iter().any(Option::is_some)
            && let Some(members) = last.sent.as_object()
        {
            let is_new = |field: &Written| examples.iter().all(|known| !known.written.has_field(&field.name));
            // A variant that shares no member with the example is a form of its own.
            let shares = |written: &Written| {
                let mut required =
                    examples[0].sent.as_object().into_iter().flat_map(Members::keys).peekable();
                required.peek().is_none() || required.any(|name| written.has_field(name))
            };
            let wanted = Wanted {
                members,
                error: None,
                test: &|written| written.fields().any(is_new) && shares(written),
            };
            let Some(larger) = self.examples.find(hole, Some(&wanted)) else { break };
            examples.push(larger);
        }
        examples
    }

    /// An `untagged` enum reports a missing field with a further error, which names no field.
    fn has_untagged_part(&mut self, hole: &Hole, members: &Members) -> bool {
        let mut count_unnamed = |members: Members| {
            self.examples.read(hole, &members.into()).1.iter().filter(|error| error.is_none()).count()
        };

        let complete = count_unnamed(members.clone());
        members.keys().any(|name| {
            let mut others = members.clone();
            others.remove(name);
            count_unnamed(others) > complete
        })
    }

    fn define_tagged(&mut self, hole: &Hole, mut members: Members, tag: &str, tags: &Members) -> Definition {
        members.insert(tag.to_owned(), json!("?"));
        let (unknown, errors) = self.examples.read(hole, &members.into());
        let mut variants: Vec<Variant> = Vec::new();

        for key in variant_keys(&errors) {
            // With `content`, the tag is an enum itself.
            let found = [json!({"$map": [[key, null]]}), key.clone()].into_iter().find_map(|value| {
                let mut members = tags.clone();
                members.insert(tag.to_owned(), value);
                let wanted =
                    Wanted { members: &members, error: None, test: &|written| written.tag(tag).is_some() };
                let example = self.examples.find(hole, Some(&wanted))?;
                Some((example.written.tag(tag)?.clone(), example, members))
            });
            let Some((variant, example, tags)) = found else { continue };

            let name = format!("{tag}={variant}");
            if variants.iter().all(|variant| variant.name != name) {
                let content = self.define_object(hole, example, &tags);
                variants.push(self.variant(&name, &variant, content));
            } else if key.is_number() {
                break;
            }
        }
        Definition::Enum { variants, accepts_unknown: unknown.is_some() }
    }
}

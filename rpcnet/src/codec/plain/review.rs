//! Follows a request and its decoded value together, to check the values that the lexer has [marked](Mark).
//!
//! The `Serialize` of the value shows the type of most nodes: that a member is a field, or that a string is base64. The others are
//! aliases, fields that are never written, and misspellings. A [`Probe`] decides about them, once per site. Nothing is accepted without
//! one of the two.

use std::collections::BTreeMap;

use super::{
    Result,
    lexer::{Form, Mark, POISON, Probe, Replacement, UNKNOWN_NAME, UNKNOWN_TAG},
    passes::{Pass, Passes},
    probes::Probes,
    scalar,
};
use crate::codec::{
    CodecError,
    check::{
        decoded::{Decoded, PartKind},
        received::{Kind, Received},
    },
    json,
    model::{arguments::unknown_name, hash::hash},
};

/// The number of children up to which a container that is not written can be a struct or a tuple, without a probe.
const FIELDS_MAX: usize = 16;

/// The results of the probes, by site and question. The name is that of the field which has read a member.
pub(super) type Answers = BTreeMap<u64, (bool, Option<&'static str>)>;

/// Identifies the position of a node in the type. Nodes with the same site are read by the same code.
#[derive(Clone, Copy, Default)]
struct Site {
    /// The container's type and variant, the field, and the type of the node.
    own: u64,
    /// Also the same for the container. A whole path would give a recursive type as many sites as nodes.
    id: u64,
}

/// The site of the integer fields of all variants with a tag. No other variant can accept them as strings.
pub(super) const TAGGED_INTEGER: u64 = 1;

#[derive(Hash)]
enum Step {
    Field(u64),
    Index(usize),
    Key,
    /// An element of a list, or a value of a map.
    Any,
    /// Each field that is an integer type. They all reject the same values.
    Integer,
}

/// The possible findings of a probe about a node.
#[derive(Hash)]
enum Question {
    Read,
    Map,
    Tag,
    Bytes,
    Decimal,
    AnyJson,
}

pub(super) struct Review<'r, 'p> {
    probes: Probes<'r, 'p>,
    pass: &'r Pass,
    received: &'r Received<'r>,
    decoded: &'r Decoded,
    answers: &'r mut Answers,
    /// Whether each node or one of its descendants has to be visited.
    is_relevant: Vec<bool>,
    purpose: Purpose<'r>,
}

enum Purpose<'p> {
    /// Collects the site of each converted node.
    Sites(&'p mut [u64]),
    /// Rejects changed values, and collects the places of the strings that are base64.
    Check(&'p mut Vec<usize>),
    /// Rejects only the ignored members that are not `null`. The JSON has tags.
    Fields,
}

/// Returns the site of each converted node, and 0 for the others.
pub(super) fn sites(
    passes: &mut Passes<'_>,
    pass: &Pass,
    received: &Received<'_>,
    answers: &mut Answers,
) -> Result<Vec<u64>> {
    let mut sites = vec![0; received.nodes.len()];
    Review::run(passes, pass, received, answers, Purpose::Sites(&mut sites)).map(|()| sites)
}

/// Returns an error for the first member that the types have ignored, or number that they have rounded. Otherwise returns the places of
/// the strings that are base64.
pub(super) fn check(
    passes: &mut Passes<'_>,
    pass: &Pass,
    received: &Received<'_>,
    answers: &mut Answers,
) -> Result<Vec<usize>> {
    let mut base64 = Vec::new();
    Review::run(passes, pass, received, answers, Purpose::Check(&mut base64)).map(|()| base64)
}

/// Returns an error for the first member with a value that the types have ignored in JSON with tags.
pub(super) fn check_fields(passes: &mut Passes<'_>, pass: &Pass, received: &Received<'_>) -> Result {
    Review::run(passes, pass, received, &mut Answers::new(), Purpose::Fields)
}

impl Review<'_, '_> {
    fn run(
        passes: &mut Passes<'_>,
        pass: &Pass,
        received: &Received<'_>,
        answers: &mut Answers,
        purpose: Purpose<'_>,
    ) -> Result {
        let mut is_relevant = vec![false; received.nodes.len()];
        for node in (0..is_relevant.len()).rev() {
            let place = received.nodes[node].place();
            is_relevant[node] |= match purpose {
                Purpose::Sites(_) => {
                    pass.observed.mark(place) == Mark::Hidden && passes.form(place) == Form::Converted
                }
                Purpose::Check(_) | Purpose::Fields => pass.observed.mark(place) != Mark::None,
            };
            if let Some(parent) = received.parent(node) {
                is_relevant[parent] |= is_relevant[node];
            }
        }

        let decoded = &Decoded::of(passes.target.value(false));
        let probes = Probes::new(passes, pass, received, decoded);
        let mut review = Review { probes, pass, received, decoded, answers, is_relevant, purpose };
        review.visit(Received::ROOT, decoded.root(), Site::default())
    }

    fn mark(&self, node: usize) -> Mark {
        self.pass.observed.mark(self.received.nodes[node].place())
    }

    /// Visits a child of the container `outer`, whose type is `identity`.
    fn visit_child(
        &mut self,
        node: usize,
        part: Option<usize>,
        (outer, identity): (Site, u64),
        step: Step,
    ) -> Result {
        let sent = &self.received.nodes[node];
        if !self.is_relevant[node] || matches!(sent.kind, Kind::Null | Kind::Bool) {
            return Ok(());
        }

        // A part with another content does not show the type: it can be redacted, left out, or belong to another element of a set.
        let part = part.filter(|part| {
            let written = &self.decoded.parts[*part];
            written.content == sent.content
                || !matches!(sent.kind, Kind::String | Kind::Number)
                || matches!(
                    written.kind,
                    PartKind::Integer | PartKind::Float | PartKind::Infinity | PartKind::Tag
                )
        });

        let site = match part.map(|part| &self.decoded.parts[part]) {
            Some(written) => {
                let is_integer = written.kind == PartKind::Integer && !matches!(step, Step::Key);
                let own = if is_integer {
                    hash((identity, Step::Integer))
                } else {
                    hash((identity, step, written.identity))
                };
                Site { own, id: hash((outer.own, own)) }
            }
            None => {
                let id = hash((outer.id, identity, step, sent.kind));
                Site { own: id, id }
            }
        };
        self.visit(node, part, site)
    }

    fn visit(&mut self, node: usize, part: Option<usize>, site: Site) -> Result {
        let (kind, place) = (self.received.nodes[node].kind, self.received.nodes[node].place());
        let written = part.map(|part| self.decoded.parts[part].kind);
        let is_converted =
            self.mark(node) == Mark::Hidden && self.probes.passes.form(place) == Form::Converted;

        if let Purpose::Sites(sites) = &mut self.purpose
            && is_converted
            && (kind, written) != (Kind::Number, Some(PartKind::Float))
        {
            sites[node] = site.id;
        }

        let has_tags = matches!(self.purpose, Purpose::Fields);
        match kind {
            Kind::Object if has_tags && self.received.tag_of(node).is_some() => {
                self.visit_tagged(node, part, site)
            }
            Kind::Array | Kind::Object if part.is_none() && self.is_any_json(node, site)? => Ok(()),
            Kind::Array => self.visit_array(node, part, site),
            Kind::Object => self.visit_object(node, part, site),
            Kind::Key if node + 1 < self.received.end(node) && self.is_relevant[node + 1] => {
                self.visit(node + 1, part, Site { id: hash(site.id), ..site })
            }
            _ if is_converted || !matches!(self.purpose, Purpose::Check(_)) => Ok(()),
            Kind::String | Kind::Key => self.check_string(node, written, site),
            Kind::Number => self.check_number(node, written, site),
            Kind::Null | Kind::Bool | Kind::Opaque => Ok(()),
        }
    }

    fn check_string(&mut self, node: usize, written: Option<PartKind>, site: Site) -> Result {
        // An empty string is also empty as bytes.
        if self.mark(node) != Mark::Hidden || self.received.nodes[node].text.is_empty() {
            return Ok(());
        }

        let is_bytes = match written {
            Some(kind) => kind == PartKind::Bytes,
            // A tag with `#[serde(other)]` also accepts any bytes, and a `Value` any list.
            None => self.ask(Question::Bytes, site.id, |this| {
                Ok(this.accepts(node, Replacement::Binary)? && this.accepts(node, Replacement::EmptyList)?)
            })?,
        };
        if is_bytes && let Purpose::Check(base64) = &mut self.purpose {
            base64.push(self.received.nodes[node].place());
        }
        Ok(())
    }

    /// A type that writes a string, such as a decimal, can store more digits than the float through which it gets a number.
    fn check_number(&mut self, node: usize, written: Option<PartKind>, site: Site) -> Result {
        let text = self.received.nodes[node].text;
        if written == Some(PartKind::Infinity) && text.parse().is_ok_and(f32::is_infinite) {
            return Err(self.probes.passes.error_at(self.received, node, scalar::too_large(text)));
        }
        if written.is_some_and(|kind| kind != PartKind::Text) || !scalar::is_rounded(text) {
            return Ok(());
        }

        let is_decimal = written.is_some()
            || self.ask(Question::Decimal, site.id, |this| {
                Ok(this.accepts(node, Replacement::Text("1"))?
                    && !this.accepts(node, Replacement::EmptyList)?)
            })?;
        if is_decimal {
            let error =
                CodecError::new(format_args!("the number {text:.64} would be rounded (send it as a string)"));
            return Err(self.probes.passes.error_at(self.received, node, error));
        }
        Ok(())
    }

    fn visit_array(&mut self, array: usize, part: Option<usize>, site: Site) -> Result {
        let (received, decoded) = (self.received, self.decoded);
        let parts = part.and_then(|part| decoded.pair_elements(received, array, part));
        let written = part.filter(|_| parts.is_some()).map(|part| &decoded.parts[part]);

        let is_tuple = match written {
            Some(written) => written.kind == PartKind::Tuple,
            None => received.children(array).nth(FIELDS_MAX).is_none(),
        };
        let outer = (site, written.map_or(0, |written| written.identity));

        for (index, element) in received.children(array).enumerate() {
            let step = if is_tuple { Step::Index(index) } else { Step::Any };
            self.visit_child(element, parts.as_ref().and_then(|parts| parts[index]), outer, step)?;
        }
        Ok(())
    }

    fn visit_object(&mut self, object: usize, part: Option<usize>, site: Site) -> Result {
        let (received, decoded) = (self.received, self.decoded);
        let paired = part
            .and_then(|part| Some((part, decoded.pair_members(received, received.members(object), part)?)));
        let Some((part, (keys, mut unpaired))) = paired else {
            return self.visit_unwritten_object(object, site);
        };

        let written = &decoded.parts[part];
        let outer = (site, written.identity);
        // A map can write a key in another way.
        let is_map = written.kind == PartKind::Map && decoded.fields(part).nth(1).is_none();
        let mut written_names = None;
        // A member can be the alias of a flattened variant only if the message lacks a name that the value writes.
        let may_be_variant = written.kind == PartKind::Flattened && !unpaired.is_empty();

        for ((key, value), mut written_key) in received.members(object).zip(keys) {
            let name = received.nodes[key].content;
            let is_field = match written_key {
                Some(key) => decoded.parts[key].kind == PartKind::Name,
                // Only a map accepts a repeated key.
                None => !is_map && !unpaired.was_taken(name),
            };
            let step = || if is_field { Step::Field(name) } else { Step::Any };

            if written_key.is_none() {
                let site = hash((written.identity, step(), may_be_variant));
                let field = self.check_member(key, site, Some(part), may_be_variant)?.filter(|_| is_field);
                written_key = field.and_then(|field| unpaired.take_field(field));

                // Only the written names show the variant of a flattened enum. All objects have the same fields unless serde has
                // discarded an error. Another empty value is not worth a probe per set of names.
                let can_be_lost =
                    if field.is_some() { self.pass.failures.count > 0 } else { !received.is_empty(value) };
                if written_key.is_none() && written.kind == PartKind::Flattened && can_be_lost {
                    let names = *written_names.get_or_insert_with(|| {
                        // The alias of a variant is read only if no other variant comes before it.
                        let sent = received.members(object).map(|(key, _)| received.nodes[key].content);
                        sent.fold(decoded.signature(part), u64::wrapping_add)
                    });
                    self.check_member(key, hash((site, names)), Some(part), may_be_variant)?;
                }
            }
            if !is_field {
                self.visit_child(key, written_key, outer, Step::Key)?;
            }

            let part = written_key.map(|key| decoded.value_of(key));
            if written.has_tag
                && part.is_some_and(|part| decoded.parts[part].kind == PartKind::Integer)
                && self.is_relevant[value]
            {
                self.visit(value, part, Site { own: 0, id: TAGGED_INTEGER })?;
            } else {
                self.visit_child(value, part, outer, step())?;
            }
        }
        Ok(())
    }

    /// Visits an object with a tag of the JSON codec. Only `$map` can contain a struct.
    fn visit_tagged(&mut self, object: usize, part: Option<usize>, site: Site) -> Result {
        let (received, decoded) = (self.received, self.decoded);
        if received.tag_of(object) != Some(json::MAP_TAG) {
            return Ok(());
        }

        let entries = received.entries(object);
        let paired = part.and_then(|part| decoded.pair_members(received, entries.iter().copied(), part));

        for (index, (key, value)) in entries.into_iter().enumerate() {
            let written_key = paired.as_ref().and_then(|(keys, _)| keys[index]);
            self.visit_child(key, written_key, (site, 0), Step::Key)?;
            self.visit_child(value, written_key.map(|key| decoded.value_of(key)), (site, 0), Step::Any)?;
        }
        Ok(())
    }

    /// Visits an object that the decoded value does not show.
    fn visit_unwritten_object(&mut self, object: usize, site: Site) -> Result {
        let received = self.received;
        let members = received.members(object);

        let is_map = members.clone().nth(FIELDS_MAX).is_some()
            && self.ask(Question::Map, site.id, |this| {
                Ok(this.probes.run(Probe::Insert(UNKNOWN_NAME), object, None)?.changes_value)
            })?;

        // The tags select a variant, and so do the names in an `untagged` enum.
        let (mut tags, mut names) = (0_u64, 0_u64);
        for (key, value) in members.clone().filter(|_| !is_map) {
            let name = received.nodes[key].content;
            names = names.wrapping_add(name);
            if received.nodes[value].kind == Kind::String && self.is_tag(value, hash((site.id, name)))? {
                tags = tags.wrapping_add(hash((name, received.nodes[value].content)));
            }
        }

        let variant = if tags == 0 { names } else { tags };
        for (key, value) in members {
            let step = || if is_map { Step::Any } else { Step::Field(received.nodes[key].content) };
            self.check_member(key, hash((site.id, variant, step())), None, false)?;

            // The name of a field stays text, because a struct accepts no list as a key.
            let outer = (site, tags);
            if is_map || self.probes.passes.form(received.nodes[key].place()) == Form::Converted {
                self.visit_child(key, None, outer, Step::Key)?;
            } else if matches!(self.purpose, Purpose::Check(_)) {
                self.check_string(key, None, Site { own: 0, id: hash((site.id, tags, Step::Key)) })?;
            }
            self.visit_child(value, None, outer, step())?;
        }
        Ok(())
    }

    /// Returns an error if the types ignore a member that `part` lacks. Returns the name of its field if it is an alias.
    fn check_member(
        &mut self,
        key: usize,
        site: u64,
        part: Option<usize>,
        may_be_variant: bool,
    ) -> Result<Option<&'static str>> {
        let value = self.received.end(key);
        let is_checked = match self.purpose {
            Purpose::Sites(_) => false,
            Purpose::Check(_) => true,
            Purpose::Fields => self.received.nodes[value].kind != Kind::Null,
        };
        let has_content = self.received.end(value) > value + 1;

        let (is_read, field) = match self.mark(value) {
            Mark::Ignored => (false, None),
            _ if !self.is_relevant[value] || !is_checked && !has_content => (true, None),
            _ => match self.answers.get(&hash((Question::Read, site))) {
                Some(answer) => *answer,
                None => {
                    let answer = self.is_read(key, part, may_be_variant)?;
                    *self.answers.entry(hash((Question::Read, site))).or_insert(answer)
                }
            },
        };
        if is_read || !is_checked {
            return Ok(field);
        }

        // A flattened `Option` has read the member if the errors that it discards depend on it.
        let is_flattened = part.is_some_and(|part| self.decoded.parts[part].kind == PartKind::Flattened);
        let error =
            if is_flattened && (field.is_some() || self.probes.run(POISON, value, part)?.changes_failures) {
                CodecError::new("a field of the flattened value that contains this one is missing or invalid")
            } else {
                let known = part.into_iter().flat_map(|part| self.decoded.fields(part));
                unknown_name("field", self.received.nodes[key].text, known)
            };
        Err(self.probes.passes.error_at(self.received, key, error))
    }

    /// Returns whether the value contains a member, and the name of its field if an error shows it.
    fn is_read(
        &mut self,
        key: usize,
        part: Option<usize>,
        may_be_variant: bool,
    ) -> Result<(bool, Option<&'static str>)> {
        let mut effect = self.probes.run(Probe::Repeat, key, part)?;

        // A flattened map can have read the copy, after a flattened `Option` has discarded the member.
        let is_copy_read = effect.changes_value && effect.duplicate.is_none() && self.pass.failures.count > 0;
        // A flattened enum reads only the first member with the name of a variant, such as an alias.
        let is_copy_ignored = may_be_variant && !effect.changes_value;

        if is_copy_read || is_copy_ignored {
            effect = self.probes.run(POISON, self.received.end(key), part)?;
        }
        Ok((effect.changes_value, effect.duplicate))
    }

    fn ask(
        &mut self,
        question: Question,
        site: u64,
        probe: impl FnOnce(&mut Self) -> Result<bool>,
    ) -> Result<bool> {
        let id = hash((question, site));
        if let Some((answer, _)) = self.answers.get(&id) {
            return Ok(*answer);
        }

        let answer = probe(self)?;
        self.answers.insert(id, (answer, None));
        Ok(answer)
    }

    /// Returns whether a large container is read as a `Value`, which keeps all its content. Each name in it would need its own probes.
    fn is_any_json(&mut self, node: usize, site: Site) -> Result<bool> {
        if self.received.end(node) - node <= FIELDS_MAX {
            return Ok(false);
        }

        self.ask(Question::AnyJson, site.id, |this| {
            Ok(this.accepts(node, Replacement::Text(UNKNOWN_NAME))?
                && this.accepts(node, Replacement::EmptyList)?
                && !this.accepts(node, Replacement::Binary)?)
        })
    }

    fn is_tag(&mut self, node: usize, site: u64) -> Result<bool> {
        self.ask(Question::Tag, site, |this| Ok(this.probes.run(UNKNOWN_TAG, node, None)?.is_unknown_variant))
    }

    fn accepts(&mut self, node: usize, replacement: Replacement) -> Result<bool> {
        Ok(self.probes.run(Probe::Replace(replacement), node, None)?.is_accepted)
    }
}

//! Finds the values in serde's buffers that their types need in [another form](Form::Converted).
//!
//! A decoding stops at the first value that its type rejects. One pass per value would take quadratic time, so values are converted in
//! groups, and a group is converted only if it has a *witness*: a value that was rejected as it is written.
//!
//! 1. The [search](Conversions::search) finds any conversions with which the message can be decoded. It starts with one group per kind
//!    of conversion, and splits a group if a type rejects one of its converted values.
//! 2. The decoded value shows the site of each conversion: its Rust type, variant and field. The sites
//!    [become the groups](Conversions::narrow). So a `Value` or an `untagged` enum keeps a string that it accepts.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use super::{
    Result,
    lexer::{Form, Mark, POISON},
    passes::{Pass, Passes},
    probes::Probes,
    review::TAGGED_INTEGER,
    scalar,
};
use crate::codec::{
    check::{
        decoded::Decoded,
        received::{Kind, Received},
    },
    model::{
        erased::{AnyVisitor, Hint, Token},
        failures::{Failure, Found},
        hash::hash,
    },
};

/// The number of containers around a value whose names and tags can split a group.
const LEVELS_MAX: usize = 6;

/// The number of members per object, and the number of strings among them, that can be its tag.
const MEMBERS_MAX: usize = 32;
const STRINGS_MAX: usize = 8;

/// The number of different values of a feature that are counted.
const FEATURE_VALUES_MAX: usize = 64;

/// The work of reading one feature of one value.
const WORK_PER_FEATURE: usize = 4;

pub(super) struct Conversions<'r> {
    received: &'r Received<'r>,
    /// The values that have another form, in the order of their nodes.
    candidates: Vec<Candidate>,
    witnesses: Vec<Witness>,
    /// Whether the members with these names are tags, as far as a split has needed it.
    is_tag: BTreeMap<u64, bool>,
    is_split_by_name: bool,
}

#[derive(Clone, Copy)]
struct Candidate {
    node: usize,
    group: u64,
}

#[derive(Clone, Copy)]
struct Witness {
    node: usize,
    /// False if the error did not identify the value, or if an `untagged` enum can have accepted it as another variant.
    is_certain: bool,
}

/// A property of a value on which its type can depend.
#[derive(Clone, Copy, PartialEq)]
enum Feature {
    /// The variant of the innermost enum with a tag, and its field that contains the value.
    Field,
    /// The number of containers around the value inside this field.
    Depth,
    /// The name or index in one of them. The number counts the containers from the value outwards.
    Step(usize),
    /// Differs for all values.
    Node,
}

impl<'r> Conversions<'r> {
    pub(super) fn new(received: &'r Received<'r>) -> Self {
        let candidate = |node: usize| {
            let converted = found(received, node, Form::Converted)?;
            let is_large = scalar::large_integer(received.nodes[node].text).is_some();
            let group = hash((received.nodes[node].kind, std::mem::discriminant(&converted), is_large));
            Some(Candidate { node, group })
        };
        Self {
            received,
            candidates: (0..received.nodes.len()).filter_map(candidate).collect(),
            witnesses: Vec::new(),
            is_tag: BTreeMap::new(),
            is_split_by_name: false,
        }
    }

    /// Converts values that a flattened `Option` has [discarded](find_discarded), and those in fields of the same names.
    pub(super) fn start_with(&mut self, passes: &mut Passes<'_>, discarded: &[usize]) -> Result<Pass> {
        let received = self.received;
        let name = |node: usize| {
            received
                .ancestors(node)
                .skip(usize::from(received.nodes[node].kind == Kind::Key))
                .find_map(|node| received.key_of(node))
                .map(|key| received.nodes[key].content)
        };
        let names = BTreeSet::from_iter(discarded.iter().map(|node| name(*node)));

        for candidate in self.candidates.iter_mut().filter(|candidate| names.contains(&name(candidate.node)))
        {
            candidate.group = hash((candidate.group, name(candidate.node)));
        }
        self.witnesses.extend(discarded.iter().map(|node| Witness { node: *node, is_certain: true }));

        self.apply(passes);
        passes.read()
    }

    /// Repeats a failed pass for as long as its error can come from the form of a value. Returns the last pass.
    pub(super) fn search(&mut self, passes: &mut Passes<'_>, mut pass: Pass) -> Result<Pass> {
        while pass.error.is_some() && (self.learn(passes, &pass)? || self.split_by_name()) {
            self.apply(passes);
            pass = passes.read()?;
        }
        Ok(pass)
    }

    /// Keeps only the conversions that the types need. `sites` has the site of each node that can need one, and otherwise 0.
    pub(super) fn narrow(&mut self, passes: &mut Passes<'_>, pass: Pass, sites: &[u64]) -> Result<Pass> {
        let converted = self.converted_groups();
        self.candidates.retain(|candidate| {
            converted.contains(&candidate.group) && sites[candidate.node] != TAGGED_INTEGER
        });
        self.candidates.iter_mut().for_each(|candidate| candidate.group = sites[candidate.node]);
        self.is_split_by_name = true;
        self.witnesses.retain(|witness| witness.is_certain && sites[witness.node] != 0);

        let converted = self.converted_groups();
        let is_hidden = |candidate: &&Candidate| self.is_hidden(&pass, candidate.node);
        if self.candidates.iter().filter(is_hidden).all(|candidate| converted.contains(&candidate.group)) {
            return Ok(pass);
        }

        self.apply(passes);
        self.candidates.retain(|candidate| candidate.group != 0);
        let first = passes.read()?;
        let mut pass = self.search(passes, first)?;

        // A witness that the search needed last is certain.
        for index in (0..self.witnesses.len().saturating_sub(1)).rev() {
            if pass.error.is_none() && !self.witnesses[index].is_certain {
                let witness = self.witnesses.remove(index);
                self.apply(passes);

                match passes.read()? {
                    trial if trial.error.is_none() => pass = trial,
                    _ => self.witnesses.insert(index, witness),
                }
            }
        }
        self.apply(passes);
        Ok(pass)
    }

    fn group_of(&self, node: usize) -> Option<u64> {
        let index = self.candidates.binary_search_by_key(&node, |candidate| candidate.node).ok()?;
        Some(self.candidates[index].group)
    }

    fn converted_groups(&self) -> BTreeSet<u64> {
        self.witnesses.iter().filter_map(|witness| self.group_of(witness.node)).collect()
    }

    fn is_hidden(&self, pass: &Pass, node: usize) -> bool {
        pass.observed.mark(self.received.nodes[node].place()) == Mark::Hidden
    }

    fn apply(&self, passes: &mut Passes<'_>) {
        let converted = self.converted_groups();
        for Candidate { node, group } in &self.candidates {
            let form = if converted.contains(group) { Form::Converted } else { Form::AsWritten };
            passes.set_form(self.received.nodes[*node].place(), form);
        }
    }

    /// Adds a witness, or splits a group. Returns false if the failure has another cause.
    fn learn(&mut self, passes: &mut Passes<'_>, pass: &Pass) -> Result<bool> {
        let recent = &pass.failures.recent;
        let is_direct = recent.front() != Some(&Failure::Custom);

        for failure in recent.iter().take(if is_direct { 1 } else { recent.len() }) {
            let (Failure::Type(rejected) | Failure::UnknownVariant(rejected, _)) = *failure else { continue };

            if let Found::String { address } = rejected {
                let node =
                    pass.observed.place_of_string(address).and_then(|place| self.received.at_place(place));
                // An integer in place of a name would select a variant by its index.
                let can_help = |node: &usize| {
                    matches!(failure, Failure::Type(_)) || self.received.nodes[*node].text.starts_with('{')
                };
                if let Some(node) = node.filter(|node| self.group_of(*node).is_some()).filter(can_help) {
                    self.witnesses.push(Witness { node, is_certain: is_direct });
                    return Ok(true);
                }
                continue;
            }

            passes.work.spend(self.candidates.len())?;
            let is_rejected = |candidate: &Candidate, form: Form| {
                passes.form(self.received.nodes[candidate.node].place()) == form
                    && self.is_hidden(pass, candidate.node)
                    && found(self.received, candidate.node, form) == Some(rejected)
            };
            if let Some(float) =
                self.candidates.iter().find(|candidate| is_rejected(candidate, Form::AsWritten))
            {
                self.witnesses.push(Witness { node: float.node, is_certain: false });
                return Ok(true);
            }

            let is_witness = |node: usize| self.witnesses.iter().any(|witness| witness.node == node);
            let suspects = self.candidates.iter().filter(|candidate| is_rejected(candidate, Form::Converted));
            let suspects: Vec<_> = suspects.filter(|suspect| !is_witness(suspect.node)).copied().collect();
            if let Some(first) = suspects.first() {
                self.split(passes, first.group, &suspects)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Gives the small integers in strings one group per field, once. A converted value can cause an error that does not name it: a tag
    /// of digits selects a variant by its index. Returns whether fewer values are converted now.
    fn split_by_name(&mut self) -> bool {
        if std::mem::replace(&mut self.is_split_by_name, true) {
            return false;
        }

        let received = self.received;
        let before = self.converted_count();
        for Candidate { node, group } in &mut self.candidates {
            let value = &received.nodes[*node];
            let is_small = value.kind == Kind::String && scalar::large_integer(value.text).is_none();
            let is_in_struct = |object| received.members(object).nth(MEMBERS_MAX).is_none();

            if let Some(key) = received.key_of(*node).filter(|_| is_small)
                && received.parent(*node).is_some_and(is_in_struct)
            {
                *group = hash((*group, received.nodes[key].content));
            }
        }
        self.converted_count() < before
    }

    fn converted_count(&self) -> usize {
        let converted = self.converted_groups();
        self.candidates.iter().filter(|candidate| converted.contains(&candidate.group)).count()
    }

    /// Moves a suspect out of its converted group, with the values that share a feature with it which the witness lacks.
    fn split(&mut self, passes: &mut Passes<'_>, group: u64, suspects: &[Candidate]) -> Result {
        let in_group = |candidates: &[Candidate]| {
            Vec::from_iter(candidates.iter().filter(|other| other.group == group).map(|other| other.node))
        };
        let (members, suspects) = (in_group(&self.candidates), in_group(suspects));
        let witness = self
            .witnesses
            .iter()
            .map(|witness| witness.node)
            .find(|node| self.group_of(*node) == Some(group));
        let witness = witness.expect("a group is converted only if it has a witness");

        // The failed pass has reached the first suspect, but can have stopped before the witness.
        self.find_tags(passes, suspects[0])?;

        // A feature with few values is a part of the type, and one with many is data, such as the key of a map.
        let mut options = Vec::new();
        for feature in [Feature::Field, Feature::Depth].into_iter().chain((0..LEVELS_MAX).map(Feature::Step))
        {
            passes.work.spend((members.len() + suspects.len()) * WORK_PER_FEATURE)?;
            let own = self.value_of(witness, feature);
            let Some(value) =
                suspects.iter().map(|node| self.value_of(*node, feature)).find(|value| *value != own)
            else {
                continue;
            };

            let mut values = BTreeSet::new();
            members.iter().find(|node| {
                values.insert(self.value_of(**node, feature)) && values.len() == FEATURE_VALUES_MAX
            });
            options.push((values.len(), feature, value));
            if feature == Feature::Field {
                break;
            }
        }

        let best = options.into_iter().min_by_key(|(value_count, ..)| *value_count);
        let (_, feature, value) = best.unwrap_or((0, Feature::Node, suspects[0] as u64));

        let new_group = hash((group, value, self.witnesses.len(), members.len()));
        for index in 0..self.candidates.len() {
            let candidate = self.candidates[index];
            if candidate.group == group && self.value_of(candidate.node, feature) == value {
                self.candidates[index].group = new_group;
            }
        }
        Ok(())
    }

    /// Tests the strings around a node, up to the innermost tag.
    fn find_tags(&mut self, passes: &mut Passes<'_>, node: usize) -> Result {
        let received = self.received;
        for child in received.ancestors(node).take(LEVELS_MAX) {
            let is_text = |(_, value): &(usize, usize)| {
                received.nodes[*value].kind == Kind::String && self.group_of(*value).is_none()
            };
            let mut has_tag = false;

            for (key, value) in Vec::from_iter(self.members_beside(child).filter(is_text).take(STRINGS_MAX)) {
                has_tag |= match self.is_tag.entry(received.nodes[key].content) {
                    Entry::Occupied(known) => *known.get(),
                    Entry::Vacant(unknown) => *unknown.insert(passes.is_tag(received.nodes[value].place())?),
                };
            }
            if has_tag {
                break;
            }
        }
        Ok(())
    }

    fn members_beside(&self, child: usize) -> impl Iterator<Item = (usize, usize)> {
        let object = self.received.key_of(child).and(self.received.parent(child));
        let members = object.into_iter().flat_map(|object| self.received.members(object)).take(MEMBERS_MAX);
        members.filter(move |(key, value)| ![*key, *value].contains(&child))
    }

    fn value_of(&self, node: usize, feature: Feature) -> u64 {
        let (received, nodes) = (self.received, &self.received.nodes);
        let step = |child: usize| {
            received.key_of(child).map_or(received.index_of(child) as u64, |key| nodes[key].content)
        };
        let field = |child: usize| {
            let is_tag = |(key, _): &(usize, usize)| self.is_tag.get(&nodes[*key].content) == Some(&true);
            let tags = self.members_beside(child).filter(is_tag).map(|(_, value)| nodes[value].content);
            tags.reduce(u64::wrapping_add).map(|tags| hash((tags, step(child))))
        };

        let mut ancestors = received.ancestors(node).take(LEVELS_MAX);
        let value = match feature {
            Feature::Field => ancestors.find_map(field),
            Feature::Depth => ancestors.position(|child| field(child).is_some()).map(|depth| depth as u64),
            Feature::Step(level) => {
                ancestors.take_while(|child| field(*child).is_none()).nth(level).map(step)
            }
            Feature::Node => Some(node as u64),
        };
        value.unwrap_or(u64::MAX)
    }
}

/// Returns a value with another form that a successful pass has rejected as it is written, and that its result lacks.
pub(super) fn find_discarded(passes: &mut Passes<'_>, received: &Received<'_>, pass: &Pass) -> Option<usize> {
    /// The number of rejected values that are probed. Those of an `untagged` enum are in the result.
    const PROBES_MAX: usize = 4;

    let can_convert = |node: &usize| {
        found(received, *node, Form::Converted).is_some()
            && passes.form(received.nodes[*node].place()) == Form::AsWritten
    };
    let rejected = pass.failures.recent.iter().filter_map(|failure| match *failure {
        Failure::Type(Found::String { address }) => {
            received.at_place(pass.observed.place_of_string(address)?).filter(can_convert)
        }
        Failure::Type(float @ Found::Float { .. }) => (0..received.nodes.len())
            .filter(|node| found(received, *node, Form::AsWritten) == Some(float))
            .rfind(can_convert),
        _ => None,
    });
    let rejected = Vec::from_iter(rejected.take(PROBES_MAX));

    let decoded = (!rejected.is_empty()).then(|| Decoded::of(passes.target.value(false)))?;
    let mut probes = Probes::new(passes, pass, received, &decoded);
    rejected
        .into_iter()
        .find(|node| probes.run(POISON, *node, None).is_ok_and(|effect| !effect.changes_value))
}

/// Returns a node as an error would show it. Returns `None` for a string, and if the node does not have this form.
pub(super) fn found(received: &Received<'_>, node: usize, form: Form) -> Option<Found> {
    let text = received.nodes[node].text;
    let token = match (received.nodes[node].kind, form) {
        (Kind::Key, Form::Converted) => {
            return found(received, received.children(node).next()?, Form::AsWritten);
        }
        (Kind::String, Form::Converted) => scalar::convert_string(text)?,
        (Kind::Number, Form::Converted) => scalar::convert_number(text)?,
        (_, Form::Converted) | (Kind::String | Kind::Key, _) => return None,
        (Kind::Number, _) => scalar::number(text, &Hint::Any(AnyVisitor::Buffer)).ok()?,
        (Kind::Null, _) => return Some(Found::Null),
        (Kind::Bool, _) => return Some(Found::Bool(text == "true")),
        (Kind::Array | Kind::Opaque, _) => return Some(Found::List),
        (Kind::Object, _) => return Some(Found::Map),
    };

    match token {
        Token::Float(float) => Some(Found::Float { bits: float.to_bits() }),
        _ => token.to_integer().map(Found::Integer),
    }
}

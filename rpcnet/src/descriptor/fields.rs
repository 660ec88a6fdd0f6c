//! Compares the fields of the type arguments of a service, as far as its methods send them.

use std::collections::BTreeSet;

use super::{MethodLayout, fact::Fact};
use crate::{
    codec::reflect::{Graph, Trace, Traceable},
    wire::MethodVersions,
};

/// The maximum number of fields that a server announces for a service. They share the room in its hello with the methods.
const FIELDS_MAX: usize = 128;

/// The facts about the fields of a service. An inner list has the name and the aliases of one field.
pub(super) struct FieldFacts {
    service: &'static str,
    /// "The service has this field", for all fields and for the required ones.
    has_all: BTreeSet<Fact>,
    has_required: BTreeSet<Vec<Fact>>,
    /// "The service requires this field", for all fields and for the required ones.
    requires_all: BTreeSet<Vec<Fact>>,
    requires_required: BTreeSet<Vec<Fact>>,
}

impl FieldFacts {
    pub(super) fn new(service: &'static str, methods: &[&MethodLayout], arguments: &[&str]) -> Self {
        let mut fields = fields_of(methods, arguments);
        // Without fields, all types are similar.
        if fields.len() > FIELDS_MAX {
            fields.clear();
        }

        let facts = |statement: &str, field: &Field| {
            let fact = |name| Fact::new(service, format_args!("{statement} {name} {}", field.kind));
            Vec::from_iter(field.names.iter().map(fact))
        };
        let required = || fields.iter().filter(|field| field.is_required);
        Self {
            service,
            has_all: fields.iter().flat_map(|field| facts("has", field)).collect(),
            has_required: required().map(|field| facts("has", field)).collect(),
            requires_all: fields.iter().map(|field| facts("requires", field)).collect(),
            requires_required: required().map(|field| facts("requires", field)).collect(),
        }
    }

    /// Returns the facts for the hello. A client cannot list them, so the counts show whether it has asked for all.
    pub(super) fn announced(&self) -> impl Iterator<Item = Fact> {
        let counts =
            [self.count("fields", self.has_all.len()), self.count("required", self.requires_required.len())];
        self.has_all.iter().chain(self.requires_required.iter().flatten()).copied().chain(counts)
    }

    /// Returns whether one side has all fields of the other.
    pub(super) fn is_subset_or_superset(&self, server: &MethodVersions) -> bool {
        let common = self.has_all.iter().filter(|fact| fact.is_in(server)).count();
        common == self.has_all.len() || self.count("fields", common).is_in(server)
    }

    /// Returns whether each side has the fields that the other requires.
    pub(super) fn has_required_fields_in_common(&self, server: &MethodVersions) -> bool {
        let holds = |names: &Vec<Fact>| names.iter().any(|fact| fact.is_in(server));
        let provided = self.requires_all.iter().filter(|names| holds(names)).count();

        self.has_required.iter().all(holds) && self.count("required", provided).is_in(server)
    }

    fn count(&self, subject: &str, count: usize) -> Fact {
        Fact::new(self.service, format_args!("{subject} {count}"))
    }
}

/// A field or a variant.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Field {
    /// The name and the aliases.
    names: Vec<&'static str>,
    kind: &'static str,
    is_required: bool,
}

/// Returns the fields of the sent types that contain one of `arguments`.
fn fields_of(methods: &[&MethodLayout], arguments: &[&str]) -> BTreeSet<Field> {
    let mut seen = BTreeSet::new();
    let sent = methods.iter().flat_map(|method| method.sent_types()).filter(|sent| {
        let name = (sent.name)();
        arguments.iter().any(|argument| contains_type(name, argument)) && seen.insert(name)
    });
    sent.flat_map(|sent| fields_in(sent, arguments)).collect()
}

/// An argument itself counts as a field without a name, so that a text and a number differ too.
fn fields_in(sent: &Traceable, arguments: &[&str]) -> Vec<Field> {
    let short_names =
        Vec::from_iter(arguments.iter().filter_map(|path| path.split('<').next()?.rsplit("::").next()));
    let graph = Trace::without_guesses(*sent).graph;
    let mut fields = Vec::from_iter(graph.all_members().filter_map(|member| {
        Some(Field {
            kind: graph.kind_in_json(member.slot)?,
            is_required: graph.is_required_in(&short_names, member.slot),
            names: [member.name].into_iter().chain(member.aliases).collect(),
        })
    }));

    let name = (sent.name)();
    let in_option = name.split_once("::Option<").and_then(|(_, inner)| inner.strip_suffix('>'));
    if arguments.contains(&in_option.unwrap_or(name)) {
        fields.extend(graph.kind_in_json(Graph::ROOT).map(|kind| Field {
            names: vec![""],
            kind,
            is_required: false,
        }));
    }
    fields
}

/// Returns whether the name of a type has `part` as a whole path. `shop::UserError` does not contain `shop::User`.
fn contains_type(name: &str, part: &str) -> bool {
    let is_in_path = |character: char| character.is_alphanumeric() || matches!(character, '_' | ':');
    name.match_indices(part).any(|(start, _)| {
        !name[..start].ends_with(is_in_path) && !name[start + part.len()..].starts_with(is_in_path)
    })
}

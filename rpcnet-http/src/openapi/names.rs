//! The names of types in `components/schemas`, and of operations.

use std::collections::{BTreeMap, BTreeSet};

use rpcnet::{schema::plain::PlainService, workspace::Verb};

/// The component that describes the body of each failure.
pub(super) const ERROR: &str = "RpcError";

/// The component of each type, by the names of its service and of the type.
pub(super) type ComponentNames<'s> = BTreeMap<(&'s str, &'s str), String>;

/// Names each type `Service.Type`.
///
/// Generators drop punctuation and change the case, so the struct `EventStarted` and the variant `Event.Started` would become one
/// class. The longer of such names gets a number.
pub(super) fn component_names<'s>(services: &'s BTreeMap<&str, PlainService>) -> ComponentNames<'s> {
    let mut types = Vec::new();
    for (service_name, service) in services {
        types.extend(service.types.keys().map(|name| (*service_name, name.as_str())));
    }
    types.sort_by_key(|(service, name)| service.len() + name.len());

    let mut taken = BTreeSet::from([letters_and_digits(ERROR)]);
    let mut names = ComponentNames::new();
    for (service, name) in types {
        let preferred = with_allowed_characters(&format!("{service}.{name}"));
        names.insert((service, name), claim(&mut taken, &preferred));
    }
    names
}

/// The ids of the operations. For generators, `Orders.place.start` equals a method `place_start`, which keeps its id.
pub(super) struct OperationIds(BTreeSet<String>);

impl OperationIds {
    pub(super) fn new(services: &BTreeMap<&str, PlainService>) -> Self {
        let mut taken = BTreeSet::new();
        for (name, service) in services {
            taken.extend(service.methods.keys().map(|method| letters_and_digits(&format!("{name}{method}"))));
        }
        Self(taken)
    }

    pub(super) fn claim(&mut self, service: &str, method: &str, verb: Option<Verb>) -> String {
        match verb {
            Some(verb) => claim(&mut self.0, &format!("{service}.{method}.{}", verb.as_str())),
            None => format!("{service}.{method}"),
        }
    }
}

/// Returns `preferred`, with a number if a similar name is taken.
fn claim(taken: &mut BTreeSet<String>, preferred: &str) -> String {
    let mut name = preferred.to_owned();
    let mut number = 1;
    while !taken.insert(letters_and_digits(&name)) {
        number += 1;
        name = format!("{preferred}_{number}");
    }
    name
}

/// Converts `Page<Line>` to `Page_Line`. OpenAPI allows only ASCII letters, digits, `.`, `-` and `_`.
fn with_allowed_characters(name: &str) -> String {
    let escape = |c: char| if c.is_ascii() { c.to_string() } else { format!("u{:x}", u32::from(c)) };
    let name: String = name.chars().map(escape).collect();

    let words = name.split(|c: char| !c.is_ascii_alphanumeric() && c != '.' && c != '_');
    Vec::from_iter(words.filter(|word| !word.is_empty())).join("_")
}

fn letters_and_digits(name: &str) -> String {
    name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "")
}

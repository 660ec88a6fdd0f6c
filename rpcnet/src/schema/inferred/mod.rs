//! Infers the content of `tag`, `untagged` and `flatten` from examples, so that the check finds a lost value there without schemars.
//!
//! serde reads these types from a buffer, so a trace does not see their requests. But their errors name the required fields and the
//! variants, and a decoded example writes the optional fields too. The result can be incomplete: it lacks the variants of a flattened
//! enum without a tag, and the flattened fields that are left out at their default.

mod examples;
mod objects;
#[cfg(test)]
mod tests;
mod written;

use std::{any::TypeId, collections::BTreeMap};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::{
    examples::{Example, Examples, Hole, Members, Wanted},
    written::{Kind, Step},
};
use super::{Definition, MethodSchema, ServiceSchema, Type, Variant, is_default};
use crate::codec::{
    erased::Hint,
    reflect::{FieldError, Graph, SlotId, Trace},
};

/// Ends the search in a type that contains itself without a Rust type in between.
const DEPTH_MAX: usize = 24;

/// The number of indices that are tried in an enum with `#[serde(other)]`.
const VARIANTS_MAX: usize = 256;

/// The start of the name of a type that writes none.
pub(super) const UNNAMED: &str = "?";

/// The methods and types of a service that differ from the traced ones.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Inferred {
    #[serde(default, skip_serializing_if = "is_default")]
    methods: BTreeMap<String, MethodSchema>,
    #[serde(default, skip_serializing_if = "is_default")]
    types: BTreeMap<String, Definition>,
}

impl Inferred {
    pub(super) fn difference(
        traced: &ServiceSchema,
        ServiceSchema { mut methods, mut types, .. }: ServiceSchema,
    ) -> Self {
        methods.retain(|name, method| traced.methods.get(name) != Some(method));
        methods.values_mut().for_each(|method| method.docs.clear());
        types.retain(|name, definition| traced.types.get(name) != Some(definition));
        Self { methods, types }
    }

    /// Returns the service with these types in place of the traced ones.
    pub(super) fn apply(self, traced: &ServiceSchema) -> ServiceSchema {
        let mut service = traced.clone();
        service.methods.extend(self.methods);
        service.types.extend(self.types);
        service
    }
}

/// The inferred type for each Rust type, and whether it is that of a slot. The type of a slot can be inside an `Option`.
pub(super) type Findings = BTreeMap<(TypeId, bool), Type>;

/// Returns whether the trace lacks the type in a slot. It shows an enum with `tag` and `content` as a struct.
pub(super) fn is_hidden(graph: &Graph, slot: SlotId) -> bool {
    let Some(node) = graph.node(slot) else { return true };
    let Hint::Struct(key, [_, _]) = node.hint else { return false };
    graph
        .node(node.children.start)
        .is_some_and(|tag| matches!(tag.hint, Hint::Enum(tag, _) if tag.name == key.name))
}

/// Returns the type in a slot, and adds its definitions to `types`.
pub(super) fn infer(
    trace: &Trace,
    slot: SlotId,
    findings: &mut Findings,
    types: &mut BTreeMap<String, Definition>,
) -> Type {
    Inference { examples: Examples::new(trace, slot), findings, types }.describe(&Hole::default())
}

struct Inference<'i> {
    examples: Examples,
    findings: &'i mut Findings,
    types: &'i mut BTreeMap<String, Definition>,
}

impl Inference<'_> {
    fn describe(&mut self, hole: &Hole) -> Type {
        let is_accepted = |sent| self.examples.kind_of(hole, &sent).is_some();
        if hole.depth() > DEPTH_MAX
            || [json!(true), json!(1), json!([]), json!({})].into_iter().all(is_accepted)
        {
            return Type::Any;
        }

        let first = self.examples.find(hole, None);
        let key = first.as_ref().and_then(|first| Some((first.written.rust_type?, hole.depth() == 0)));
        if let Some(known) = key.and_then(|key| self.findings.get(&key)) {
            return known.clone();
        }

        let is_optional =
            matches!(self.examples.kind_of(hole, &Value::Null), Some(Kind::None | Kind::Skipped));
        let wrap = |content: Type| if is_optional { Type::Optional(content.into()) } else { content };

        // The name comes first, because the type can contain itself.
        let name = self
            .add(first.as_ref().map_or("", |first| first.written.type_name), Definition::Newtype(Type::Any));
        let mut described = wrap(Type::Named(name.clone()));
        self.findings.extend(key.map(|key| (key, described.clone())));

        match self.define_forms(hole, first) {
            Definition::Newtype(content)
                if !matches!(content, Type::List(_) | Type::Map(..) | Type::Tuple(_)) =>
            {
                self.types.remove(&name);
                described = wrap(content);
                self.findings.extend(key.map(|key| (key, described.clone())));
            }
            definition => _ = self.types.insert(name, definition),
        }
        described
    }

    /// Adds a definition, and returns its name. No traced type has a `#` in its name.
    fn add(&mut self, base: &str, definition: Definition) -> String {
        let base = if base.is_empty() { UNNAMED } else { base };
        let mut names = (1..).map(|number| format!("{base}#{number}"));
        let name =
            names.find(|name| !self.types.contains_key(name)).expect("there are more numbers than types");
        self.types.insert(name.clone(), definition);
        name
    }

    fn variant(&mut self, name: &str, base: &str, content: Definition) -> Variant {
        Variant::new(name, Some(Type::Named(self.add(base, content))))
    }

    /// Finds the forms of JSON that a type accepts. Only an `untagged` enum has several, and they become its variants.
    fn define_forms(&mut self, hole: &Hole, first: Option<Example>) -> Definition {
        let mut forms = self.define_scalars(hole);
        forms.extend(self.define_collections(hole));

        // The variants that are objects, in their order.
        let mut examples = Vec::new();
        let (empty, errors) = self.examples.read(hole, &json!({}));
        if empty.map_or(errors.first() == Some(&None), |empty| empty.kind == Kind::Map) {
            for error in (0..errors.len()).rev().filter(|index| errors[*index].is_some()) {
                let wanted = Wanted { members: &Members::new(), error: Some(error), test: &|_| true };
                examples.extend(self.examples.find(hole, Some(&wanted)));
            }
        }

        for example in examples.into_iter().chain(first) {
            // The required members identify a variant in another version.
            let label = example.sent.as_object().map_or("value".to_owned(), |object| {
                let mut required = Vec::from_iter(object.keys().map(String::as_str));
                required.sort_unstable();
                format!("{{{}}}", required.join(", "))
            });

            if forms.iter().all(|(known, _)| *known != label)
                && let Some(form) = self.define(hole, example)
                && forms.iter().all(|(_, known)| *known != form)
            {
                forms.push((label, form));
            }
        }

        if forms.len() <= 1 {
            return forms.pop().map_or(Definition::Newtype(Type::Any), |(_, form)| form);
        }
        let untagged =
            |(label, form): (String, _)| Variant { is_untagged: true, ..self.variant(&label, "", form) };
        Definition::Enum { variants: forms.into_iter().map(untagged).collect(), accepts_unknown: false }
    }

    fn define_scalars(&mut self, hole: &Hole) -> Vec<(String, Definition)> {
        let samples = [
            ("boolean", json!(true)),
            ("integer", json!(1)),
            ("negative", json!(-1)),
            ("large", json!(u64::MAX)),
            ("float", json!(1.5)),
            ("string", json!("1")),
        ];

        let mut forms: Vec<(String, Definition)> = Vec::new();
        for (label, sent) in samples {
            let Some(Kind::Scalar(scalar)) = self.examples.kind_of(hole, &sent) else { continue };
            let form = Definition::Newtype(Type::of_scalar(scalar));
            if forms.iter().all(|(_, known)| *known != form) {
                forms.push((label.to_owned(), form));
            }
        }
        forms
    }

    fn define_collections(&mut self, hole: &Hole) -> Vec<(String, Definition)> {
        let mut forms = Vec::new();

        let element = hole.inner("[", "]", Step::Index(0));
        let empty = self.examples.kind_of(hole, &json!([]));
        if empty == Some(Kind::List)
            || empty == Some(Kind::Skipped) && self.examples.find(&element, None).is_some()
        {
            forms.push(("list".to_owned(), Definition::Newtype(Type::List(self.describe(&element).into()))));
        }

        if matches!(self.examples.kind_of(hole, &json!({})), Some(Kind::Map | Kind::Skipped)) {
            let keys = [json!("1"), json!(1), json!(uuid::Uuid::nil().to_string())];
            let value = keys
                .iter()
                .map(|key| hole.entry(key, 1))
                .find(|value| self.examples.find(value, None).is_some());
            let map = value.map(|value| Type::Map(Type::Text.into(), self.describe(&value).into()));
            forms.extend(map.map(|map| ("map".to_owned(), Definition::Newtype(map))));
        }
        forms
    }

    fn define(&mut self, hole: &Hole, example: Example) -> Option<Definition> {
        Some(match example.written.kind {
            Kind::Scalar(scalar) => Definition::Newtype(Type::of_scalar(scalar)),
            Kind::Tuple => {
                let tuple = example.sent.as_array()?;
                let elements = (0..tuple.len()).map(|index| self.describe(&hole.element(tuple, index)));
                Definition::Newtype(Type::Tuple(elements.collect()))
            }
            Kind::UnitVariant(_) | Kind::Variant => self.define_enum(hole),
            Kind::Object => self.define_object(hole, example, &Members::new()),
            _ => return None,
        })
    }

    fn define_enum(&mut self, hole: &Hole) -> Definition {
        let (unknown, errors) = self.examples.read(hole, &json!("?"));
        let mut variants: Vec<Variant> = Vec::new();

        for key in variant_keys(&errors) {
            let content = hole.entry(&key, 0);
            let (name, has_content) = match self.examples.kind_of(hole, &json!({"$map": [[key, null]]})) {
                Some(Kind::UnitVariant(name)) => (name.to_owned(), false),
                _ if let Some(example) = self.examples.find(&content, None) => (example.written.name, true),
                _ => continue,
            };

            if variants.iter().all(|variant| variant.name != name) {
                variants.push(Variant::new(&name, has_content.then(|| self.describe(&content))));
            } else if key.is_number() {
                break;
            }
        }
        Definition::Enum { variants, accepts_unknown: unknown.is_some() }
    }
}

/// Returns the names that the error for an unknown variant lists, or else indices.
fn variant_keys(errors: &[Option<FieldError>]) -> Vec<Value> {
    let names = errors.iter().find_map(|error| match error {
        Some(FieldError::UnknownVariant(names)) => Some(names.iter().map(|name| json!(name)).collect()),
        _ => None,
    });
    names.unwrap_or_else(|| (0..VARIANTS_MAX).map(Value::from).collect())
}

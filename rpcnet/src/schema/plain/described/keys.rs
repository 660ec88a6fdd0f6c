//! Finds the types of the keys of maps, which a JSON Schema shows only in part.
//!
//! A trace does not see a map inside a tagged enum. But the model shows how to write a value that contains the map, so the
//! `Deserialize` of the whole type can be tested with different keys.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{
    codec::reflect::{Rejection, Traceable, format_examples},
    schema::plain::{
        Form, Member, PlainService, Shape,
        draft::{Draft, Origin},
    },
};

/// Decodes a message that has this value at the current position.
type Test<'t> = &'t dyn Fn(Value) -> Result<(), Rejection>;

/// `roots` has the types for the shapes of the methods.
pub(super) fn find(draft: &mut Draft, roots: impl Iterator<Item = Traceable>) {
    let mut samples = Samples::default();
    samples.add_types(draft);

    let unvisited = draft.service.types.iter().map(|(id, named)| (id.clone(), named.form.clone())).collect();
    let methods = std::mem::take(&mut draft.service.methods);
    let mut service = PlainService { methods, ..PlainService::default() };

    let mut finder = Finder { draft, samples, unvisited };
    for (shape, root) in service.shapes_mut().zip(roots) {
        finder.visit_shape(shape, None, &|value| root.test(&value.to_string()));
    }
    draft.service.methods = service.methods;
}

struct Finder<'d> {
    draft: &'d mut Draft,
    samples: Samples,
    unvisited: BTreeMap<String, Form>,
}

impl Finder<'_> {
    /// `owner` is the id of the type that contains the shape.
    fn visit_shape(&mut self, shape: &mut Shape, owner: Option<&str>, test: Test<'_>) {
        match shape {
            Shape::Nullable(content) => self.visit_shape(content, owner, test),
            Shape::List(element) => self.visit_shape(element, owner, &|value| test(json!([value]))),
            Shape::Tuple(elements) => {
                let sample = self.samples.of_all(elements.iter()).unwrap_or_default();
                for (index, element) in elements.iter_mut().enumerate().take(sample.len()) {
                    self.visit_shape(element, owner, &|value| {
                        let mut tuple = sample.clone();
                        tuple[index] = value;
                        test(tuple.into())
                    });
                }
            }
            Shape::Map(key, value) => {
                let Some(sample) = self.samples.of(value) else { return };
                let test_entry = |key: Value, value: Value| test(json!({"$map": [[key, value]]}));

                let Some((found, key_sample)) =
                    self.find_key(key, owner, &|key| test_entry(key, sample.clone()))
                else {
                    return;
                };
                **key = found;
                self.visit_shape(value, owner, &|value| test_entry(key_sample.clone(), value));
            }
            Shape::Named(id) => self.visit_type(id, test),
            _ => {}
        }
    }

    fn visit_type(&mut self, id: &str, test: Test<'_>) {
        let Some(mut form) = self.unvisited.remove(id) else { return };
        match &mut form {
            Form::Alias(shape) => self.visit_shape(shape, Some(id), test),
            Form::Strings(_) => {}
            Form::Union { variants, .. } => {
                variants.iter_mut().for_each(|variant| self.visit_shape(variant, Some(id), test));
            }
            Form::Object { members, rest } => {
                let sample = self.samples.of_object(members).unwrap_or_default();
                let members = members.iter_mut().map(|member| (&*member.name, &mut member.shape));
                for (name, shape) in members.chain(rest.as_mut().map(|rest| (TEXT, rest))) {
                    self.visit_shape(shape, Some(id), &|value| {
                        let mut object = sample.clone();
                        object[name] = value;
                        test(object)
                    });
                }
            }
        }

        if let Some(named) = self.draft.service.types.get_mut(id) {
            named.form = form;
        }
    }

    /// Returns the type of a key, and a value of it. `known` is what the JSON Schema shows.
    fn find_key(&mut self, known: &Shape, owner: Option<&str>, test: Test<'_>) -> Option<(Shape, Value)> {
        let widest = |largest: fn(u32) -> u64| {
            [64, 32, 16, 8].into_iter().find(|bits| test(largest(*bits).into()).is_ok())
        };
        match known {
            Shape::Unsigned(_) => Some((Shape::Unsigned(widest(|bits| u64::MAX >> (64 - bits))?), 1.into())),
            Shape::Signed(_) => Some((Shape::Signed(widest(|bits| u64::MAX >> (65 - bits))?), 1.into())),
            _ => match test(TEXT.into()) {
                Ok(()) => Some((Shape::Text(None), TEXT.into())),
                Err(Rejection { variants }) => {
                    let formats = format_examples()
                        .map(|(name, text)| (Shape::Text(Some(name.to_owned())), text.into()));
                    let others = [(Shape::Bool, true.into()), (Shape::Char, "a".into())];

                    let mut accepted =
                        formats.chain(others).filter(|(_, key): &(_, Value)| test(key.clone()).is_ok());
                    match (accepted.next(), accepted.next()) {
                        (Some(only), None) => Some(only),
                        (Some((_, key)), Some(_)) => Some((Shape::Text(None), key)),
                        (None, _) => self.add_enum(variants, owner?, test),
                    }
                }
            },
        }
    }

    /// Returns the enum whose variants a key accepts, and one of them.
    fn add_enum(&mut self, variants: &[&str], owner: &str, test: Test<'_>) -> Option<(Shape, Value)> {
        let first = *variants.first()?;
        if variants.iter().any(|variant| test((*variant).into()).is_err()) {
            return None;
        }

        let is_same = |form: &Form| {
            let Form::Strings(known) = form else { return false };
            known.len() == variants.len() && known.iter().all(|name| variants.contains(&name.as_str()))
        };
        if let Some((id, _)) = self.draft.service.types.iter().find(|(_, named)| is_same(&named.form)) {
            return Some((Shape::Named(id.clone()), first.into()));
        }

        let id = self.draft.new_id("described");
        let origin = Origin::Part { owner: owner.to_owned(), name: "Key".to_owned() };
        let strings = variants.iter().map(|variant| (*variant).to_owned()).collect();
        self.draft.add(id.clone(), origin, String::new(), Form::Strings(strings));
        Some((Shape::Named(id), first.into()))
    }
}

/// A string without a format.
const TEXT: &str = "sample";

/// A small value for each type that has one.
#[derive(Default)]
struct Samples(BTreeMap<String, Value>);

impl Samples {
    /// Repeats until no type is added, because a type needs the samples of its parts.
    fn add_types(&mut self, draft: &Draft) {
        let known = self.0.len();
        for (id, named) in &draft.service.types {
            if !self.0.contains_key(id)
                && let Some(sample) = self.of_form(&named.form)
            {
                self.0.insert(id.clone(), sample);
            }
        }

        if self.0.len() > known {
            self.add_types(draft);
        }
    }

    fn of_form(&self, form: &Form) -> Option<Value> {
        match form {
            Form::Alias(shape) => self.of(shape),
            Form::Object { members, .. } => self.of_object(members),
            Form::Strings(strings) => strings.first().map(|first| first.as_str().into()),
            Form::Union { variants, .. } => variants.iter().find_map(|variant| self.of(variant)),
        }
    }

    fn of_object(&self, members: &[Member]) -> Option<Value> {
        let required = members.iter().filter(|member| member.is_required);
        let entries = required.map(|member| Some((member.name.clone(), self.of(&member.shape)?)));
        entries.collect::<Option<_>>().map(Value::Object)
    }

    fn of_all<'s>(&self, shapes: impl Iterator<Item = &'s Shape>) -> Option<Vec<Value>> {
        shapes.map(|shape| self.of(shape)).collect()
    }

    fn of(&self, shape: &Shape) -> Option<Value> {
        Some(match shape {
            Shape::Any | Shape::Null | Shape::Nullable(_) => Value::Null,
            Shape::Bool => true.into(),
            Shape::Unsigned(_) | Shape::Signed(_) | Shape::Float(_) => 1.into(),
            Shape::Char => "a".into(),
            Shape::Text(format) => {
                let example = format_examples().find(|(name, _)| format.as_deref() == Some(name));
                example.map_or("1", |(_, text)| text).into()
            }
            Shape::Literal(text) => text.as_str().into(),
            Shape::Binary | Shape::List(_) => json!([]),
            Shape::Tuple(elements) => self.of_all(elements.iter())?.into(),
            Shape::Map(..) => json!({}),
            Shape::Named(id) => self.0.get(id)?.clone(),
        })
    }
}

//! Corrects a model with another description of the same types, by following both in parallel.

use std::collections::{BTreeMap, BTreeSet};

use crate::schema::plain::{
    Form, Member, Shape,
    draft::{Draft, Origin},
};

/// The kind of the other description.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Source {
    /// The JSON Schemas for serializing. They show which members a server leaves out.
    Written,
    /// The trace. It is right wherever it knows a type.
    Traced,
}

/// Both drafts must be repaired, and must have the same methods.
pub(super) fn refine(draft: &mut Draft, mut other: Draft, source: Source) {
    let mut methods = std::mem::take(&mut draft.service.methods);
    let other_methods = std::mem::take(&mut other.service.methods);

    let mut refiner = Refiner { draft, other: &other, source, pairs: BTreeSet::new(), pending: Vec::new() };
    for (method, other) in methods.values_mut().zip(other_methods.values()) {
        for (argument, other) in method.arguments.iter_mut().zip(&other.arguments) {
            refiner.refine_shape(&mut argument.shape, &other.shape);
        }
        refiner.refine_shape(&mut method.result, &other.result);
        if let (Some(error), Some(other)) = (&mut method.error, &other.error) {
            refiner.refine_shape(error, other);
        }
    }
    while let Some((id, other)) = refiner.pending.pop() {
        refiner.refine_type(&id, &other);
    }

    let counterparts = refiner.counterparts();
    draft.service.methods = methods;
    if source == Source::Traced {
        // The keys of maps can refer to traced types now.
        draft.service.types.extend(other.service.types);
        draft.origins.extend(other.origins);

        let own_id = |id: &str| counterparts.get(id).map_or(id, String::as_str).to_owned();
        draft.service.shapes_mut().for_each(|shape| shape.rename(&own_id));
    }
}

struct Refiner<'d> {
    draft: &'d mut Draft,
    other: &'d Draft,
    source: Source,
    /// The ids that were found at the same position of both models.
    pairs: BTreeSet<(String, String)>,
    pending: Vec<(String, String)>,
}

impl Refiner<'_> {
    fn refine_shape(&mut self, shape: &mut Shape, other: &Shape) {
        match (&mut *shape, other) {
            (_, Shape::Any) => {}
            (Shape::Named(id), Shape::Named(other)) => {
                let pair = (id.clone(), other.clone());
                if self.pairs.insert(pair.clone()) {
                    self.pending.push(pair);
                }
            }
            (Shape::Nullable(content), _) => self.refine_shape(content, other.without_null()),
            (_, Shape::Nullable(other)) => self.refine_shape(shape, other),
            (Shape::List(element), Shape::List(other)) => self.refine_shape(element, other),
            (Shape::Tuple(elements), Shape::Tuple(others)) => {
                elements
                    .iter_mut()
                    .zip(others)
                    .for_each(|(element, other)| self.refine_shape(element, other));
            }
            (Shape::Map(key, value), Shape::Map(other_key, other)) => {
                if self.source == Source::Traced && !matches!(**other_key, Shape::Any | Shape::Text(None)) {
                    key.clone_from(other_key);
                }
                self.refine_shape(value, other);
            }
            _ => {
                if self.source == Source::Traced && self.contradicts(shape, other) {
                    shape.clone_from(other);
                }
            }
        }
    }

    /// Returns whether a traced type is a scalar that `shape` does not describe.
    fn contradicts(&self, shape: &Shape, traced: &Shape) -> bool {
        let traced = resolve(self.other, traced);
        let shape = resolve(self.draft, shape);
        match (shape, traced) {
            (_, Shape::Any) => false,
            (Shape::Any, _) => true,
            (Shape::Text(_) | Shape::Literal(_) | Shape::Char, Shape::Text(None)) => false,
            (Shape::Named(id), Shape::Text(None)) => {
                !matches!(form_of(self.draft, id), Some(Form::Strings(_)))
            }
            (_, Shape::Nullable(_) | Shape::List(_) | Shape::Tuple(_) | Shape::Map(..) | Shape::Named(_)) => {
                false
            }
            _ => shape != traced,
        }
    }

    fn refine_type(&mut self, id: &str, other_id: &str) {
        let Some(mut form) = form_of(self.draft, id).cloned() else { return };
        match (&mut form, &self.other.service.types[other_id].form) {
            (Form::Alias(shape), Form::Alias(other)) => self.refine_shape(shape, other),
            (Form::Alias(shape), _) => self.refine_shape(shape, &Shape::Named(other_id.to_owned())),
            (Form::Object { members, rest }, Form::Object { members: others, rest: other_rest }) => {
                self.refine_members(members, others);
                if let (Some(rest), Some(other)) = (rest, other_rest) {
                    self.refine_shape(rest, other);
                }
            }
            // schemars lists the variants with comments last.
            (Form::Strings(strings), Form::Strings(others)) => {
                strings.sort_by_key(|string| others.iter().position(|other| other == string));
            }
            (Form::Union { variants, .. }, Form::Union { variants: others, .. }) => {
                self.refine_variants(variants, others);
            }
            _ => {}
        }

        if let Some(named) = self.draft.service.types.get_mut(id) {
            named.form = form;
        }
    }

    fn refine_members(&mut self, members: &mut [Member], others: &[Member]) {
        let position = |member: &Member| others.iter().position(|other| other.name == member.name);
        members.sort_by_key(|member| position(member).unwrap_or(usize::MAX));

        for member in members {
            let other = position(member).map(|index| &others[index]);
            if self.source == Source::Written {
                member.may_be_omitted = other.is_none_or(|other| !other.is_required);
            }
            if let Some(other) = other {
                self.refine_shape(&mut member.shape, &other.shape);
            }
        }
    }

    fn refine_variants(&mut self, variants: &mut [Shape], others: &[Shape]) {
        // schemars lists the variants without content first. The trace sees no enum in which the order matters.
        if self.source == Source::Traced {
            variants.sort_by_cached_key(|variant| {
                let name = variant.literal().or_else(|| part_name(self.draft, variant));
                others
                    .iter()
                    .position(|other| other.literal().or_else(|| part_name(self.other, other)) == name)
            });
        }

        let has_same_positions = self.source == Source::Written && variants.len() == others.len();
        for (index, variant) in variants.iter_mut().enumerate() {
            let other = match part_name(self.draft, variant) {
                Some(name) => others.iter().find(|other| part_name(self.other, other) == Some(name)),
                None => others.get(index).filter(|_| has_same_positions),
            };
            if let Some(other) = other {
                self.refine_shape(variant, other);
            }
        }
    }

    /// Returns the own id for each id of the other model that has one.
    fn counterparts(&self) -> BTreeMap<String, String> {
        let mut counterparts = BTreeMap::new();

        // A type of keys can have its other uses in parts that the trace does not see.
        for (other_id, other) in &self.other.service.types {
            let is_same = |(id, form): &(&String, &Form)| {
                self.draft.origins[*id] == self.other.origins[other_id]
                    && match (form, &other.form) {
                        (Form::Strings(own), Form::Strings(other)) => {
                            BTreeSet::from_iter(own) == BTreeSet::from_iter(other)
                        }
                        (own, other) => *own == other,
                    }
            };
            let same = self.draft.service.types.iter().map(|(id, named)| (id, &named.form)).find(is_same);
            counterparts.extend(same.map(|(id, _)| (other_id.clone(), id.clone())));
        }

        counterparts.extend(self.pairs.iter().map(|(id, other)| (other.clone(), id.clone())));
        counterparts
    }
}

fn form_of<'d>(draft: &'d Draft, id: &str) -> Option<&'d Form> {
    draft.service.types.get(id).map(|named| &named.form)
}

/// Returns a type without the aliases around it.
fn resolve<'d>(draft: &'d Draft, shape: &'d Shape) -> &'d Shape {
    let Shape::Named(id) = shape else { return shape };
    match form_of(draft, id) {
        Some(Form::Alias(content)) => resolve(draft, content),
        _ => shape,
    }
}

fn part_name<'d>(draft: &'d Draft, shape: &Shape) -> Option<&'d str> {
    let Shape::Named(id) = shape else { return None };
    let Origin::Part { name, .. } = draft.origins.get(id)? else { return None };
    Some(name)
}

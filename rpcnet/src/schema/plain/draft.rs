//! A model whose types have ids instead of names, and the steps that make it well-formed.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use super::{Form, Member, NamedType, PlainService, Shape, names};

/// The maximum length of a chain of aliases and unions. Readers of the model follow such a chain by recursion.
const CHAIN_LEN_MAX: usize = 64;

/// A model that can have any defect, because a schema can come from an edited file or from another process.
#[derive(Debug, Default)]
pub(super) struct Draft {
    pub(super) service: PlainService,
    /// The source of the name for each id.
    pub(super) origins: BTreeMap<String, Origin>,
    ids_used: usize,
}

/// The source of a type's name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// The name in Rust, which several types can have.
    Declared(String),
    /// A part of another type, such as a variant.
    Part { owner: String, name: String },
}

impl Origin {
    /// The origin of the object with the fields of a variant, if that is not the variant itself.
    pub(super) fn content_of(variant: &str) -> Self {
        Self::Part { owner: variant.to_owned(), name: "Content".to_owned() }
    }
}

impl Draft {
    /// Returns a new id. Drafts can exchange types if they use different prefixes.
    pub(super) fn new_id(&mut self, prefix: &str) -> String {
        self.ids_used += 1;
        format!("{prefix}#{}", self.ids_used)
    }

    /// Adds a type. An origin that was set before stays.
    pub(super) fn add(&mut self, id: String, origin: Origin, docs: String, form: Form) {
        self.origins.entry(id.clone()).or_insert(origin);
        self.service.types.insert(id, NamedType { docs, form });
    }

    /// Repairs all defects, and names the types.
    pub(super) fn finish(mut self) -> PlainService {
        repair(&mut self.service);
        remove_unused(&mut self.service, &self.origins);
        let names = names::assign(&self.service.types, &self.origins);

        let mut service = self.service;
        service.shapes_mut().for_each(|shape| shape.rename(&|id| names[id].clone()));
        service.types = service.types.into_iter().map(|(id, named)| (names[&id].clone(), named)).collect();

        remove_unused(&mut service, &BTreeMap::new());
        service
    }
}

/// Returns a name without the number that distinguishes it from earlier types: `Page` for `Page_2`.
pub(super) fn without_number<'n>(name: &'n str, separator: &str, exists: impl Fn(&str) -> bool) -> &'n str {
    let is_numbered = |start: &usize| {
        let (base, digits) = name.split_at(*start);
        let Some(base) = base.strip_suffix(separator).filter(|base| exists(base)) else { return false };
        match digits.parse::<u32>() {
            Ok(number @ 3..) => exists(&format!("{base}{separator}{}", number - 1)),
            _ => digits == "2",
        }
    };

    let digits_start = name.trim_end_matches(|character: char| character.is_ascii_digit()).len();
    let start = (digits_start..name.len()).take(10).find(is_numbered);
    start.map_or(name, |start| &name[..start - separator.len()])
}

/// Establishes the rules that [`PlainService`] lists.
pub(super) fn repair(service: &mut PlainService) {
    let ids: BTreeSet<_> = service.types.keys().cloned().collect();
    service.shapes_mut().for_each(|shape| repair_shape(shape, &ids));
    service.methods.values_mut().for_each(|method| remove_duplicates(&mut method.arguments));
    service.types.values_mut().for_each(|named| repair_form(&mut named.form));
    break_cycles(&mut service.types);

    for id in &ids {
        let Form::Union { variants, tag } = &service.types[id].form else { continue };
        let found = find_tag(&service.types, variants, tag.as_deref());
        if let Some(NamedType { form: Form::Union { tag, .. }, .. }) = service.types.get_mut(id) {
            *tag = found;
        }
    }
}

fn repair_shape(shape: &mut Shape, ids: &BTreeSet<String>) {
    shape.children_mut().into_iter().for_each(|child| repair_shape(child, ids));
    match shape {
        Shape::Unsigned(bits) | Shape::Signed(bits) => *bits = (*bits).clamp(8, 128).next_power_of_two(),
        Shape::Float(bits) => *bits = (*bits).clamp(32, 64).next_power_of_two(),
        Shape::Nullable(content) if matches!(**content, Shape::Nullable(_) | Shape::Null | Shape::Any) => {
            *shape = mem::replace(&mut **content, Shape::Any);
        }
        Shape::Named(id) if !ids.contains(id) => *shape = Shape::Any,
        _ => {}
    }
}

fn repair_form(form: &mut Form) {
    match form {
        Form::Alias(_) => {}
        Form::Object { members, .. } => remove_duplicates(members),
        Form::Strings(strings) => {
            let mut seen = BTreeSet::new();
            strings.retain(|string| seen.insert(string.clone()));

            // Other languages have no enums without variants.
            if strings.is_empty() {
                *form = Form::Alias(Shape::Any);
            }
        }
        Form::Union { variants, .. } => {
            let mut seen = BTreeSet::new();
            variants.retain(|variant| seen.insert(variant.clone()));

            let strings = variants.iter().map(|variant| variant.literal().map(str::to_owned));
            if let Some(strings) = strings.collect() {
                *form = Form::Strings(strings);
                repair_form(form);
            }
        }
    }
}

fn remove_duplicates(members: &mut Vec<Member>) {
    let mut seen = BTreeSet::new();
    members.retain(|member| seen.insert(member.name.clone()));
}

/// Replaces the types by `Any` that lead to a cycle without an array or object in between.
fn break_cycles(types: &mut BTreeMap<String, NamedType>) {
    let mut open: BTreeSet<_> = types.keys().cloned().collect();
    for _ in 0..CHAIN_LEN_MAX {
        let is_open = |shape: &Shape| matches!(shape.without_null(), Shape::Named(id) if open.contains(id));
        let leads_to_open = |id: &&String| match &types[*id].form {
            Form::Alias(shape) => is_open(shape),
            Form::Union { variants, .. } => variants.iter().any(is_open),
            Form::Object { .. } | Form::Strings(_) => false,
        };
        open = open.iter().filter(leads_to_open).cloned().collect();
    }

    for (_, named) in types.iter_mut().filter(|(id, _)| open.contains(*id)) {
        named.form = Form::Alias(Shape::Any);
    }
}

/// Returns a required member that is another literal in each variant. `preferred` is tried first.
fn find_tag(
    types: &BTreeMap<String, NamedType>,
    variants: &[Shape],
    preferred: Option<&str>,
) -> Option<String> {
    let members_of = |variant: &Shape| {
        let Shape::Named(id) = variant else { return None };
        let Form::Object { members, .. } = &types.get(id)?.form else { return None };
        Some(members)
    };
    let objects: Vec<_> = variants.iter().map(members_of).collect::<Option<_>>()?;

    let is_tag = |name: &&str| {
        let mut seen = BTreeSet::new();
        objects.iter().all(|members| {
            let member = members.iter().find(|member| member.name == *name && member.is_required);
            member.and_then(|member| member.shape.literal()).is_some_and(|literal| seen.insert(literal))
        })
    };
    let literals = objects.first()?.iter().filter(|member| member.shape.literal().is_some());
    preferred.into_iter().chain(literals.map(|member| &*member.name)).find(is_tag).map(str::to_owned)
}

/// Removes the types that no method needs. The owner of a part in `origins` stays, because the part needs its name.
pub(super) fn remove_unused(service: &mut PlainService, origins: &BTreeMap<String, Origin>) {
    let mut unused = mem::take(&mut service.types);
    let mut pending: Vec<_> = service.shapes_mut().flat_map(Shape::references).collect();

    while let Some(id) = pending.pop() {
        let Some(mut named) = unused.remove(&id) else { continue };
        pending.extend(named.form.shapes_mut().into_iter().flat_map(Shape::references));
        if let Some(Origin::Part { owner, .. }) = origins.get(&id) {
            pending.push(owner.clone());
        }
        service.types.insert(id, named);
    }
}

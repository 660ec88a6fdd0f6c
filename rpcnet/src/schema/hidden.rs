//! Adds the content of `tag`, `untagged` and `flatten` to the traced types of a service with `#[rpc_trait(schemars)]`, for the check.

use std::collections::BTreeSet;

use super::{
    Definition, Field, Presence, ServiceSchema, Type, Variant,
    plain::{Form, Member, PlainService, Shape},
};

/// Returns the service with the types that schemars describes in place of [`Type::Any`], or `None` without the option.
pub(super) fn reveal(traced: &ServiceSchema) -> Option<ServiceSchema> {
    traced.plain.as_ref()?;
    let plain = traced.plain();
    let mut revealer = Revealer { plain: &plain, service: traced.clone(), pending: Vec::new() };

    for (name, mut method) in traced.methods.clone() {
        let described = plain.methods.get(&name)?;
        revealer.reveal_fields(&mut method.arguments, &described.arguments);
        revealer.reveal(&mut method.result, &described.result);
        revealer.reveal(&mut method.error, described.error.as_ref().unwrap_or(&Shape::Any));
        revealer.service.methods.insert(name, method);
    }

    let mut visited = BTreeSet::new();
    while let Some((name, described)) = revealer.pending.pop() {
        if visited.insert(name.clone()) {
            revealer.reveal_definition(name, described);
        }
    }
    Some(revealer.service)
}

struct Revealer<'p> {
    plain: &'p PlainService,
    service: ServiceSchema,
    /// The name of each definition in the service, with that in `plain`.
    pending: Vec<(String, &'p str)>,
}

impl<'p> Revealer<'p> {
    fn reveal(&mut self, value: &mut Type, shape: &'p Shape) {
        match (value, shape) {
            (value @ Type::Any, _) => *value = self.convert(shape),
            (Type::Optional(value), Shape::Nullable(shape))
            | (Type::List(value), Shape::List(shape))
            | (Type::Map(_, value), Shape::Map(_, shape)) => self.reveal(value, shape),
            (Type::Tuple(values), Shape::Tuple(shapes)) => {
                values.iter_mut().zip(shapes).for_each(|(value, shape)| self.reveal(value, shape));
            }
            (Type::Named(name), Shape::Named(described)) => self.pending.push((name.clone(), described)),
            _ => {}
        }
    }

    fn reveal_fields(&mut self, fields: &mut [Field], members: &'p [Member]) {
        for field in fields {
            if let Some(member) = members.iter().find(|member| member.name == field.name) {
                self.reveal(&mut field.value, &member.shape);
            }
        }
    }

    fn reveal_definition(&mut self, name: String, described: &'p str) {
        let form = &self.plain.types[described].form;
        let mut definition =
            self.service.types.get(&name).cloned().unwrap_or_else(|| self.define(described, form));

        match (&mut definition, form) {
            (Definition::Newtype(value), Form::Alias(shape)) => self.reveal(value, shape),
            (Definition::Struct { fields, .. }, Form::Object { members, .. }) => {
                self.reveal_fields(fields, members);
            }
            (Definition::Enum { variants, .. }, Form::Union { variants: shapes, .. })
                if self.service.types.contains_key(&name) =>
            {
                for member in shapes.iter().filter_map(|shape| only_member(self.plain, shape)) {
                    let variant = variants.iter_mut().find(|variant| variant.name == member.name);
                    if let Some(content) = variant.and_then(|variant| variant.content.as_mut()) {
                        self.reveal(content, &member.shape);
                    }
                }
            }
            _ => {}
        }
        self.service.types.insert(name, definition);
    }

    /// Converts a type that the trace has not seen.
    fn define(&mut self, name: &str, form: &'p Form) -> Definition {
        let variants = match form {
            Form::Alias(shape) => return Definition::Newtype(self.convert(shape)),
            Form::Object { members, .. } => {
                let fields = members.iter().map(|member| Field {
                    name: member.name.clone(),
                    aliases: Vec::new(),
                    value: self.convert(&member.shape),
                    presence: if member.is_required { Presence::Required } else { Presence::Optional },
                    may_be_omitted: member.may_be_omitted,
                    role: None,
                });
                return Definition::Struct { fields: fields.collect(), rejects_unknown: false };
            }
            Form::Strings(strings) => strings.iter().map(|string| Variant::new(string, None)).collect(),
            Form::Union { variants, .. } => Vec::from_iter(variants.iter().map(|shape| match shape {
                Shape::Literal(text) => Variant::new(text, None),
                _ => {
                    let content = self.convert(shape);
                    let full_name = content.to_string();
                    let name = full_name.strip_prefix(&format!("{name}.")).unwrap_or(&full_name);
                    Variant { is_untagged: !has_tag(self.plain, shape), ..Variant::new(name, Some(content)) }
                }
            })),
        };

        // schemars does not show `#[serde(other)]`. Only the last variant can have it, and only without content.
        let accepts_unknown = match form {
            Form::Union { variants, .. } => {
                let tag = variants.last().and_then(|last| only_member(self.plain, last));
                tag.is_some_and(|tag| matches!(tag.shape, Shape::Literal(_)))
            }
            _ => false,
        };
        Definition::Enum { variants, accepts_unknown }
    }

    fn convert(&mut self, shape: &'p Shape) -> Type {
        match shape {
            Shape::Any => Type::Any,
            Shape::Null => Type::Unit,
            Shape::Bool => Type::Bool,
            Shape::Unsigned(bits) => Type::Unsigned(*bits),
            Shape::Signed(bits) => Type::Signed(*bits),
            Shape::Float(bits) => Type::Float(*bits),
            Shape::Char => Type::Char,
            Shape::Text(_) | Shape::Literal(_) => Type::Text,
            Shape::Binary => Type::Binary,
            Shape::Nullable(content) => Type::Optional(self.convert(content).into()),
            Shape::List(element) => Type::List(self.convert(element).into()),
            Shape::Tuple(elements) => {
                Type::Tuple(elements.iter().map(|element| self.convert(element)).collect())
            }
            Shape::Map(key, value) => Type::Map(self.convert(key).into(), self.convert(value).into()),
            Shape::Named(name) => {
                self.pending.push((name.clone(), name));
                Type::Named(name.clone())
            }
        }
    }
}

fn has_tag(plain: &PlainService, variant: &Shape) -> bool {
    let Shape::Named(name) = variant else { return false };
    let Form::Object { members, .. } = &plain.types[name].form else { return false };
    members.iter().any(|member| matches!(member.shape, Shape::Literal(_)))
}

/// Returns the only member of a variant: its content, or else its `tag`.
fn only_member<'p>(plain: &'p PlainService, variant: &Shape) -> Option<&'p Member> {
    let Shape::Named(name) = variant else { return None };
    let Form::Object { members, .. } = &plain.types[name].form else { return None };
    members.first().filter(|_| members.len() == 1)
}

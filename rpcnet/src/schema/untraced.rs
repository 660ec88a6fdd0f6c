//! Recognizes differences between two schemas that come only from an incomplete trace.
//!
//! A trace stops at a type that accepts no sample value, and the parts after it stay unknown. Release 0.2.0 stops at more types
//! than later ones, such as at each enum with `tag`. Its schema can therefore differ from a later one of the same service.

use std::collections::BTreeSet;

use super::{Definition, Field, Presence, ServiceSchema, Type, Variant};
use crate::codec::tuple_depth;

/// Returns the fields without those that are aliases in `other`. The trace finds an alias only if the field accepts a sample.
pub(super) fn fields_without_aliases<'s>(
    schema: &ServiceSchema,
    fields: &'s [Field],
    other: &[Field],
) -> Vec<&'s Field> {
    let is_alias = |field: &Field| {
        let Some(main) = other.iter().find(|main| main.aliases.contains(&field.name)) else { return false };
        field.presence != Presence::Required
            && fields.iter().any(|same| same.name == main.name && same.value == field.value)
            && can_stop_trace(schema, &field.value)
    };
    fields.iter().filter(|field| !is_alias(field)).collect()
}

/// Returns the variants without those that are aliases in `other`. The trace finds an alias only in a complete sample.
pub(super) fn variants_without_aliases<'s>(variants: &'s [Variant], other: &[Variant]) -> Vec<&'s Variant> {
    let is_alias = |variant: &Variant| {
        let Some(main) = other.iter().find(|main| main.aliases.contains(&variant.name)) else { return false };
        variants.iter().any(|same| same.name == main.name && same.content == variant.content)
    };
    variants.iter().filter(|variant| !is_alias(variant)).collect()
}

/// Returns whether the trace may have stopped before the element at `index` of a tuple.
pub(super) fn is_unreached(schema: &ServiceSchema, elements: &[Type], index: usize) -> bool {
    elements[index] == Type::Any && elements[..index].iter().any(|element| can_stop_trace(schema, element))
}

/// Returns the names of the arguments before which the trace may have stopped. Only many arguments are traced as tuples.
pub(super) fn unreached_arguments<'s>(schema: &ServiceSchema, arguments: &'s [Field]) -> Vec<&'s String> {
    if tuple_depth(arguments.len()) == 1 {
        return Vec::new();
    }

    let types: Vec<_> = arguments.iter().map(|argument| argument.value.clone()).collect();
    let unreached = (0..types.len()).filter(|index| is_unreached(schema, &types, *index));
    unreached.map(|index| &arguments[index].name).collect()
}

/// Returns whether the smallest value of a type can contain a part of unknown structure.
pub(super) fn can_stop_trace(schema: &ServiceSchema, value: &Type) -> bool {
    let mut pending = vec![value];
    let mut visited = BTreeSet::new();
    while let Some(value) = pending.pop() {
        match value {
            Type::Any => return true,
            Type::Tuple(elements) => pending.extend(elements),
            Type::Named(name) if visited.insert(name) => match schema.types.get(name) {
                Some(Definition::Newtype(content)) => pending.push(content),
                Some(Definition::Struct { fields, .. }) => {
                    pending.extend(fields.iter().map(|field| &field.value));
                }
                Some(Definition::Enum { variants, .. }) => {
                    pending.extend(variants.iter().filter_map(|variant| variant.content.as_ref()));
                }
                None => {}
            },
            _ => {}
        }
    }
    false
}

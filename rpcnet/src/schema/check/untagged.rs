//! Finds the variants of an `untagged` enum that can accept the values of each other.

use super::{Comparison, Reader, pairs::Pair};
use crate::schema::{Change, Definition, Field, Presence, ServiceSchema, Type, Variant, types::Role};

impl Comparison<'_> {
    /// Adds a change after which a value can arrive as another variant.
    pub(super) fn add_other_variant(&mut self, at: &str, change: &str) -> &mut Change {
        let advice = "add a new method with an enum whose variants all have a `tag`";
        self.add_changed_value(
            at,
            format!("{change}, so a value can arrive as another variant of an `untagged` enum; {advice}"),
        )
    }

    /// Reports two variants that accept the same value, and have changed their order.
    pub(super) fn compare_order(&mut self, at: &str, name: &str, old: &[Variant], new: &[Variant]) {
        // schemars gives the same name to variants with the same type. The first one accepts their values.
        let find = |variants: &[Variant], name: &str| variants.iter().position(|other| other.name == name);
        let kept = old
            .iter()
            .enumerate()
            .filter(|(index, variant)| variant.is_untagged && find(old, &variant.name) == Some(*index));
        let kept = kept.filter_map(|(_, variant)| Some((variant, find(new, &variant.name)?)));
        let kept = Vec::from_iter(kept);

        for (index, (first, first_position)) in kept.iter().enumerate() {
            let swapped = kept[index + 1..].iter().find(|(second, position)| {
                position < first_position
                    && (overlap((self.old, first), (self.new, &new[*position]))
                        || overlap((self.old, second), (self.new, &new[*first_position])))
            });
            if let Some((second, _)) = swapped {
                self.add_other_variant(
                    at,
                    &format!("variant `{name}::{}` moved before `{}`", second.name, first.name),
                );
            }
        }
    }

    /// Returns [`Reader::Backtracking`] if a variant overlaps with another one of the other version.
    pub(super) fn reader_of_variant(
        &self,
        pair: &Pair<&Variant>,
        old: &[Variant],
        new: &[Variant],
    ) -> Reader {
        let has_rival = |own: (&ServiceSchema, &Variant), schema: &ServiceSchema, variants: &[Variant]| {
            variants.iter().any(|other| other.name != own.1.name && overlap(own, (schema, other)))
        };

        let can_backtrack = match *pair {
            Pair::Added(variant) => has_rival((self.new, variant), self.old, old),
            Pair::Removed(variant) => has_rival((self.old, variant), self.new, new),
            Pair::Kept(before, after, _) => {
                has_rival((self.old, before), self.new, new) || has_rival((self.new, after), self.old, old)
            }
        };
        if can_backtrack { Reader::Backtracking } else { Reader::Direct }
    }
}

/// Returns [`Reader::Backtracking`] for an inferred struct that combines several variants.
pub(super) fn reader_of_fields(old: &[Field], new: &[Field]) -> Reader {
    let can_backtrack = old.iter().chain(new).any(|field| field.role == Some(Role::SelectsVariant));
    if can_backtrack { Reader::Backtracking } else { Reader::Direct }
}

/// The values that a variant writes and accepts.
enum Values<'s> {
    Null,
    Boolean,
    Number,
    Text,
    /// A list, a map or an enum with `tag`. In a buffer, a struct accepts both lists and maps.
    Container,
    Struct(&'s [Field]),
    Several,
}

/// Returns false if the schemas prove that neither variant accepts a value of the other.
fn overlap(first: (&ServiceSchema, &Variant), second: (&ServiceSchema, &Variant)) -> bool {
    use Values::{Boolean, Container, Null, Number, Several, Struct, Text};
    let accepts = |read: &[Field], written: &[Field]| {
        let mut required = read.iter().filter(|field| field.presence == Presence::Required);
        required.all(|field| written.iter().any(|other| other.name == field.name))
    };

    can_compete(first.1, second.1)
        && match (values(first), values(second)) {
            (Struct(first), Struct(second)) => accepts(first, second) || accepts(second, first),
            (Several, _) | (_, Several) | (Container | Struct(_), Container | Struct(_)) => true,
            pair => matches!(pair, (Null, Null) | (Boolean, Boolean) | (Number, Number) | (Text, Text)),
        }
}

/// Returns whether serde can try `other` for a value of `own`. An enum with `tag` can end with `untagged` variants.
fn can_compete(own: &Variant, other: &Variant) -> bool {
    // The codec refuses a value with a tag that would become the `None` of a flattened `Option`.
    let is_none = other.name.split('.').any(|part| part == "None");

    other.is_untagged && (own.is_untagged || own.content.is_some() && !is_none)
}

fn values<'s>((schema, variant): (&'s ServiceSchema, &'s Variant)) -> Values<'s> {
    match schema.resolve(variant.content.as_ref().unwrap_or(&Type::Unit)) {
        Type::Unit => Values::Null,
        Type::Bool => Values::Boolean,
        Type::Unsigned(_) | Type::Signed(_) | Type::Float(_) => Values::Number,
        Type::Char | Type::Text => Values::Text,
        Type::List(_) | Type::Tuple(_) | Type::Map(..) => Values::Container,
        Type::Any | Type::Optional(_) | Type::Binary => Values::Several,
        Type::Named(name) => match schema.types.get(name) {
            Some(Definition::Struct { fields, .. }) => Values::Struct(fields),
            Some(Definition::Enum { variants, .. })
                if variants.iter().all(|variant| variant.content.is_some() && !variant.is_untagged) =>
            {
                Values::Container
            }
            _ => Values::Several,
        },
    }
}

//! Compares the fields of two versions of a struct, and the variants of an enum.

use super::{
    Comparison, Reader,
    pairs::{Pair, pair_by_name, replacements},
    retries::is_option,
};
use crate::{
    codec::letters,
    schema::{
        Change, Definition,
        Effect::{self, AllFail, Ignored, SomeFail, Unknown, Works},
        Field, Presence, ServiceSchema, Severity, Type, Variant,
        types::Role,
        untraced,
    },
};

impl<'s> Comparison<'s> {
    /// Reports each field that has the names of several fields of the other version. serde rejects them as duplicates.
    pub(super) fn compare_aliases(&mut self, at: &str, name: &str, old: &[&Field], new: &[&Field]) {
        for (written, read, is_forward) in [(old, new, true), (new, old, false)] {
            for field in read {
                let is_read =
                    |other: &&Field| other.name == field.name || field.aliases.contains(&other.name);
                let sources = Vec::from_iter(written.iter().copied().filter(is_read));
                let [first, second, ..] = sources[..] else { continue };
                let always_written = sources.iter().filter(|source| !source.may_be_omitted).count();
                let effect = if always_written > 1 { AllFail } else { SomeFail };
                let (forward, backward) = if is_forward { (effect, Works) } else { (Works, effect) };
                let description = format!(
                    "fields `{}` and `{}` are both read as `{name}.{}` because of an `alias`",
                    first.name, second.name, field.name
                );
                self.add(at, description, forward, backward);
            }
        }
    }

    /// Reports the fields that only a traced struct has. Its inferred version can have flattened them, where no sample reaches them.
    pub(super) fn compare_flattening(&mut self, at: &str, old: (&str, &[Field]), new: (&str, &[Field])) {
        let ((name, traced), (_, inferred)) = match [old.0, new.0].map(|name| name.contains('#')) {
            [false, true] => (old, new),
            [true, false] => (new, old),
            _ => return,
        };

        for field in traced.iter().filter(|field| field.presence != Presence::Required) {
            if inferred.iter().all(|other| other.name != field.name) {
                self.add_changed_value(at, format!(
                    "field `{name}.{}` can have `flatten` in the other version, which loses its value; add or remove the field in a later version", field.name
                ));
            }
        }
    }

    /// Compares two lists of fields. Each comes with the effect of a field that its version does not know.
    pub(super) fn compare_fields(
        &mut self,
        at: &str,
        label: &dyn Fn(&str) -> String,
        (old, old_unknown): (&[&'s Field], Effect),
        (new, new_unknown): (&[&'s Field], Effect),
    ) {
        let describe = |field: &Field, verb| match field.presence {
            _ if field.role.is_some() => {
                format!("{} {verb}, which a flattened `Option` requires", label(&field.name))
            }
            Presence::Required => format!("required {} {verb}", label(&field.name)),
            Presence::Optional => format!("optional {} {verb}", label(&field.name)),
            Presence::Unknown => format!(
                "{} {verb}, which may be required: an earlier field accepts no sample value; declare a field with a default before it",
                label(&field.name)
            ),
        };
        let pairs = pair_by_name(old, new, |field| (&field.name, &field.aliases));
        for (old, new) in replacements(&pairs) {
            if [old.presence, new.presence].contains(&Presence::Optional) && self.can_be_renamed(old, new) {
                self.add_possible_renaming(at, &label(&new.name), &old.name);
            }
        }

        self.compare_field_order(at, label, &pairs, new);

        let selects = |field: &Field| field.role == Some(Role::SelectsVariant);
        for pair in pairs {
            match pair {
                Pair::Added(field) if selects(field) => {
                    self.add_other_variant(at, &format!("required {} added", label(&field.name)));
                }
                Pair::Removed(field) if selects(field) => {
                    self.add_other_variant(
                        at,
                        &format!("required {} removed or no longer reached", label(&field.name)),
                    );
                }
                Pair::Added(field) => {
                    self.add_missing_field(
                        at,
                        describe(field, "added"),
                        absence_effect(field, new, old),
                        old_unknown,
                    );
                    self.reject_ignored(self.new, field);
                    if !is_option(self.new, field) {
                        self.warn_of_retries();
                    }
                }
                Pair::Removed(field) => {
                    self.add_missing_field(
                        at,
                        describe(field, "removed"),
                        new_unknown,
                        absence_effect(field, old, new),
                    );
                    self.reject_ignored(self.old, field);
                    self.warn_of_retries();
                }
                Pair::Kept(old, new, [new_reads, old_reads]) => {
                    let effect = |is_read, written, read, unknown| match is_read {
                        true => omission_effect(written, read),
                        false => missing_effect(read).max(unknown),
                    };
                    let effects =
                        [effect(new_reads, old, new, new_unknown), effect(old_reads, new, old, old_unknown)];
                    self.compare_kept_field(at, &label(&new.name), old, new, effects);
                }
            }
        }
    }

    /// Adds an optional field that can be a removed one with a new name.
    fn add_possible_renaming(&mut self, at: &str, label: &str, old_name: &str) {
        // In a buffer, a flattened map can take the value.
        let is_rejected = !self.is_response && self.reader == Reader::Direct;
        let harm = match (self.is_response, is_rejected) {
            (true, _) => "whose value would be lost",
            (false, true) => "whose value each version would reject from the other",
            (false, false) => "whose value would be rejected or lost",
        };

        let description = format!(
            "{label} can be `{old_name}` with a new name, {harm}; keep the name, or remove `{old_name}` in a later version"
        );
        let change = self.add_changed_value(at, description);
        if is_rejected {
            (change.old_clients, change.new_clients) = (SomeFail, SomeFail);
        }
    }

    /// Corrects the last change if it is in a request: a server rejects the value of a field that serde would ignore.
    ///
    /// The severity stays if one order of the deployment fails no call.
    fn reject_ignored(&mut self, sender: &ServiceSchema, field: &Field) {
        let Some(change) = self.report.changes.last_mut().filter(|_| !self.is_response) else { return };
        let can_be_absent = field.may_be_omitted || field.role.is_some() || is_option(sender, field);

        for effect in [&mut change.old_clients, &mut change.new_clients] {
            if *effect == Ignored {
                *effect = if can_be_absent { SomeFail } else { AllFail };
            }
        }
        if change.old_clients.min(change.new_clients) >= SomeFail && !self.is_hidden {
            change.severity = Severity::Breaking;
        }
    }

    /// Compares a field that both versions have. The effects are those of its name and its presence.
    fn compare_kept_field(
        &mut self,
        at: &str,
        label: &str,
        old: &'s Field,
        new: &'s Field,
        [forward, backward]: [Effect; 2],
    ) {
        let is_required = |field: &Field| field.presence == Presence::Required;

        if old.name != new.name {
            self.add_missing_field(at, format!("{label} renamed from `{}`", old.name), forward, backward);
            self.reject_ignored(self.new, new);
            if let Some(change) = self.report.changes.last_mut() {
                change.raise_for_lost_value();
            }
            self.warn_of_retries();
        } else if [old, new].iter().filter(|field| field.role == Some(Role::SelectsVariant)).count() == 1 {
            self.add_other_variant(at, &format!("{label} selects a variant in only one version"));
        } else if self.reader == Reader::Backtracking && is_required(old) != is_required(new) {
            self.add_other_variant(at, &format!("{label} is required in only one version"));
        } else if self.has_other_presence(old, new) && forward.max(backward) > Unknown {
            let description = format!("{label} can be omitted by one version, but the other requires it");
            self.add(at, description, forward, backward);
        }

        self.compare_defaults(at, label, old, new);
        self.compare_omission(at, label, old, new);
        self.compare_types(&format!("{at}.{}", new.name), &old.value, &new.value);
    }

    /// Returns whether a removed and an added field have similar names, or types that can hold the same values.
    ///
    /// In a buffer, `flatten` and `content` also move values between the levels of an object, so each type can hold them.
    fn can_be_renamed(&self, old: &Field, new: &Field) -> bool {
        if self.reader != Reader::Direct || contains(self.old, old, new) || contains(self.new, new, old) {
            return true;
        }

        let forms = json_form(self.old, &old.value).zip(json_form(self.new, &new.value));
        letters(&old.name).eq(letters(&new.name)) || forms.is_none_or(|(before, after)| before == after)
    }

    /// Reports a field that a sender leaves out at its default, if only one of the two defaults is `None`.
    fn compare_defaults(&mut self, at: &str, label: &str, old: &Field, new: &Field) {
        let types = [self.old.resolve(&old.value), self.new.resolve(&new.value)];
        let [was_option, is_option] = types.map(|value| matches!(value, Type::Optional(_)));
        let gets_default = |sender: &Field, receiver: &Field| {
            sender.may_be_omitted && receiver.presence == Presence::Optional
        };

        if was_option != is_option
            && !types.contains(&&Type::Any)
            && (gets_default(old, new) || gets_default(new, old))
        {
            self.add_changed_value(
                at,
                format!("{label} is left out at its default, but only one version has `None` as the default"),
            );
        }
    }

    fn has_other_presence(&self, old: &Field, new: &Field) -> bool {
        // The trace sees that a field is left out only in a complete sample.
        let is_traced = !untraced::can_stop_trace(self.old, &old.value);
        old.presence != new.presence || is_traced && old.may_be_omitted != new.may_be_omitted
    }

    /// Compares two lists of variants. Each comes with whether its version accepts unknown variants.
    pub(super) fn compare_variants(
        &mut self,
        at: &str,
        name: &str,
        (old, old_accepts): (&'s [Variant], bool),
        (new, new_accepts): (&'s [Variant], bool),
    ) {
        let unknown = |variant: &Variant, accepts| {
            if accepts && variant.content.is_none() { Ignored } else { SomeFail }
        };
        let describe = |variant: &Variant, verb: &str| format!("variant `{name}::{}` {verb}", variant.name);
        let content = |variant: &'s Variant| variant.content.as_ref().unwrap_or(&Type::Unit);

        let old_variants = untraced::variants_without_aliases(old, new);
        let new_variants = untraced::variants_without_aliases(new, old);
        let pairs = pair_by_name(&old_variants, &new_variants, |variant| (&variant.name, &variant.aliases));
        for (old, new) in replacements(&pairs) {
            // With `tag`, the variant with `other` accepts any content.
            if (old_accepts || new_accepts)
                && (self.is_hidden || old.content.is_none() && new.content.is_none())
            {
                let change = format!(
                    "can be `{}` with a new name, which a variant with `other` would accept; keep the name",
                    old.name
                );
                self.add_changed_value(at, describe(new, &change));
            }
        }

        self.compare_order(at, name, old, new);
        for pair in pairs {
            let reader = self.reader_of_variant(&pair, old, new);
            self.with_reader(reader, |this| match pair {
                Pair::Added(new) => {
                    this.add(at, describe(new, "added"), Works, unknown(new, old_accepts));
                }
                Pair::Removed(old) => {
                    this.add(at, describe(old, "removed"), unknown(old, new_accepts), Works);
                }
                Pair::Kept(old, new, [new_reads, old_reads]) => {
                    if old.name != new.name {
                        let forward = if new_reads { Works } else { unknown(old, new_accepts) };
                        let backward = if old_reads { Works } else { unknown(new, old_accepts) };
                        let change = this.add(
                            at,
                            describe(new, &format!("renamed from `{}`", old.name)),
                            forward,
                            backward,
                        );
                        change.raise_for_lost_value();
                        this.warn_of_retries();
                    }
                    this.compare_types(&format!("{at}.{}", new.name), content(old), content(new));
                }
            });
        }
    }
}

impl Change {
    /// Makes the renaming of a field or variant breaking if one version ignores the name of the other.
    fn raise_for_lost_value(&mut self) {
        if [self.old_clients, self.new_clients].contains(&Ignored) {
            self.severity = Severity::Breaking;
            self.description += ", which loses its value; first deploy a version that has the old name, and the new one as an `alias`";
        }
    }
}

/// Returns the kind of JSON value that a type has besides `null`, or `None` if it can have several.
fn json_form(schema: &ServiceSchema, value: &Type) -> Option<&'static str> {
    let value = match schema.resolve(value) {
        Type::Optional(content) => schema.resolve(content),
        value => value,
    };

    Some(match value {
        Type::Any | Type::Optional(_) | Type::Binary => return None,
        Type::Unit => "null",
        Type::Bool => "boolean",
        Type::Unsigned(_) | Type::Signed(_) | Type::Float(_) => "number",
        Type::Char | Type::Text => "string",
        Type::List(_) | Type::Tuple(_) => "array",
        Type::Named(name) if matches!(schema.types.get(name), Some(Definition::Enum { .. })) => "string",
        Type::Named(_) | Type::Map(..) => "object",
    })
}

/// Returns whether the type of `outer` is a struct with a field that has the name of `inner`.
fn contains(schema: &ServiceSchema, outer: &Field, inner: &Field) -> bool {
    let value = match schema.resolve(&outer.value) {
        Type::Optional(content) => schema.resolve(content),
        value => value,
    };

    let Type::Named(name) = value else { return false };
    let Some(Definition::Struct { fields, .. }) = schema.types.get(name) else { return false };
    fields.iter().any(|field| field.name == inner.name)
}

/// Returns the effect of a field that only the receiver has. A flattened `Option` needs it only if the sender has the `Option` too.
fn absence_effect(field: &Field, receiver: &[&Field], sender: &[&Field]) -> Effect {
    let Some(Role::RequiredWith(names)) = &field.role else { return missing_effect(field) };
    let has = |fields: &[&Field], name: &String| fields.iter().any(|field| field.name == *name);

    // A name that is not a field is the tag of a variant that both versions have.
    if names.iter().any(|name| has(sender, name) || !has(receiver, name)) { SomeFail } else { Works }
}

/// Returns the effect of a message without this field on a receiver that has it.
fn missing_effect(field: &Field) -> Effect {
    match field.presence {
        Presence::Required => AllFail,
        Presence::Optional => Works,
        Presence::Unknown => Unknown,
    }
}

/// Returns the effect of `skip_serializing_if` on a field that both versions have.
fn omission_effect(written: &Field, read: &Field) -> Effect {
    if written.may_be_omitted { missing_effect(read).min(SomeFail) } else { Works }
}

//! Compares two schemas.
//!
//! A change of a type has two effects. *Forward*, the old version writes a value and the new one reads it. *Backward*, the new
//! version writes and the old one reads. For an old client, arguments travel forward and results backward.

use std::collections::BTreeSet;

use super::{
    Change, Definition,
    Effect::{self, AllFail, Ignored, SomeFail, Unknown, Works},
    Field, MethodSchema, Presence, Report, Schema, ServiceSchema, Severity, Type, Variant, hidden, untraced,
};
use crate::{
    codec::{NESTING_DEPTH_MAX, letters},
    descriptor::Idempotency,
};

/// Lists the changes from `old` to `new` with their effects on calls between the two versions.
///
/// It does not list changes without an effect, such as renamed types or reordered fields. It does not detect a changed meaning
/// or validation of a value: a `String` that becomes a `Uuid` is a string in both schemas. See the [module](super) for an example.
pub fn check(old: &Schema, new: &Schema) -> Report {
    let (mut report, empty) = (Report::default(), ServiceSchema::default());
    for name in old.services.keys().chain(new.services.keys()).collect::<BTreeSet<_>>() {
        let [old, new] = [old, new].map(|schema| schema.services.get(name).unwrap_or(&empty));
        let revealed = hidden::reveal(old).zip(hidden::reveal(new));

        let traced = [old, new];
        let (old, new) = revealed.as_ref().map_or((old, new), |(old, new)| (old, new));
        let visited = BTreeSet::new();
        Comparison {
            old,
            new,
            traced,
            report: &mut report,
            is_response: false,
            is_hidden: false,
            visited,
            depth: 0,
        }
        .compare_services(name);
    }
    report
}

struct Comparison<'s> {
    old: &'s ServiceSchema,
    new: &'s ServiceSchema,
    /// The services without their [`hidden`] types.
    traced: [&'s ServiceSchema; 2],
    report: &'s mut Report,
    is_response: bool,
    /// Whether only schemars describes the current type. It does not show aliases, so calls that seem to fail can succeed.
    is_hidden: bool,
    /// The named types that were compared for the current request or response.
    visited: BTreeSet<(&'s Type, &'s Type)>,
    depth: usize,
}

impl<'s> Comparison<'s> {
    fn add(&mut self, at: &str, description: String, forward: Effect, backward: Effect) -> &mut Change {
        let (old_clients, new_clients) =
            if self.is_response { (backward, forward) } else { (forward, backward) };
        let severity = match (old_clients, forward, backward) {
            (AllFail, ..) if !self.is_hidden => Severity::Breaking,
            (_, Works, Works | Ignored) => Severity::Info,
            _ => Severity::Warning,
        };
        self.report.changes.push_mut(Change {
            location: at.to_owned(),
            description,
            old_clients,
            new_clients,
            severity,
        })
    }

    /// Adds a change after which one version lacks a field. It counts as breaking if the field may be required.
    fn add_missing_field(
        &mut self,
        at: &str,
        description: String,
        forward: Effect,
        backward: Effect,
    ) -> &mut Change {
        let change = self.add(at, description, forward, backward);
        if change.old_clients == Unknown {
            change.severity = Severity::Breaking;
        }
        change
    }

    /// Adds a change with which calls can succeed with another value than the one that was sent.
    fn add_changed_value(&mut self, at: &str, description: String) {
        self.add(at, description, Unknown, Unknown).severity = Severity::Breaking;
    }

    /// Returns the sender and the receiver in the calls of old clients.
    fn for_old_clients<T>(&self, old: T, new: T) -> (T, T) {
        if self.is_response { (new, old) } else { (old, new) }
    }

    fn start_message(&mut self, is_response: bool) {
        self.is_response = is_response;
        self.visited.clear();
    }

    fn compare_services(&mut self, service: &str) {
        let [old, new] = [self.old, self.new].map(|service| Vec::from_iter(&service.methods));
        for pair in pair_by_name(&old, &new, |(name, method)| (name, &method.aliases)) {
            self.start_message(false);
            match pair {
                Pair::Removed((name, _)) => {
                    self.add(&format!("{service}/{name}"), "method removed".into(), AllFail, Works);
                }
                Pair::Added((name, _)) => {
                    self.add(&format!("{service}/{name}"), "method added".into(), Works, AllFail).severity =
                        Severity::Info;
                }
                Pair::Kept((old_name, old), (new_name, new), is_read) => {
                    let at = format!("{service}/{new_name}");
                    if old_name != new_name {
                        let [forward, backward] =
                            is_read.map(|is_read| if is_read { Works } else { AllFail });
                        self.add(&at, format!("method renamed from `{old_name}`"), forward, backward);
                    }
                    self.compare_record_names(&at, [(old_name, old), (new_name, new)]);
                    self.compare_methods(&at, old, new);
                }
            }
        }
    }

    /// Compares the names under which a store has the records of a keyed method.
    fn compare_record_names(&mut self, at: &str, versions: [(&String, &MethodSchema); 2]) {
        let [old, new] = versions.map(|(name, method)| method.aliases.first().unwrap_or(name));
        if old != new && versions.iter().all(|(_, method)| method.idempotency == Idempotency::Keyed) {
            let description = format!(
                "records of keyed calls renamed from `{old}` to `{new}`, so a retry can run again; keep `{old}` as the first `alias`"
            );
            self.add(at, description, Works, Works).severity = Severity::Warning;
        }
    }

    fn compare_methods(&mut self, at: &str, old: &'s MethodSchema, new: &'s MethodSchema) {
        if old.kind != new.kind {
            self.add(at, format!("kind changed from {:?} to {:?}", old.kind, new.kind), AllFail, AllFail);
            return;
        }
        let (before, after) = (old.idempotency, new.idempotency);
        if before != after && [before, after].contains(&Idempotency::Keyed) {
            let verb = if after == Idempotency::Keyed { "added" } else { "removed" };
            self.add(at, format!("parameter `request_id` {verb}"), AllFail, AllFail);
        } else if before.is_idempotent() != after.is_idempotent() {
            let description = format!(
                "idempotency changed from {before:?} to {after:?}; clients retry according to their own version"
            );
            self.add(at, description, Works, Works).severity = Severity::Warning;
        }
        self.compare_arguments(&format!("{at} arguments"), &old.arguments, &new.arguments);
        if let (Some(old), Some(new)) = (&old.request_item, &new.request_item) {
            self.compare_types(&format!("{at} request item"), old, new);
        }
        self.start_message(true);
        self.compare_types(&format!("{at} result"), &old.result, &new.result);
        self.compare_types(&format!("{at} error"), &old.error, &new.error);
    }

    /// Matches arguments as a server does: by name, and with equal counts also by position.
    fn compare_arguments(&mut self, at: &str, old: &'s [Field], new: &'s [Field]) {
        let reads = |receiver: &Field, sender: &Field| {
            receiver.name == sender.name || receiver.aliases.contains(&sender.name)
        };
        let has_other_partner = |field: &Field, fields: &[Field], paired: &Field| {
            fields.iter().any(|other| other != paired && (reads(field, other) || reads(other, field)))
        };
        let is_renamed = |(before, after): &(&Field, &Field)| {
            old.len() == new.len()
                && before.name != after.name
                && !has_other_partner(before, new, after)
                && !has_other_partner(after, old, before)
        };

        // A server takes an unknown argument for a missing one at its position, even if an alias in the client shows the right one.
        let is_taken = |senders: &[Field], receivers: &[Field], index: usize| {
            receivers.iter().all(|receiver| !reads(receiver, &senders[index]))
                && senders.iter().all(|sender| !reads(&receivers[index], sender))
        };
        for (index, pair) in old.iter().zip(new).enumerate().filter(|_| old.len() == new.len()) {
            if !is_renamed(&pair) && (is_taken(old, new, index) || is_taken(new, old, index)) {
                let (before, after) = (&pair.0.name, &pair.1.name);
                self.add_changed_value(at, format!(
                    "argument `{after}` is at the position of `{before}`, and one can get the value of the other; keep the order until \
                     both versions have the new names"
                ));
            }
        }

        let (mut other_old, mut other_new) = (Vec::from_iter(old), Vec::from_iter(new));
        for (before, after) in old.iter().zip(new).filter(is_renamed) {
            let (old_name, name) = (&before.name, &after.name);
            let is_read = [reads(after, before), reads(before, after)];

            if is_read.contains(&true) {
                // Without an alias, a server finds an optional argument by its position only if nothing else has changed.
                let are_required = [before, after].iter().all(|field| field.presence == Presence::Required);
                let [forward, backward] =
                    is_read.map(|is_read| if is_read || are_required { Works } else { Unknown });
                self.add(at, format!("argument `{name}` renamed from `{old_name}`"), forward, backward);
            } else {
                self.add_changed_value(at, format!(
                    "argument `{name}` is in place of `{old_name}`; if it was renamed, add `#[rpc(alias = \"{old_name}\")]` to it, and \
                     otherwise keep `{old_name}` until no client sends it"
                ));
            }
            self.compare_types(&format!("{at}.{}", after.name), &before.value, &after.value);
            other_old.retain(|field| *field != before);
            other_new.retain(|field| *field != after);
        }

        let unreached =
            [untraced::unreached_arguments(self.old, old), untraced::unreached_arguments(self.new, new)];
        for name in BTreeSet::from_iter(unreached.concat()) {
            if [&other_old, &other_new].iter().all(|fields| fields.iter().any(|field| field.name == *name)) {
                self.report.unchecked.push(format!("{at}.{name}"));
                other_old.retain(|field| field.name != *name);
                other_new.retain(|field| field.name != *name);
            }
        }

        self.compare_fields(
            at,
            &|name| format!("argument `{name}`"),
            (&other_old, Ignored),
            (&other_new, Ignored),
        );
    }

    fn compare_types(&mut self, at: &str, old: &'s Type, new: &'s Type) {
        let is_named = matches!(old, Type::Named(_)) || matches!(new, Type::Named(_));
        if self.depth == 2 * NESTING_DEPTH_MAX {
            self.report.unchecked.push(at.to_owned());
        } else if !is_named || self.visited.insert((old, new)) {
            self.depth += 1;
            let (old, new) = (self.old.resolve(old), self.new.resolve(new));
            if let Some((forward, backward)) = self.compare_content(at, old, new) {
                self.add(at, format!("type changed from `{old}` to `{new}`"), forward, backward);
            }
            self.depth -= 1;
        }
    }

    /// Compares the parts of two types. Returns the effects if the types themselves differ.
    fn compare_content(&mut self, at: &str, old: &'s Type, new: &'s Type) -> Option<(Effect, Effect)> {
        const BYTE: &Type = &Type::Unsigned(8);
        match (old, new) {
            (Type::Any, Type::Any) => self.report.unchecked.push(at.to_owned()),
            (Type::Any, _) | (_, Type::Any) => return Some((Unknown, Unknown)),
            (Type::Optional(old), Type::Optional(new)) => self.compare_types(at, old, new),
            (_, Type::Optional(new)) => {
                self.compare_types(at, old, new);
                return Some((Works, SomeFail));
            }
            (Type::Optional(old), _) => {
                self.compare_types(at, old, new);
                return Some((SomeFail, Works));
            }
            (Type::List(old), Type::List(new)) => self.compare_types(&format!("{at}[]"), old, new),
            (Type::Binary, Type::List(new)) => self.compare_types(&format!("{at}[]"), BYTE, new),
            (Type::List(old), Type::Binary) => self.compare_types(&format!("{at}[]"), old, BYTE),
            (Type::Map(old_key, old), Type::Map(new_key, new)) => {
                self.compare_types(&format!("{at}[key]"), old_key, new_key);
                self.compare_types(&format!("{at}[]"), old, new);
            }
            (Type::Tuple(old), Type::Tuple(new)) if old.len() == new.len() => {
                self.compare_elements(at, old, new);
            }
            (Type::Named(old), Type::Named(new)) => {
                let is_traced =
                    self.traced[0].types.contains_key(old) && self.traced[1].types.contains_key(new);
                let outer = std::mem::replace(&mut self.is_hidden, !is_traced);
                let effects = self.compare_definitions(at, old, new);
                self.is_hidden = outer;
                return effects;
            }
            _ if old == new => {}
            _ => return Some((conversion_effect(old, new), conversion_effect(new, old))),
        }
        None
    }

    fn compare_elements(&mut self, at: &str, old: &'s [Type], new: &'s [Type]) {
        for index in 0..old.len() {
            let at = format!("{at}.{index}");
            if untraced::is_unreached(self.old, old, index) || untraced::is_unreached(self.new, new, index) {
                self.report.unchecked.push(at);
            } else {
                self.compare_types(&at, &old[index], &new[index]);
            }
        }
    }

    fn compare_definitions(&mut self, at: &str, old_name: &str, name: &str) -> Option<(Effect, Effect)> {
        match (self.old.types.get(old_name)?, self.new.types.get(name)?) {
            (
                Definition::Struct { fields: old, rejects_unknown: old_rejects },
                Definition::Struct { fields: new, rejects_unknown: new_rejects },
            ) => {
                let [old_unknown, new_unknown] =
                    [old_rejects, new_rejects].map(|rejects| if *rejects { AllFail } else { Ignored });
                let old_fields = untraced::fields_without_aliases(self.old, old, new);
                let new_fields = untraced::fields_without_aliases(self.new, new, old);

                self.compare_aliases(at, name, &old_fields, &new_fields);
                self.compare_fields(
                    at,
                    &|field| format!("field `{name}.{field}`"),
                    (&old_fields, old_unknown),
                    (&new_fields, new_unknown),
                );
            }
            (
                Definition::Enum { variants: old, accepts_unknown: old_accepts },
                Definition::Enum { variants: new, accepts_unknown: new_accepts },
            ) => self.compare_variants(at, name, (old, *old_accepts), (new, *new_accepts)),
            _ => return Some((AllFail, AllFail)),
        }
        None
    }

    /// Reports each field that has the names of several fields of the other version. serde rejects them as duplicates.
    fn compare_aliases(&mut self, at: &str, name: &str, old: &[&Field], new: &[&Field]) {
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

    /// Compares two lists of fields. Each comes with the effect of a field that its version does not know.
    fn compare_fields(
        &mut self,
        at: &str,
        label: &dyn Fn(&str) -> String,
        (old, old_unknown): (&[&'s Field], Effect),
        (new, new_unknown): (&[&'s Field], Effect),
    ) {
        let describe = |field: &Field, verb| match field.presence {
            Presence::Required => format!("required {} {verb}", label(&field.name)),
            Presence::Optional => format!("optional {} {verb}", label(&field.name)),
            Presence::Unknown => format!(
                "{} {verb}, which may be required: an earlier field accepts no sample value; declare a field with a default before it",
                label(&field.name)
            ),
        };
        let pairs = pair_by_name(old, new, |field| (&field.name, &field.aliases));
        for (old, new) in replacements(&pairs) {
            if self.for_old_clients(old, new).1.presence == Presence::Optional
                && self.can_be_renamed(old, new)
            {
                self.add_changed_value(at, format!(
                    "{} can be `{}` with a new name, whose value would be lost; keep the name, add `#[serde(alias)]` in an argument, or remove `{}` in a later version",
                    label(&new.name), old.name, old.name
                ));
            }
        }

        for pair in pairs {
            match pair {
                Pair::Added(new) => {
                    self.add_missing_field(at, describe(new, "added"), missing_effect(new), old_unknown);
                }
                Pair::Removed(old) => {
                    self.add_missing_field(at, describe(old, "removed"), new_unknown, missing_effect(old));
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

    /// Compares a field that both versions have. The effects are those of its name and its presence.
    fn compare_kept_field(
        &mut self,
        at: &str,
        label: &str,
        old: &'s Field,
        new: &'s Field,
        [forward, backward]: [Effect; 2],
    ) {
        if old.name != new.name {
            let change =
                self.add_missing_field(at, format!("{label} renamed from `{}`", old.name), forward, backward);
            change.raise_for_lost_value();
        } else if self.has_other_presence(old, new) && forward.max(backward) > Unknown {
            let description = format!("{label} can be omitted by one version, but the other requires it");
            self.add(at, description, forward, backward);
        }

        self.compare_defaults(at, label, old, new);
        self.compare_types(&format!("{at}.{}", new.name), &old.value, &new.value);
    }

    /// Returns whether a removed and an added field have similar names, or types that can hold the same values.
    fn can_be_renamed(&self, old: &Field, new: &Field) -> bool {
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
    fn compare_variants(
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

        for pair in pairs {
            match pair {
                Pair::Added(new) => {
                    self.add(at, describe(new, "added"), Works, unknown(new, old_accepts));
                }
                Pair::Removed(old) => {
                    self.add(at, describe(old, "removed"), unknown(old, new_accepts), Works);
                }
                Pair::Kept(old, new, [new_reads, old_reads]) => {
                    if old.name != new.name {
                        let forward = if new_reads { Works } else { unknown(old, new_accepts) };
                        let backward = if old_reads { Works } else { unknown(new, old_accepts) };
                        let change = self.add(
                            at,
                            describe(new, &format!("renamed from `{}`", old.name)),
                            forward,
                            backward,
                        );
                        change.raise_for_lost_value();
                    }
                    self.compare_types(&format!("{at}.{}", new.name), content(old), content(new));
                }
            }
        }
    }
}

impl Change {
    /// Sets the severity of a renamed field or variant whose new name one version ignores.
    fn raise_for_lost_value(&mut self) {
        if self.old_clients == Ignored {
            self.severity = Severity::Breaking;
        } else if self.new_clients == Ignored {
            self.severity = self.severity.max(Severity::Warning);
        }
    }
}

/// A method, field or variant in two versions.
enum Pair<T> {
    Added(T),
    Removed(T),
    /// The old and the new item, and whether the receiver knows the sender's name forward and backward.
    Kept(T, T, [bool; 2]),
}

/// Pairs the items of which one version reads the other. `names` returns the name and the aliases of an item.
fn pair_by_name<'s, T: Copy>(
    old: &[T],
    new: &[T],
    names: impl Fn(T) -> (&'s String, &'s Vec<String>),
) -> Vec<Pair<T>> {
    let reads = |receiver, sender| {
        names(receiver).0 == names(sender).0 || names(receiver).1.contains(names(sender).0)
    };
    let pair = |old, new| {
        let is_read = [reads(new, old), reads(old, new)];
        is_read.contains(&true).then_some(Pair::Kept(old, new, is_read))
    };
    let kept = old.iter().flat_map(|old| new.iter().filter_map(|new| pair(*old, *new)));
    let removed = old.iter().filter(|old| new.iter().all(|new| pair(**old, *new).is_none()));
    let added = new.iter().filter(|new| old.iter().all(|old| pair(*old, **new).is_none()));
    kept.chain(removed.copied().map(Pair::Removed)).chain(added.copied().map(Pair::Added)).collect()
}

/// Returns each removed item with each added one.
fn replacements<T: Copy>(pairs: &[Pair<T>]) -> Vec<(T, T)> {
    let removed =
        pairs.iter().filter_map(|pair| if let Pair::Removed(old) = pair { Some(*old) } else { None });
    let added = pairs.iter().filter_map(|pair| if let Pair::Added(new) = pair { Some(*new) } else { None });
    removed.flat_map(|old| added.clone().map(move |new| (old, new))).collect()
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

/// Returns the effect of reading a value as another type. Conversions that are not listed count as failures.
fn conversion_effect(written: &Type, read: &Type) -> Effect {
    use Type::{Binary, Char, Float, Signed, Text, Unsigned};
    let all_values_fit = match (written, read) {
        (Unsigned(from), Unsigned(to)) | (Signed(from), Signed(to)) | (Float(from), Float(to)) => from <= to,
        (Unsigned(from), Signed(to) | Float(to)) | (Signed(from), Float(to)) => from < to,
        (Char, Text) | (Text, Binary) => true,
        (Signed(_), Unsigned(_)) | (Text, Char) | (Binary, Text) => false,
        _ => return AllFail,
    };
    if all_values_fit { Works } else { SomeFail }
}

//! Compares the arguments of two versions of a method. A server matches them by name.

use std::collections::BTreeSet;

use super::{Comparison, retries::is_option};
use crate::schema::{
    Effect::{AllFail, Ignored, SomeFail, Works},
    Field, Presence, Severity, untraced,
};

impl<'s> Comparison<'s> {
    pub(super) fn compare_arguments(&mut self, at: &str, old: &'s [Field], new: &'s [Field]) {
        let (mut other_old, mut other_new) = (Vec::from_iter(old), Vec::from_iter(new));

        for (before, after) in old.iter().zip(new).filter(|_| old.len() == new.len()) {
            let is_renamed = before.name != after.name
                && !has_other_partner(before, new, after)
                && !has_other_partner(after, old, before);

            if is_renamed {
                self.compare_renamed_argument(at, before, after);
                other_old.retain(|field| *field != before);
                other_new.retain(|field| *field != after);
            }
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

    fn compare_renamed_argument(&mut self, at: &str, before: &'s Field, after: &'s Field) {
        let (old_name, name) = (&before.name, &after.name);
        let are_optional = [before, after].iter().all(|field| field.presence == Presence::Optional);
        let rejected = if are_optional { SomeFail } else { AllFail };
        let is_read = [reads(after, before), reads(before, after)];
        let [forward, backward] = is_read.map(|is_read| if is_read { Works } else { rejected });

        if is_read.contains(&true) {
            self.add(at, format!("argument `{name}` renamed from `{old_name}`"), forward, backward);
            // A record has the names of only the optional arguments.
            if is_option(self.new, after) {
                self.warn_of_retries();
            }
        } else {
            let description = format!(
                "argument `{name}` is in place of `{old_name}`; if it was renamed, add `#[rpc(alias = \"{old_name}\")]` to it, and \
                 otherwise keep `{old_name}` until no client sends it"
            );
            self.add(at, description, forward, backward).severity = Severity::Breaking;
        }
        self.compare_types(&format!("{at}.{}", after.name), &before.value, &after.value);
    }
}

fn reads(receiver: &Field, sender: &Field) -> bool {
    receiver.name == sender.name || receiver.aliases.contains(&sender.name)
}

fn has_other_partner(field: &Field, fields: &[Field], paired: &Field) -> bool {
    fields.iter().any(|other| other != paired && (reads(field, other) || reads(other, field)))
}

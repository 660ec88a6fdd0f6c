//! Finds the changes of a keyed method's arguments after which a retry has other arguments than its record.
//!
//! A store compares the portable form of the arguments. It has the names and the order of fields, the names of variants, and the
//! kinds of values. It lacks the sizes of integers, and the fields that are `None`.

use super::{Comparison, pairs::Pair};
use crate::schema::{Effect::Works, Field, ServiceSchema, Severity, Type, untraced};

impl Comparison<'_> {
    /// Adds the effect on retries to the last change.
    pub(super) fn warn_of_retries(&mut self) {
        let Some(change) = self.report.changes.last_mut() else { return };
        if self.is_recorded && change.severity != Severity::Breaking {
            change.severity = Severity::Warning;
            change.description += ", so a retry of a keyed call from before the deployment can get `RequestIdReused`; finish the open \
                                   requests first, or add an `Option` or a new method instead";
        }
    }

    /// Reports a change that affects only retries.
    pub(super) fn add_retry_warning(&mut self, at: &str, description: String) {
        if self.is_recorded {
            self.add(at, description, Works, Works);
            self.warn_of_retries();
        }
    }

    /// Reports the first two fields that have changed their order. `pairs` has the order of the old version.
    pub(super) fn compare_field_order(
        &mut self,
        at: &str,
        label: &dyn Fn(&str) -> String,
        pairs: &[Pair<&Field>],
        new: &[&Field],
    ) {
        let positions = Vec::from_iter(pairs.iter().filter_map(|pair| match pair {
            Pair::Kept(_, kept, _) => new.iter().position(|field| field.name == kept.name),
            _ => None,
        }));

        if let Some(&[first, second]) = positions.windows(2).find(|pair| pair[0] > pair[1]) {
            self.add_retry_warning(
                at,
                format!("{} moved before `{}`", label(&new[second].name), new[first].name),
            );
        }
    }

    /// Reports a field that only one version leaves out at another value than `None`.
    pub(super) fn compare_omission(&mut self, at: &str, label: &str, old: &Field, new: &Field) {
        // The trace sees that a field is left out only in a complete sample.
        let is_traced = !untraced::can_stop_trace(self.old, &old.value);

        if is_traced && old.may_be_omitted != new.may_be_omitted && !is_option(self.new, new) {
            self.add_retry_warning(at, format!("{label} has `skip_serializing_if` in only one version"));
        }
    }
}

pub(super) fn is_option(schema: &ServiceSchema, field: &Field) -> bool {
    matches!(schema.resolve(&field.value), Type::Optional(_))
}

pub(super) fn is_integer(value: &Type) -> bool {
    matches!(value, Type::Unsigned(_) | Type::Signed(_))
}

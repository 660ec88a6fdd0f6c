//! Compares two versions of a type.

use super::{Comparison, Reader, retries::is_integer, untagged};
use crate::{
    codec::NESTING_DEPTH_MAX,
    schema::{
        Definition,
        Effect::{self, AllFail, Ignored, SomeFail, Unknown, Works},
        ServiceSchema, Type, untraced,
    },
};

impl<'s> Comparison<'s> {
    pub(super) fn compare_types(&mut self, at: &str, old: &'s Type, new: &'s Type) {
        let is_named = matches!(old, Type::Named(_)) || matches!(new, Type::Named(_));
        let is_hidden = |value: &Type, traced: &ServiceSchema| matches!(value, Type::Named(name) if !traced.types.contains_key(name));
        let is_buffered = is_hidden(old, self.traced[0]) || is_hidden(new, self.traced[1]);

        self.with_reader(if is_buffered { Reader::Buffered } else { Reader::Direct }, |this| {
            if this.depth == 2 * NESTING_DEPTH_MAX {
                this.report.unchecked.push(at.to_owned());
            } else if !is_named || this.visited.insert((old, new, this.reader)) {
                this.depth += 1;
                this.compare_resolved(at, this.old.resolve(old), this.new.resolve(new));
                this.depth -= 1;
            }
        });
    }

    fn compare_resolved(&mut self, at: &str, old: &'s Type, new: &'s Type) {
        let Some((forward, backward)) = self.compare_content(at, old, new) else { return };
        let description = format!("type changed from `{old}` to `{new}`");
        // The content of an `Option` is compared separately.
        let has_option = matches!(old, Type::Optional(_)) || matches!(new, Type::Optional(_));
        let rounds =
            |read: &Type, effect| matches!(read, Type::Float(_)) && effect == SomeFail && !has_option;
        let is_container =
            |value: &Type| matches!(value, Type::Named(_) | Type::Map(..) | Type::List(_) | Type::Tuple(_));
        let is_unproven =
            forward == Unknown || forward == AllFail && (is_container(old) || is_container(new));

        let consequence = match self.reader {
            Reader::Direct => None,
            _ if rounds(new, forward) || rounds(old, backward) => Some("rounds numbers"),
            _ => is_unproven.then_some("can read a value as another one"),
        };
        match consequence {
            Some(consequence) => self.add_changed_value(at, format!(
                "{description}, and serde {consequence} inside `tag`, `untagged` and `flatten`; add a new field or method instead"
            )),
            None => self.add(at, description, forward, backward),
        };
        if !(is_integer(old) && is_integer(new)) {
            self.warn_of_retries();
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
            (Type::Binary, Type::List(element)) => {
                self.add_retry_warning(at, format!("type changed from `{old}` to `{new}`"));
                self.compare_types(&format!("{at}[]"), BYTE, element);
            }
            (Type::List(element), Type::Binary) => {
                self.add_retry_warning(at, format!("type changed from `{old}` to `{new}`"));
                self.compare_types(&format!("{at}[]"), element, BYTE);
            }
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
                self.compare_flattening(at, (old_name, old), (name, new));
                self.with_reader(untagged::reader_of_fields(old, new), |this| {
                    this.compare_fields(
                        at,
                        &|field| format!("field `{name}.{field}`"),
                        (&old_fields, old_unknown),
                        (&new_fields, new_unknown),
                    );
                });
            }
            (
                Definition::Enum { variants: old, accepts_unknown: old_accepts },
                Definition::Enum { variants: new, accepts_unknown: new_accepts },
            ) => self.compare_variants(at, name, (old, *old_accepts), (new, *new_accepts)),
            _ => return Some((AllFail, AllFail)),
        }
        None
    }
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

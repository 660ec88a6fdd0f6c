//! Compares two schemas.
//!
//! A change of a type has two effects. *Forward*, the old version writes a value and the new one reads it. *Backward*, the new
//! version writes and the old one reads. For an old client, arguments travel forward and results backward.

mod arguments;
mod members;
mod pairs;
mod retries;
mod types;
mod untagged;

use std::collections::BTreeSet;

use self::pairs::{Pair, pair_by_name};
use super::{
    Change,
    Effect::{self, AllFail, Ignored, SomeFail, Unknown, Works},
    MethodSchema, Report, Schema, ServiceSchema, Severity, Type, hidden,
    inferred::UNNAMED,
};
use crate::descriptor::Idempotency;

/// Lists the changes from `old` to `new` with their effects on calls between the two versions.
///
/// It does not list changes without an effect, such as renamed types or reordered variants. It does not detect a changed meaning
/// or validation of a value: a `String` that becomes a `Uuid` is a string in both schemas. See the [module](super) for an example.
pub fn check(old: &Schema, new: &Schema) -> Report {
    let (mut report, empty) = (Report::default(), ServiceSchema::default());
    for name in old.services.keys().chain(new.services.keys()).collect::<BTreeSet<_>>() {
        let traced = [old, new].map(|schema| schema.services.get(name).unwrap_or(&empty));
        let described = hidden::reveal(traced[0]).zip(hidden::reveal(traced[1]));
        let mut found = compare(name, traced, described.as_ref().map_or(traced, |(old, new)| [old, new]));

        let is_detailed = traced.iter().all(|service| service.details.0.is_some());
        if !found.unchecked.is_empty() && !is_detailed {
            report.advice.0 =
                Some("write both files with `Schema::to_detailed_json`, or use `#[rpc_trait(schemars)]`");
        } else if !found.unchecked.is_empty() && described.is_none() {
            report.advice.0.get_or_insert("use `#[rpc_trait(schemars)]`");
        }

        if is_detailed
            && let [Some(old), Some(new)] = traced.map(|service| Some(service.inferred()?.apply(service)))
        {
            add_inferred(&mut found, compare(name, traced, [&old, &new]), described.is_some());
        }

        found.raise_opposite_orders();
        report.changes.extend(found.changes);
        report.unchecked.extend(found.unchecked);
    }
    report
}

fn compare(service: &str, traced: [&ServiceSchema; 2], [old, new]: [&ServiceSchema; 2]) -> Report {
    let mut comparison = Comparison {
        old,
        new,
        traced,
        report: Report::default(),
        is_response: false,
        is_recorded: false,
        is_hidden: false,
        reader: Reader::Direct,
        visited: BTreeSet::new(),
        depth: 0,
    };
    comparison.compare_services(service);
    comparison.report
}

/// Adds the changes that only the inferred types show. These can be incomplete, so only a lost value is breaking.
fn add_inferred(report: &mut Report, inferred: Report, is_described: bool) {
    for mut change in inferred.changes {
        change.description = without_inferred_names(&change.description);
        if [change.old_clients, change.new_clients] == [Unknown; 2] {
            change.severity = Severity::Breaking;
        }

        let is_inside = |outer: &String| {
            change
                .location
                .strip_prefix(outer)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        };
        let is_loss = change.severity == Severity::Breaking && change.old_clients <= Unknown;
        let is_new = report.unchecked.iter().any(is_inside) || is_loss && !is_described;

        if !is_loss {
            change.severity = change.severity.min(Severity::Warning);
        }
        if is_new && !report.changes.contains(&change) {
            let method = |change: &Change| change.location.split(' ').next().map(str::to_owned);
            let last = report.changes.iter().rposition(|other| method(other) <= method(&change));
            report.changes.insert(last.map_or(0, |last| last + 1), change);
        }
    }
}

/// Removes the number from each name of an inferred type, and the name of a type that has none in the program.
fn without_inferred_names(description: &str) -> String {
    let mut parts = description.split('#');
    let mut text = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        let rest = part.trim_start_matches(|letter: char| letter.is_ascii_digit());
        if rest.len() == part.len() {
            text = format!("{text}#{part}");
        } else if let Some(start) = text.strip_suffix(UNNAMED) {
            let member = rest.strip_prefix('.').or(rest.strip_prefix("::"));
            text = member.map_or(format!("{start}_{rest}"), |member| format!("{start}{member}"));
        } else {
            text += rest;
        }
    }
    text
}

/// The way in which serde reads a value, from the most to the least predictable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reader {
    Direct,
    /// Inside `tag`, `untagged` or `flatten`, serde converts values without the checks of the codec.
    Buffered,
    /// If a variant of an `untagged` enum rejects the value, another one can accept it.
    Backtracking,
}

struct Comparison<'s> {
    old: &'s ServiceSchema,
    new: &'s ServiceSchema,
    /// The services without their [`hidden`] or inferred types.
    traced: [&'s ServiceSchema; 2],
    report: Report,
    is_response: bool,
    /// Whether the current type is in the arguments of a keyed method, which a retry must repeat.
    is_recorded: bool,
    /// Whether the trace lacks the current type. Its aliases are then unknown, so calls that seem to fail can succeed.
    is_hidden: bool,
    reader: Reader,
    /// The named types that were compared for the current request or response.
    visited: BTreeSet<(&'s Type, &'s Type, Reader)>,
    depth: usize,
}

impl<'s> Comparison<'s> {
    fn add(&mut self, at: &str, description: String, forward: Effect, backward: Effect) -> &mut Change {
        if self.reader == Reader::Backtracking && forward.max(backward) >= SomeFail {
            return self.add_other_variant(at, &description);
        }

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
    fn add_changed_value(&mut self, at: &str, description: String) -> &mut Change {
        let change = self.add(at, description, Unknown, Unknown);
        change.severity = Severity::Breaking;
        change
    }

    /// Runs `compare` for a part that serde reads with `reader`, unless the current one is less predictable.
    fn with_reader(&mut self, reader: Reader, compare: impl FnOnce(&mut Self)) {
        let outer = self.reader;
        self.reader = outer.max(reader);
        compare(self);
        self.reader = outer;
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

    /// Compares the positions at which a stream is resumed. A server rejects a continuation with another one.
    fn compare_resumption(&mut self, at: &str, old: &MethodSchema, new: &MethodSchema) {
        let Some(before) = &old.resume else { return };
        let argument = new.arguments.iter().find(|argument| new.resume.as_ref() == Some(&argument.name));
        let is_kept = argument.is_some_and(|argument| argument.has_name(before));

        if !is_kept || old.cursor != new.cursor {
            let description = "`resume` or `cursor` changed, so a stream cannot move between the versions";
            self.add(at, description.to_owned(), Works, Works).severity = Severity::Warning;
        }
    }

    /// Compares whether the method has `start` and `status`. Its ordinary calls work with both versions.
    fn compare_durability(&mut self, at: &str, old: &MethodSchema, new: &MethodSchema) {
        if old.durable && !new.durable {
            let description = "`durable` removed, and with it `start` and `status`";
            self.add(at, description.to_owned(), AllFail, Works).severity = Severity::Breaking;
        } else if new.durable && !old.durable {
            let description = "`durable` added; `start` and `status` need a new server";
            self.add(at, description.to_owned(), Works, Works);
        }
    }

    /// Compares the arguments that select the worker. Each client routes according to its own version.
    fn compare_routes(&mut self, at: &str, old: &MethodSchema, new: &MethodSchema) {
        let verb = match (&old.route, new.route_argument()) {
            (None, None) => return,
            (Some(before), Some((_, argument))) if argument.has_name(before) => return,
            (None, _) => "added",
            (_, None) => "removed",
            _ => "changed",
        };

        let (severity, harm) = if new.idempotency == Idempotency::Keyed {
            (
                Severity::Breaking,
                "; without a shared store, calls fail or run twice; add a new method instead",
            )
        } else {
            (Severity::Warning, "")
        };
        let description = format!("`route` {verb}, so old and new clients select different workers{harm}");
        self.add(at, description, Works, Works).severity = severity;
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
        self.compare_durability(at, old, new);
        self.compare_resumption(at, old, new);
        self.compare_routes(at, old, new);

        self.is_recorded = [before, after] == [Idempotency::Keyed; 2];
        self.compare_arguments(&format!("{at} arguments"), &old.arguments, &new.arguments);
        self.is_recorded = false;

        if let (Some(old), Some(new)) = (&old.request_item, &new.request_item) {
            self.compare_types(&format!("{at} request item"), old, new);
        }
        self.start_message(true);
        self.compare_types(&format!("{at} result"), &old.result, &new.result);
        self.compare_types(&format!("{at} error"), &old.error, &new.error);
    }
}

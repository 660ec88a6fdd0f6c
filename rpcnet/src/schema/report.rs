//! The result of a compatibility check.

use std::fmt;

use super::Unwritten;

/// The differences between two schemas. `Display` prints them as `rpcnet schema check` does.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The changes, ordered by method. A change of a type is listed for each method that uses the type.
    pub changes: Vec<Change>,
    /// The locations that have the type [`Any`](super::Type::Any) in both schemas. Changes there are detected only in part, and
    /// only in [detailed](super::Schema::to_detailed_json) schemas.
    pub unchecked: Vec<String>,
    /// The way to check more of these locations, unless the schemas have used all ways.
    pub(super) advice: Unwritten<Option<&'static str>>,
}

impl Report {
    /// Returns whether a change is [`Severity::Breaking`]. `rpcnet schema check` also fails for an [unchecked](Self::unchecked) part.
    pub fn is_breaking(&self) -> bool {
        self.count(Severity::Breaking) > 0
    }

    /// Makes a change of a service breaking if it fails all old clients, and another one does not let the clients go first.
    pub(super) fn raise_opposite_orders(&mut self) {
        // The location of a new method has no part. No call needs it yet.
        let needs_workers_first = |change: &&Change| {
            change.location.contains(' ')
                && upgraded_first(change.old_clients, change.new_clients) == Some("workers")
        };
        let Some(other) = self.changes.iter().find(needs_workers_first) else { return };
        let advice =
            format!("; {} needs the workers first, so deploy the two changes separately", other.location);

        for change in &mut self.changes {
            let needs_clients_first =
                (change.old_clients, change.new_clients) == (Effect::AllFail, Effect::Works);
            if needs_clients_first && change.severity < Severity::Breaking {
                change.severity = Severity::Breaking;
                change.description += &advice;
            }
        }
    }

    /// Returns whether all parts were checked, and all changes are [`Severity::Info`]. `rpcnet schema check --strict` requires this.
    pub fn is_clean(&self) -> bool {
        self.unchecked.is_empty() && self.count(Severity::Info) == self.changes.len()
    }

    fn count(&self, severity: Severity) -> usize {
        self.changes.iter().filter(|change| change.severity == severity).count()
    }
}

/// A difference between two schemas.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The method and the path to the value, such as `Orders/place arguments.order`.
    pub location: String,
    /// The difference, such as ``required field `Order.price` added``.
    pub description: String,
    /// The effect on calls of an old client to a new server.
    pub old_clients: Effect,
    /// The effect on calls of a new client to an old server.
    pub new_clients: Effect,
    /// Whether the change needs attention.
    pub severity: Severity,
}

/// The effect of a change on the calls between two versions, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// The calls succeed.
    Works,
    /// The calls succeed, but the receiver ignores the value. A server ignores no field, but rejects the call.
    Ignored,
    /// The schemas do not show the effect.
    Unknown,
    /// The calls fail for some values, such as a new variant.
    SomeFail,
    /// All calls fail whose messages contain the changed part.
    AllFail,
}

/// The importance of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// A new method or field, or a change with which all calls succeed and the new version reads all values of the old one.
    Info,
    /// Some calls can fail, a value is no longer read, or one end must be upgraded first.
    Warning,
    /// A server fails all calls of old clients, they lack a field that [may be required](super::Presence::Unknown), or a value can arrive
    /// changed without an error. A removed field counts only if calls fail in both orders of a deployment.
    Breaking,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Change { location, description, old_clients, new_clients, severity } in &self.changes {
            writeln!(f, "{severity}: {location}: {description}")?;
            writeln!(f, "    old client, new server: {old_clients}")?;
            writeln!(f, "    new client, old server: {new_clients}")?;
            if let Some(first) = upgraded_first(*old_clients, *new_clients) {
                writeln!(f, "    order: upgrade the {first} first")?;
            }
        }
        for location in &self.unchecked {
            writeln!(f, "not checked: {location}: the structure of the type is unknown")?;
        }
        if let Some(advice) = self.advice.0.filter(|_| !self.unchecked.is_empty()) {
            writeln!(f, "    to find a lost value there, {advice}")?;
        }

        let (breaking, warnings) = (self.count(Severity::Breaking), self.count(Severity::Warning));
        write!(f, "summary: changes={} breaking={breaking} warnings={warnings}", self.changes.len())
    }
}

/// Returns the end that a deployment must start with, if only one order fails no call.
fn upgraded_first(old_clients: Effect, new_clients: Effect) -> Option<&'static str> {
    match (old_clients, new_clients) {
        (Effect::Works | Effect::Ignored, Effect::SomeFail | Effect::AllFail) => Some("workers"),
        (Effect::SomeFail | Effect::AllFail, Effect::Works | Effect::Ignored) => Some("clients"),
        _ => None,
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Effect::Works => "calls succeed",
            Effect::Ignored => "calls succeed, the value is ignored",
            Effect::Unknown => "unknown",
            Effect::SomeFail => "calls fail for some values",
            Effect::AllFail => "calls fail",
        })
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Severity::Info => "info",
            Severity::Warning => "warning",
            Severity::Breaking => "breaking",
        })
    }
}

//! Finds workers that serve different services under one name.

use rpcnet::workspace::NAME_ADVICE;

use super::{Cause, Problem, Reading, Severity};

/// Returns a warning if the workers of `service` have entirely other methods than the first one.
pub fn find_name_conflict(service: &str, readings: &[Reading]) -> Option<Cause> {
    let mut workers = Vec::from_iter(
        readings.iter().filter_map(|(_, name, status)| Some((name, status.services.get(service)?))),
    );
    workers.sort_unstable_by_key(|(name, _)| *name);

    let (first_name, first) = *workers.first()?;
    let (_, other) = *workers.iter().find(|(_, other)| first.differs_entirely(other))?;
    let with_other = workers.iter().filter(|(_, version)| *version == other);

    Some(Cause {
        method: service.to_owned(),
        workers: with_other.map(|(name, _)| (*name).clone()).collect(),
        problem: Problem {
            severity: Severity::Warning,
            kind: "same_name",
            text: format!(
                "differs in each method from the service of the same name on {first_name}, so a call can reach the wrong service"
            ),
            fix: format!("unless a deployment is replacing one with the other, {NAME_ADVICE}"),
        },
    })
}

//! Finds workers that serve different services under one name.

use rpcnet::workspace::{NAME_ADVICE, ServiceVersion};

use super::{Cause, Problem, Reading, Severity};

/// Returns a warning if the workers of `service` have other type arguments than the first one, or entirely other methods.
pub fn find_name_conflict(service: &str, readings: &[Reading]) -> Option<Cause> {
    let mut workers = Vec::from_iter(
        readings.iter().filter_map(|(_, name, status)| Some((name, status.services.get(service)?))),
    );
    workers.sort_unstable_by_key(|(name, _)| *name);

    let (first_name, first) = *workers.first()?;
    let (difference, other) =
        workers.iter().find_map(|(_, other)| Some((difference(first, other)?, *other)))?;
    let with_other = workers.iter().filter(|(_, version)| *version == other);

    Some(Cause {
        method: service.to_owned(),
        workers: with_other.map(|(name, _)| (*name).clone()).collect(),
        problem: Problem {
            severity: Severity::Warning,
            kind: "same_name",
            text: format!("{difference} on {first_name}, so a call can reach the wrong service"),
            fix: format!("unless a deployment is replacing one with the other, {NAME_ADVICE}"),
        },
    })
}

fn difference(first: &ServiceVersion, other: &ServiceVersion) -> Option<String> {
    match (&first.generic_name, &other.generic_name) {
        (Some(first), Some(other)) if first != other => {
            Some(format!("serves `{other}` under the same name as `{first}`"))
        }
        _ if first.differs_entirely(other) => {
            Some("differs in each method from the service of the same name".to_owned())
        }
        _ => None,
    }
}

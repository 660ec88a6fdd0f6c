//! The committed list of the seeds that fail, in `known_failures.txt`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    ops::Range,
};

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/resilience/no_harm/known_failures.txt");

/// The seeds that the list covers. Any other one may fail in a way that the list has.
pub(super) const LISTED_SEEDS: Range<u64> = 0..400;

/// The seeds of each kind of failure, such as `lost_more Overloaded`.
pub(super) type Failures = BTreeMap<String, BTreeSet<u64>>;

/// The text of the list.
pub(super) struct KnownFailures(String);

impl KnownFailures {
    pub(super) fn read() -> Self {
        Self(fs::read_to_string(PATH).unwrap_or_else(|error| panic!("cannot read {PATH}: {error}")))
    }

    pub(super) fn write(&self) {
        fs::write(PATH, &self.0).unwrap_or_else(|error| panic!("cannot write {PATH}: {error}"));
    }

    /// Returns the failures that the list lacks.
    pub(super) fn unlisted(&self, found: &Failures) -> Failures {
        let listed = self.entries();
        filter(found, |kind, seed| {
            listed.get(kind).is_none_or(|seeds| LISTED_SEEDS.contains(seed) && !seeds.contains(seed))
        })
    }

    /// Returns the listed failures that have not occurred in a run of `seeds`.
    pub(super) fn passing(&self, found: &Failures, seeds: &Range<u64>) -> Failures {
        filter(&self.entries(), |kind, seed| {
            seeds.contains(seed) && found.get(kind).is_none_or(|seeds| !seeds.contains(seed))
        })
    }

    /// Replaces the entries of `seeds`. Adds no kind of failure, because that needs a cause.
    pub(super) fn update(&mut self, found: &Failures, seeds: &Range<u64>) {
        let update_line = |line: &str| {
            let Some((kind, mut listed)) = parse_line(line) else { return format!("{line}\n") };
            listed.retain(|seed| !seeds.contains(seed));
            listed.extend(found.get(&kind).into_iter().flat_map(|found| found.range(LISTED_SEEDS)));
            format_line(&kind, &listed) + "\n"
        };
        self.0 = self.0.lines().map(update_line).collect();
    }

    fn entries(&self) -> Failures {
        self.0.lines().filter_map(parse_line).filter(|(_, seeds)| !seeds.is_empty()).collect()
    }
}

pub(super) fn format_line(kind: &str, seeds: &BTreeSet<u64>) -> String {
    seeds.iter().fold(format!("{kind}:"), |line, seed| format!("{line} {seed}"))
}

fn parse_line(line: &str) -> Option<(String, BTreeSet<u64>)> {
    if line.starts_with('#') || line.trim().is_empty() {
        return None;
    }

    let entry = line.split_once(':').and_then(|(kind, seeds)| {
        Some((
            kind.to_owned(),
            seeds.split_whitespace().map(|seed| seed.parse().ok()).collect::<Option<_>>()?,
        ))
    });
    Some(entry.unwrap_or_else(|| panic!("invalid line {line:?} in {PATH}: write `KIND: SEED SEED`")))
}

fn filter(failures: &Failures, keep: impl Fn(&str, &u64) -> bool) -> Failures {
    let mut failures = failures.clone();
    failures.retain(|kind, seeds| {
        seeds.retain(|seed| keep(kind, seed));
        !seeds.is_empty()
    });
    failures
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list() -> KnownFailures {
        KnownFailures("# The cause: a limit.\nlost_more Overloaded: 2 4 50\n".to_owned())
    }

    fn failures(text: &str) -> Failures {
        KnownFailures(text.to_owned()).entries()
    }

    #[test]
    fn reports_new_failures_and_listed_seeds_that_pass() {
        let found = failures("lost_more Overloaded: 2 6 9000\nwrong_item: 2 9000");

        assert_eq!(list().unlisted(&found), failures("lost_more Overloaded: 6\nwrong_item: 2 9000"));
        assert_eq!(list().passing(&found, &(0..10)), failures("lost_more Overloaded: 4"));
    }

    #[test]
    fn an_update_keeps_causes_and_other_seeds_and_adds_no_kind() {
        let mut list = list();
        list.update(&failures("lost_more Overloaded: 2 6\nwrong_item: 2"), &(0..10));
        assert_eq!(list.0, "# The cause: a limit.\nlost_more Overloaded: 2 6 50\n");
    }
}

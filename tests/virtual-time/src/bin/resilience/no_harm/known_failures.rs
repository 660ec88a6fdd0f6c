//! The committed list of the seeds that fail, in `known_failures.txt`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    ops::Range,
};

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/bin/resilience/no_harm/known_failures.txt");

/// The seeds that the list covers. Any other one may fail in a way that the list has.
pub(super) const LISTED_SEEDS: Range<u64> = 0..2000;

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

    /// Removes the entries of `seeds` that pass, and adds a new one to the first line of its kind. Adds no kind of failure, because
    /// that needs a cause.
    pub(super) fn update(&mut self, found: &Failures, seeds: &Range<u64>) {
        let passing = self.passing(found, seeds);
        let mut unlisted = self.unlisted(found);

        let update_line = |line: &str| {
            let Some((kind, mut listed)) = parse_line(line) else { return format!("{line}\n") };
            listed.retain(|seed| passing.get(&kind).is_none_or(|passing| !passing.contains(seed)));
            listed.extend(unlisted.remove(&kind).unwrap_or_default().range(LISTED_SEEDS));
            format_line(&kind, &listed) + "\n"
        };
        self.0 = self.0.lines().map(update_line).collect();
    }

    /// A kind has one line per cause.
    fn entries(&self) -> Failures {
        let mut entries = Failures::new();
        for (kind, seeds) in self.0.lines().filter_map(parse_line).filter(|(_, seeds)| !seeds.is_empty()) {
            entries.entry(kind).or_default().extend(seeds);
        }
        entries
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

    #[test]
    fn a_seed_stays_below_its_cause_if_its_kind_has_several() {
        let mut list = KnownFailures("# A limit.\nless_work: 2 4\n# A retry.\nless_work: 6 8\n".to_owned());
        assert_eq!(list.unlisted(&failures("less_work: 2 3 6")), failures("less_work: 3"));

        list.update(&failures("less_work: 2 3 6"), &(0..10));
        assert_eq!(list.0, "# A limit.\nless_work: 2 3\n# A retry.\nless_work: 6\n");
    }
}

//! The worst values that pass. A better value never fails.

use super::{
    AnyCell,
    cell::Case,
    goal::Goal::{self, IdealWork, LossRatio, Median, Protected, Recovery, UnevenTail, UsefulWork},
    workload::Workload,
};

/// The first of the seeds for whose median the bounds hold.
pub(super) const FIRST_SEED: u64 = 1;

/// The useful work under overload, in percent, in the cells that are not fixed.
const FURTHER_USEFUL_WORK_MIN: f64 = 90.0;
/// The mean useful work at the bottlenecks, in percent. That of a single shared bottleneck depends much on chance.
pub(super) const MEAN_IDEAL_WORK_MIN: f64 = 73.0;

/// The description of a cell that must meet all its goals. A listed bound replaces a goal that is far from the measured value.
///
/// Some bounds miss their goal. Rule 18 of ARCHITECTURE.md permits no limit before calls time out, so each overload first loses some
/// work, and some calls of each caller.
type FixedCell = (&'static str, &'static [(Goal, f64)]);

/// The cells of a short run, which is a part of the gate. Together they take about a minute of processor time.
const SHORT_CELLS: &[FixedCell] = &[
    ("Kill, 50 ms, clients: 1, tiers: 1", &[(Median, 0.8), (Recovery, 0.25)]),
    ("Flood, 50 ms, clients: 1, tiers: 1", &[(Median, 0.75), (Recovery, 0.3), (Protected, 96.7)]),
    ("Uneven, 50 ms, clients: 50, tiers: 1", &[(UnevenTail, 2.0)]),
    ("Uneven, 40 ms, clients: 1, tiers: 1", &[]),
    ("KeyedUneven, 50 ms, clients: 1, tiers: 1", &[(UnevenTail, 2.5)]),
    ("Slots, 50 ms, clients: 50, tiers: 1", &[]),
    ("Burst, 50 ms, clients: 1, tiers: 1", &[]),
    ("SlowProvider, 50 ms, clients: 1, tiers: 1", &[]),
    ("RareLongCalls, 50 ms, clients: 1, tiers: 1", &[]),
    ("Ordinary: Bursts", &[(LossRatio, 1.45)]),
    ("Ordinary: HotLock", &[]),
    ("Ordinary: JobBesideLoad", &[]),
    ("Ordinary: WideJob", &[]),
    ("Bottleneck: Database, 150 %", &[(IdealWork, 75.0)]),
];

/// The fixed cells that only a long run has.
const LONG_CELLS: &[FixedCell] = &[
    ("Overload(1.2), 50 ms, clients: 1, tiers: 1", &[(UsefulWork, 93.0), (Median, 0.75), (Recovery, 0.25)]),
    ("Overload(2.0), 50 ms, clients: 1, tiers: 1", &[(Median, 0.7), (Recovery, 0.3)]),
    ("Overload(2.0), 50 ms, clients: 1, tiers: 3", &[(Median, 0.7), (Recovery, 0.35)]),
    ("Overload(2.0), 5000 ms, clients: 1, tiers: 1", &[(UsefulWork, 96.7), (Median, 0.85), (Recovery, 0.25)]),
    ("Overload(10.0), 50 ms, clients: 1, tiers: 1", &[(UsefulWork, 96.3), (Median, 0.7), (Recovery, 0.35)]),
    ("KeyedOverload, 50 ms, clients: 1, tiers: 1", &[(Median, 0.7), (Recovery, 0.3)]),
    ("ColdStart, 50 ms, clients: 1, tiers: 1", &[(Median, 0.85), (Recovery, 0.3)]),
    ("Uneven, 40 ms, clients: 30, tiers: 1", &[]),
    ("Bottleneck: Pool(4), 300 %", &[(IdealWork, 85.0)]),
    ("Bottleneck: StreamBatcher, 300 %", &[(IdealWork, 74.0)]),
];

fn listed_bounds(cell: &AnyCell) -> Option<&'static [(Goal, f64)]> {
    let description = cell.to_string();
    SHORT_CELLS.iter().chain(LONG_CELLS).find(|(other, _)| *other == description).map(|(_, bounds)| *bounds)
}

fn is_fixed(cell: &AnyCell) -> bool {
    listed_bounds(cell).is_some()
}

pub(super) fn is_short(cell: &AnyCell) -> bool {
    let description = cell.to_string();
    SHORT_CELLS.iter().any(|(other, _)| *other == description)
}

/// Returns whether the defaults must not limit the load of the cell.
fn is_ordinary(cell: &AnyCell) -> bool {
    match cell {
        AnyCell::Case(cell) => {
            matches!(cell.case, Case::Steady(_) | Case::Burst | Case::SlowProvider | Case::RareLongCalls)
        }
        AnyCell::Workload(workload) => matches!(workload, Workload::Ordinary(_)),
    }
}

fn bound(cell: &AnyCell, goal: Goal) -> Option<f64> {
    if goal.is_rule() || is_fixed(cell) || is_ordinary(cell) {
        let listed = listed_bounds(cell).unwrap_or_default().iter().find(|(other, _)| *other == goal);
        return Some(listed.map_or(goal.definition().bound, |(_, bound)| *bound));
    }

    match (goal, cell) {
        (UsefulWork, _) => Some(FURTHER_USEFUL_WORK_MIN),
        // On uneven workers, some calls of seconds miss their timeout.
        (Goal::Failures, AnyCell::Case(cell)) if cell.call_time < 1_000 => Some(0.0),
        _ => None,
    }
}

/// Returns the bound that a value breaks.
pub(super) fn broken_bound(cell: &AnyCell, goal: Goal, value: f64) -> Option<f64> {
    let bound = bound(cell, goal)?;

    let passes = goal.shortfall(value) <= goal.shortfall(bound);
    (!passes).then_some(bound)
}

#[cfg(test)]
mod tests {
    use super::{super::cells, *};

    fn passes(description: &str, goal: Goal, value: f64) -> bool {
        let cell = cells().into_iter().find(|cell| cell.to_string() == description).unwrap();
        broken_bound(&cell, goal, value).is_none()
    }

    #[test]
    fn each_fixed_cell_exists() {
        assert_eq!(cells().into_iter().filter(is_fixed).count(), SHORT_CELLS.len() + LONG_CELLS.len());
    }

    #[test]
    fn a_fixed_cell_may_get_better_but_not_worse() {
        let cell = "Flood, 50 ms, clients: 1, tiers: 1";

        assert_eq!([100.0, 97.0, 96.0].map(|value| passes(cell, Protected, value)), [true, true, false]);
        assert_eq!([0.0, 0.9, f64::NAN].map(|value| passes(cell, Median, value)), [true, false, false]);
        assert!(!passes(cell, UsefulWork, 94.0), "the goal is the bound");
    }

    #[test]
    fn another_cell_fails_only_if_it_breaks_a_rule_or_loses_calls() {
        assert!(passes("Flood, 2 ms, clients: 1, tiers: 1", Median, 200.0));
        assert!(!passes("Flood, 2 ms, clients: 1, tiers: 1", Goal::DoubleRuns, 1.0));
        assert!(!passes("Flood, 2 ms, clients: 1, tiers: 1", UsefulWork, 89.0));
        assert!(!passes("Slots, 2 ms, clients: 1, tiers: 1", Goal::Failures, 1.0));
        assert!(!passes("Burst, 2 ms, clients: 1, tiers: 1", Goal::Failures, 1.0));
        assert!(!passes("Ordinary: TwoJobs", Goal::FurtherLosses, 1.0));
    }
}

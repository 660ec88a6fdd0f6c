//! The scenario `load`: clusters with default settings under too much and uneven load, and under loads that must lose nothing.
//!
//! Each case runs with each call time, number of clients and number of tiers. The basic cells must meet all goals except the
//! `KNOWN_MISSES`, and each cell must match its committed `values`. A run has the basic cells and a rotating part of the small ones,
//! or all with `RPCNET_LONG_TESTS`.
//! `RPCNET_LOAD_CELLS` selects the cells whose description contains one of several texts, separated by `|`, and prints their values.
//! Each named `workload` is a further basic cell.

mod cell;
mod cluster;
mod goal;
mod traffic;
mod values;
mod workload;

use std::{collections::BTreeSet, env, fmt};

use self::{
    cell::{Case, Cell},
    goal::{Goal, Measurements},
    values::{Values, format_values},
    workload::Workload,
};
use super::{Metric, Report, Scenario, ScenarioFuture, in_virtual_time, sweep};

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "load",
    description: "overload, floods, uneven workers and slots, with default settings",
    run: |seed| Box::pin(async move { run(seed) }) as ScenarioFuture,
};

/// The number of runs in which each cell has its turn. It is prime, so that each run has different call times and sizes.
const ROTATION_PARTS: usize = 37;

const CASES: [Case; 14] = [
    Case::Kill,
    Case::Overload(1.2),
    Case::Overload(2.0),
    Case::Overload(10.0),
    Case::KeyedOverload,
    Case::ColdStart,
    Case::Flood,
    Case::Uneven,
    Case::KeyedUneven,
    Case::Slots,
    Case::Steady(2_000),
    Case::Burst,
    Case::SlowProvider,
    Case::RareLongCalls,
];

/// The goals that basic cells with this case and call time miss, because rule 18 of ARCHITECTURE.md outranks them.
///
/// That rule permits no limit before a line loses calls. Until that line has drained, its work is partly lost, and it has calls of all
/// callers. It also keeps a queue in its order while that fits the timeout. Calls of 2 ms fill the connections. Many of them are then lost
/// in their client, where the workers do not see them.
const KNOWN_MISSES: [(Case, u64, Goal); 4] = [
    (Case::Overload(1.2), 50, Goal::UsefulWork),
    (Case::Flood, 50, Goal::Protected),
    (Case::Overload(2.0), 2, Goal::Median),
    (Case::Overload(2.0), 2, Goal::Recovery),
];

/// A line of the committed values.
#[derive(Debug, Clone, Copy)]
enum AnyCell {
    Case(Cell),
    Workload(Workload),
}

impl fmt::Display for AnyCell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Case(cell) => cell.fmt(f),
            Self::Workload(workload) => workload.fmt(f),
        }
    }
}

fn cells() -> Vec<AnyCell> {
    let mut cells = Vec::new();
    for case in CASES {
        for call_time in [2, 50, 5_000] {
            let sizes = [(1, 1), (50, 1), (1, 3), (50, 3)];
            cells.extend(sizes.map(|(clients, tiers)| Cell { case, call_time, clients, tiers }));
        }
    }

    // Such calls would not fit their timeout.
    cells.retain(|cell| {
        cell.call_time < 1_000 || !matches!(cell.case, Case::SlowProvider | Case::RareLongCalls)
    });
    cells.push(Cell { case: Case::Steady(72_000), call_time: 50, clients: 50, tiers: 1 });
    cells.into_iter().map(AnyCell::Case).chain(Workload::all().map(AnyCell::Workload)).collect()
}

/// The basic cells have each case, and each call time, number of clients and number of tiers.
fn is_basic(cell: &AnyCell) -> bool {
    let AnyCell::Case(cell) = cell else { return true };

    match (cell.call_time, cell.clients, cell.tiers) {
        (50, 1, 1) => cell.case != Case::Slots,
        (50, 50, 1) => matches!(cell.case, Case::Uneven | Case::Slots),
        (2 | 5_000, 1, 1) | (50, 1, 3) => cell.case == Case::Overload(2.0),
        _ => false,
    }
}

/// Returns whether a cell has so many calls that it takes up to minutes.
fn is_large(cell: &AnyCell) -> bool {
    matches!(cell, AnyCell::Case(Cell { call_time: 2, .. } | Cell { case: Case::Steady(72_000), .. }))
}

fn run(seed: u64) -> Report {
    let filter = env::var("RPCNET_LOAD_CELLS").ok();
    let is_selected = |(index, cell): &(usize, AnyCell)| match &filter {
        Some(filter) => filter.split('|').any(|part| cell.to_string().contains(part)),
        None if is_large(cell) => is_basic(cell) || sweep::is_complete(),
        None => is_basic(cell) || sweep::is_due(*index, ROTATION_PARTS),
    };
    let cells = Vec::from_iter(cells().into_iter().enumerate().filter(is_selected).map(|(_, cell)| cell));

    let results = sweep::run_on_all_cores(&cells, |cell| {
        let measurements = match cell {
            AnyCell::Case(cell) => in_virtual_time(seed, cell.run(seed)),
            AnyCell::Workload(workload) => workload.measure(seed),
        };
        if filter.is_some() || !measurements.iter().all(|(goal, value)| goal.is_met_by(*value)) {
            eprintln!("{cell} | {}", format_values(&measurements));
        }
        (*cell, measurements)
    });

    let goals = results.iter().flat_map(|(_, measurements)| measurements).map(|(goal, _)| *goal);
    let mut metrics =
        Vec::from_iter(BTreeSet::from_iter(goals).into_iter().map(|goal| goal_metric(goal, &results)));
    if seed == values::SEED && !workload::is_customized() {
        metrics.push(compare_with_committed(&results));
    }

    Report {
        setup: format!(
            "{} cells; handlers wait for a pool and cannot be cancelled; Poisson arrivals; timeouts of 10 s, or 60 s for calls of \
             5 s; each value is the worst of the basic cells, or of all for a rule",
            cells.len()
        ),
        reference: "the ideal dispatcher has one central queue",
        metrics,
    }
}

/// Returns the worst value of the cells that must meet the goal, or the mean of the bottlenecks.
fn goal_metric(goal: Goal, results: &[(AnyCell, Measurements)]) -> Metric {
    let values = Vec::from_iter(results.iter().filter_map(|(cell, measurements)| {
        measurements.iter().find(|(other, _)| *other == goal).map(|(_, value)| (cell, *value))
    }));
    let met = values.iter().filter(|(_, value)| goal.is_met_by(*value)).count();

    let definition = goal.definition();
    let mut description = format!("{} (met in {met} of {} cells)", definition.description, values.len());

    let is_known_miss = |cell: &AnyCell| matches!(cell, AnyCell::Case(cell) if KNOWN_MISSES.contains(&(cell.case, cell.call_time, goal)));
    let basic = values.iter().filter(|(cell, _)| goal.is_rule() || is_basic(cell));
    let (missed, required): (Vec<_>, Vec<_>) = basic.copied().partition(|(cell, _)| is_known_miss(cell));

    description.extend(missed.iter().map(|(cell, value)| format!("; known miss: {value:.2} in {cell}")));
    let required = required.into_iter().map(|(_, value)| value);

    // The automatic limit misses this goal. The committed values guard each bottleneck.
    if goal == Goal::IdealWork {
        let mean = required.sum::<f64>() / values.len() as f64;
        return Metric::informational(
            definition.key,
            format!("{description}; goal: {}", definition.goal),
            format!("{mean:.2}"),
        );
    }

    match required.max_by(|one, other| goal.shortfall(*one).total_cmp(&goal.shortfall(*other))) {
        Some(value) => Metric::with_goal(
            definition.key,
            description,
            format!("{value:.2}"),
            definition.goal,
            goal.is_met_by(value),
        ),
        None => Metric::informational(definition.key, description, "-"),
    }
}

/// Counts and prints the cells whose values have changed. With the variable `BLESS`, commits the new values first.
fn compare_with_committed(results: &[(AnyCell, Measurements)]) -> Metric {
    let mut committed = Values::read();
    if env::var_os("BLESS").is_some() {
        results.iter().for_each(|(cell, measurements)| committed.set(&cell.to_string(), measurements));
        committed.write();
    }

    let mut changed = 0;
    for (cell, measurements) in results {
        let cell = cell.to_string();
        if !committed.matches(&cell, measurements) {
            let before = committed.get(&cell).unwrap_or("nothing");
            eprintln!(
                "{cell} has changed:\n  values.txt: {before}\n  this run:   {}",
                format_values(measurements)
            );
            changed += 1;
        }
    }
    Metric::with_goal("changed", "cells that differ from values.txt", changed, "0", changed == 0)
}

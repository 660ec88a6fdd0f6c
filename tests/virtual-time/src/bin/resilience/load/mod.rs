//! The scenario `load`: clusters with default settings under too much and uneven load, and under loads that must lose nothing.
//!
//! A cell is a case with a call time, a number of clients and a number of tiers, or a named `workload`. A run has the short cells of
//! `bounds`, or all cells with `RPCNET_LONG_TESTS`. `RPCNET_LOAD_CELLS` instead selects the cells whose description contains one of
//! several texts, separated by `|`. Each cell runs with five seeds, and its values go to standard error.

mod bounds;
mod cell;
mod cluster;
mod goal;
mod samples;
mod traffic;
mod workload;

use std::{collections::BTreeSet, env, fmt};

use self::{
    cell::{Case, Cell},
    goal::{Goal, Measurements},
    samples::{SEED_COUNT, Samples},
    workload::Workload,
};
use super::{Metric, Report, Scenario, ScenarioFuture, in_virtual_time, sweep};

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "load",
    description: "overload, floods, uneven workers and slots, with default settings",
    run: |seed| Box::pin(async move { run(seed) }) as ScenarioFuture,
};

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

#[derive(Debug, Clone, Copy)]
enum AnyCell {
    Case(Cell),
    Workload(Workload),
}

impl AnyCell {
    fn measure(self, seed: u64) -> Measurements {
        sweep::run_on_own_thread(|| match self {
            Self::Case(cell) => in_virtual_time(seed, cell.run(seed)),
            Self::Workload(workload) => workload.measure(seed),
        })
    }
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
    cells.extend([1, 30].map(|clients| Cell { case: Case::Uneven, call_time: 40, clients, tiers: 1 }));
    cells.into_iter().map(AnyCell::Case).chain(Workload::all().map(AnyCell::Workload)).collect()
}

fn run(seed: u64) -> Report {
    let filter = env::var("RPCNET_LOAD_CELLS").ok();

    let mut cells = cells();
    cells.retain(|cell| match &filter {
        Some(filter) => filter.split('|').any(|part| cell.to_string().contains(part)),
        None => sweep::is_complete() || bounds::is_short(cell),
    });
    assert!(!cells.is_empty(), "RPCNET_LOAD_CELLS matches no cell: set it to a name such as `Overload`");

    let results = sweep::run_on_all_cores(&cells, |cell| {
        let samples = Samples::collect(seed, |seed| cell.measure(seed));
        eprintln!("{cell} | {samples}");
        (*cell, samples.judged())
    });

    let has_default_load = seed == bounds::FIRST_SEED && !workload::is_customized();
    let judges_mean = has_default_load && filter.is_none();

    let goals = results.iter().flat_map(|(_, measurements)| measurements).map(|(goal, _)| *goal);
    let mut metrics = Vec::from_iter(
        BTreeSet::from_iter(goals).into_iter().map(|goal| goal_metric(goal, &results, judges_mean)),
    );
    metrics.push(bounds_metric(&results, has_default_load));

    Report {
        setup: format!(
            "{} cells; handlers wait for a pool and cannot be cancelled; Poisson arrivals; timeouts of 10 s, or 60 s for calls of \
             5 s; a cell has the median of {SEED_COUNT} seeds, or their worst value for a rule; each value is the worst of the cells",
            cells.len()
        ),
        reference: "the ideal dispatcher has one central queue",
        metrics,
    }
}

/// Returns the worst value of the cells, or the mean of the bottlenecks.
fn goal_metric(goal: Goal, results: &[(AnyCell, Measurements)], judges_mean: bool) -> Metric {
    let measurements = results.iter().flat_map(|(_, measurements)| measurements);
    let mut values =
        Vec::from_iter(measurements.filter(|(other, _)| *other == goal).map(|(_, value)| *value));
    values.sort_by(|one, other| goal.shortfall(*other).total_cmp(&goal.shortfall(*one)));

    let count = values.len();
    let met = values.iter().filter(|value| goal.is_met_by(**value)).count();
    let value = if goal == Goal::IdealWork { values.iter().sum::<f64>() / count as f64 } else { values[0] };

    let definition = goal.definition();
    let description = format!("{} ({} in {met} of {count} cells)", definition.description, definition.goal);
    if goal == Goal::IdealWork && judges_mean {
        let description = format!("{description} (bound: {})", bounds::MEAN_IDEAL_WORK_MIN);
        let is_met = value >= bounds::MEAN_IDEAL_WORK_MIN;
        return Metric::with_goal(
            definition.key,
            description,
            format!("{value:.2}"),
            "within the bound",
            is_met,
        );
    }
    Metric::informational(definition.key, description, format!("{value:.2}"))
}

/// Counts and prints the values beyond their bounds. With another seed or workload, only the bounds of the rules apply.
fn bounds_metric(results: &[(AnyCell, Measurements)], has_default_load: bool) -> Metric {
    let mut broken = 0;
    for (cell, measurements) in results {
        for &(goal, value) in measurements.iter().filter(|(goal, _)| has_default_load || goal.is_rule()) {
            if let Some(bound) = bounds::broken_bound(cell, goal, value) {
                eprintln!("{cell}: {}={value:.2} is worse than its bound of {bound}", goal.definition().key);
                broken += 1;
            }
        }
    }
    Metric::with_goal("beyond_bounds", "values that are worse than their bound", broken, "0", broken == 0)
}

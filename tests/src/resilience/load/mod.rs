//! The scenario `load`: clusters with default settings under too much and uneven load, and under loads that must lose nothing.
//!
//! With `RPCNET_LONG_TESTS`, each case runs with each call time, number of clients and number of tiers. `RPCNET_LOAD_CELLS` selects
//! those of these cells whose description contains one of several texts, separated by `|`, and prints their measurements.

mod cell;
mod cluster;
mod traffic;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, mpsc},
    thread,
};

use self::cell::{Case, Cell, Goal, Measurements};
use super::{Metric, Report, Scenario, ScenarioFuture, in_virtual_time};

pub(super) const SCENARIO: Scenario = Scenario {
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

fn cells() -> Vec<Cell> {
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
    cells
}

/// The short run has each case, and each call time, number of clients and number of tiers.
fn is_in_short_run(cell: &Cell) -> bool {
    match (cell.call_time, cell.clients, cell.tiers) {
        (50, 1, 1) => cell.case != Case::Slots,
        (50, 50, 1) => matches!(cell.case, Case::Uneven | Case::Slots),
        (2 | 5_000, 1, 1) | (50, 1, 3) => cell.case == Case::Overload(2.0),
        _ => false,
    }
}

fn run(seed: u64) -> Report {
    let filter = std::env::var("RPCNET_LOAD_CELLS").ok();
    let is_selected = |cell: &Cell| match &filter {
        Some(filter) => filter.split('|').any(|part| cell.to_string().contains(part)),
        None => std::env::var_os("RPCNET_LONG_TESTS").is_some() || is_in_short_run(cell),
    };

    let cells: Vec<_> = cells().into_iter().filter(is_selected).collect();
    let mut values: BTreeMap<Goal, Vec<f64>> = BTreeMap::new();
    for (cell, measurements) in cells.iter().zip(run_cells(&cells, seed)) {
        let is_met = measurements.iter().all(|(goal, value)| goal.is_met_by(*value));
        if filter.is_some() || !is_met {
            eprintln!("{cell}: {measurements:.2?}{}", if is_met { "" } else { " MISSED" });
        }
        measurements.into_iter().for_each(|(goal, value)| values.entry(goal).or_default().push(value));
    }

    Report {
        setup: format!(
            "{} cells; handlers wait for a pool and cannot be cancelled; Poisson arrivals; timeouts of 10 s, or 60 s for calls of \
             5 s; each value is the worst of all cells",
            cells.len()
        ),
        reference: "the ideal dispatcher has one central queue",
        metrics: values.into_iter().map(|(goal, values)| goal.metric(&values)).collect(),
    }
}

/// Runs the cells on all cores, and returns their measurements in order, each as soon as it is known.
fn run_cells(cells: &[Cell], seed: u64) -> impl Iterator<Item = Measurements> + use<> {
    let (senders, results): (Vec<_>, Vec<_>) = cells.iter().map(|_| mpsc::channel()).unzip();
    let pending = Arc::new(Mutex::new(Vec::from(cells).into_iter().zip(senders)));

    for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
        let pending = Arc::clone(&pending);
        let take_next = move || pending.lock().ok()?.next();

        thread::spawn(move || {
            while let Some((cell, sender)) = take_next() {
                // Each cell has its own thread and runtime, so that it does not depend on the cells before it.
                let _ = sender.send(thread::spawn(move || in_virtual_time(seed, cell.run(seed))).join());
            }
        });
    }
    results.into_iter().map(|result| result.recv().expect("the cell runs").expect("the cell ends"))
}

impl Goal {
    /// Returns the key, the description, the goal, and the bound.
    fn definition(self) -> (&'static str, &'static str, &'static str, f64) {
        match self {
            Self::UsefulWork => {
                ("useful", "useful work under overload, % of the capacity", "at least 95", 95.0)
            }
            Self::Median => {
                ("median", "median of the successes, relative to 6 unloaded times or 50 ms", "at most 1", 1.0)
            }
            Self::Recovery => (
                "recovery",
                "last abnormal call after the load, relative to 3 s or 3 call times",
                "at most 1",
                1.0,
            ),
            Self::Protected => {
                ("protected", "quiet and urgent calls that succeed beside a flood, %", "at least 99.9", 99.9)
            }
            Self::UnevenTail => {
                ("p99_uneven", "p99 with uneven workers, relative to the ideal", "at most 4", 4.0)
            }
            Self::SlotsTail => ("p99_slots", "p99 with slots, relative to the ideal", "at most 1.4", 1.4),
            Self::ExceededSlots => ("exceeded", "calls beyond the slots", "0", 0.0),
            Self::Failures => ("failed", "failed calls below the capacity", "0", 0.0),
        }
    }

    fn is_minimum(self) -> bool {
        matches!(self, Self::UsefulWork | Self::Protected)
    }

    fn is_met_by(self, value: f64) -> bool {
        let (.., bound) = self.definition();
        if self.is_minimum() { value >= bound } else { value <= bound }
    }

    fn metric(self, values: &[f64]) -> Metric {
        let (key, description, goal, _) = self.definition();
        let worst = values
            .iter()
            .copied()
            .reduce(if self.is_minimum() { f64::min } else { f64::max })
            .unwrap_or_default();

        let met = values.iter().filter(|value| self.is_met_by(**value)).count();
        let description = format!("{description} (met in {met} of {} cells)", values.len());
        Metric::with_goal(key, description, format!("{worst:.2}"), goal, self.is_met_by(worst))
    }
}

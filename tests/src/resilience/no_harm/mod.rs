//! Combines faults in random clusters, and checks that no retry, ejection or throttle makes a call end worse.
//!
//! `plan` draws a run from a seed, `driver` runs it on the `services`, and `checker` judges the recorded `history`.

mod checker;
mod driver;
mod earlier_release;
mod history;
mod plan;
mod services;
mod store;

use std::{
    collections::BTreeMap,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    thread,
};

use parking_lot::Mutex;

use self::{
    checker::{HARMS, Violation},
    history::History,
    plan::{Cause, Method, Plan, Records},
};
use super::{Metric, Report, Scenario, ScenarioFuture, in_virtual_time};

/// The scenario with its default number of seeds.
pub const SCENARIO: Scenario = Scenario {
    name: "no-harm",
    description: "random clusters combine joins, drains, ejections, slow handlers, hedges and outages",
    run: |seed| Box::pin(async move { run_seeds(seed..seed + SEEDS_DEFAULT) }) as ScenarioFuture,
};

const SEEDS_DEFAULT: u64 = 300;
/// With this number of seeds, each cause must have occurred.
const SEEDS_FOR_ALL_CAUSES: u64 = 100;

/// The key of a counter, its description, and its value in one run.
type Count = (&'static str, &'static str, usize);

/// The results of one seed.
struct Outcome {
    causes: Vec<Count>,
    violations: Vec<Violation>,
    /// The workers and faults, for the message of a violation.
    setup: String,
}

/// Runs the seeds on all cores. Prints the first violation of each kind with its seed and its events to standard error.
///
/// # Panics
///
/// Panics if a run panics.
pub fn run_seeds(seeds: Range<u64>) -> Report {
    let remaining = Mutex::new(seeds);
    let outcomes = Mutex::new(BTreeMap::new());
    let next_seed = || remaining.lock().next();

    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next_seed() {
                    let outcome = catch_unwind(AssertUnwindSafe(|| run_seed(seed)));
                    let outcome = outcome.unwrap_or_else(|_| panic!("the run of seed {seed} has panicked"));
                    outcomes.lock().insert(seed, outcome);
                }
            });
        }
    });

    let outcomes = outcomes.into_inner();
    let mut metrics = vec![Metric::informational("seeds", "clusters", outcomes.len())];
    metrics.extend(cause_metrics(&outcomes));
    metrics.extend(harm_metrics(&outcomes));
    Report {
        setup:
            "2 to 7 workers with four services; 2 to 4 client processes that repeat each other's request ids"
                .into(),
        reference: "the rules that always hold, in ARCHITECTURE.md",
        metrics,
    }
}

fn run_seed(seed: u64) -> Outcome {
    let (run, history) = in_virtual_time(seed, driver::run_plan(seed, Plan::draw(seed)));
    let Plan { workers, processes, faults, records, .. } = &run.plan;

    Outcome {
        causes: count_causes(&run.plan, &history),
        violations: checker::check(&run.plan, &history),
        setup: format!(
            "workers: {workers:?}, {records:?}\n  starts of callers: {processes:?}\n  faults: {faults:?}"
        ),
    }
}

fn count_causes(plan: &Plan, history: &History) -> Vec<Count> {
    let end = history.calls.last().map(|ended| ended.ended_at).unwrap_or_default();
    let joins = plan.workers.iter().filter_map(|worker| worker.joins_at).filter(|at| *at < end);
    let drains = plan.workers.iter().filter_map(|worker| worker.drains_at).filter(|at| *at < end);
    let not_ready = plan.faults.iter().filter(|fault| matches!(fault.cause, Cause::NotReady(_)));
    let shedding = plan.faults.iter().filter(|fault| matches!(fault.cause, Cause::Sheds(_)));
    let missed =
        plan.faults.iter().filter(|fault| matches!(fault.cause, Cause::Denies(_) | Cause::CutOff(_)));
    let ejections = |kind| history.ejections.iter().filter(|(_, _, error)| *error == kind).count();

    let keys = checker::group_by_key(history);
    let repeats = keys.iter().map(|key| key.calls.len() - 1);
    let parallel = |is_hedged| {
        let jobs = keys.iter().filter(|key| key.calls[0].call.method != Method::Pay);
        jobs.filter(|key| key.calls[0].call.is_hedged == is_hedged)
            .filter(|key| key.executions.windows(2).any(|pair| pair[1].started_at < pair[0].ended_at))
            .count()
    };

    vec![
        ("calls", "calls", history.calls.len()),
        ("repeats", "request ids that another process repeated", repeats.sum()),
        ("joins", "workers that joined", joins.count()),
        ("drains", "workers that drained", drains.count()),
        ("not_ready", "workers that were not ready", not_ready.count()),
        ("shedding", "workers whose layer shed load", shedding.count()),
        ("missed", "workers that a process could not ask", missed.count()),
        ("paused", "workers that were paused", plan.period(Cause::Paused).into_iter().count()),
        ("earlier_release", "workers of an earlier release", plan.has_earlier_release.into()),
        ("own_stores", "clusters with a store per worker", (plan.records == Records::OwnStores).into()),
        ("shared_store", "clusters with a shared store", (plan.records == Records::SharedStore).into()),
        ("frozen_views", "processes that did not learn of a new worker", plan.frozen_view.iter().count()),
        (
            "two_views",
            "races of processes with different workers",
            plan.period(Cause::Distant).into_iter().count(),
        ),
        ("ejected_stalled", "ejections of stalled workers", ejections("NO_RESPONSE")),
        ("ejected_failing", "ejections of failing workers", ejections("APP_ERROR")),
        ("not_executed", "attempts that a handler refused", history.refusals),
        ("rejected", "attempts that an outage rejected", history.rejections),
        ("hedges", "hedged calls with parallel executions", parallel(true)),
        ("backups", "other calls with parallel executions", parallel(false)),
    ]
}

/// Adds up the causes. A cause that never occurs misses its goal, because the checks would then prove nothing about it.
fn cause_metrics(outcomes: &BTreeMap<u64, Outcome>) -> impl Iterator<Item = Metric> {
    let causes = outcomes.values().take(1).flat_map(|first| first.causes.iter().enumerate());
    causes.map(|(index, &(key, description, _))| {
        let total: usize = outcomes.values().map(|outcome| outcome.causes[index].2).sum();
        if outcomes.len() as u64 >= SEEDS_FOR_ALL_CAUSES {
            Metric::with_goal(key, description, total, "at least 1", total > 0)
        } else {
            Metric::informational(key, description, total)
        }
    })
}

fn harm_metrics(outcomes: &BTreeMap<u64, Outcome>) -> impl Iterator<Item = Metric> {
    HARMS.iter().map(|harm| {
        let all = outcomes.iter().flat_map(|(seed, outcome)| {
            outcome.violations.iter().map(move |violation| (seed, &outcome.setup, violation))
        });
        let found: Vec<_> = all.filter(|(_, _, violation)| violation.harm == *harm).collect();

        if let Some((seed, setup, violation)) = found.first() {
            eprintln!("{}: {} (--seeds {seed}..{})", harm.key, harm.description, *seed + 1);
            eprintln!("  {setup}\n  {}\n", violation.events.join("\n  "));
        }
        Metric::with_goal(harm.key, harm.description, found.len(), "0", found.is_empty())
    })
}

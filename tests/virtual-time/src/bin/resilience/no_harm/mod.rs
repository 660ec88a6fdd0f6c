//! Runs random systems of `App`s through deployments and faults, and checks the rules in ARCHITECTURE.md.
//!
//! `plan` draws a run from a seed, `driver` runs each `worker` and `caller`, and `checker` judges the recorded `history`. Each seed
//! must keep each rule, except that `losses` judges rule 18 on the sum over the seeds.

mod caller;
mod causes;
mod checker;
mod driver;
mod handler;
mod history;
mod layer;
mod losses;
mod plan;
mod run;
mod services;
mod worker;

use std::{collections::BTreeMap, ops::Range, panic::catch_unwind};

use self::{
    causes::{Count, count_causes},
    checker::{Checker, EXCUSES, Excuse, HARMS, Violation},
    driver::run_plan,
    losses::Losses,
    plan::Plan,
};
use super::{Metric, Report, Scenario, ScenarioFuture, sweep};

/// The scenario with its default number of seeds.
pub(crate) const SCENARIO: Scenario = Scenario {
    name: "no-harm",
    description: "random systems of apps go through deployments, overload and combined faults",
    run: |seed| Box::pin(async move { run_seeds(seed..seed + SEEDS_DEFAULT) }) as ScenarioFuture,
};

/// From this number of seeds, each cause must occur, and rule 18 applies. The bounds of the excuses grow with further seeds.
const SEEDS_DEFAULT: u64 = 100;
/// One of this many seeds runs twice, and must have the same history. It is odd, so that both kinds of plan are among them.
const REPEAT_INTERVAL: u64 = 15;

/// The results of one seed.
struct Outcome {
    causes: Vec<Count>,
    violations: Vec<Violation>,
    losses: Losses,
    excuses: BTreeMap<Excuse, usize>,
    /// `None` if the seed has run only once.
    is_repeatable: Option<bool>,
}

/// Runs the seeds on all cores. Prints the events of each kind of failure to standard error.
///
/// # Panics
///
/// Panics if a run panics.
pub(crate) fn run_seeds(seeds: Range<u64>) -> Report {
    let run = |seed: &u64| {
        let outcome = catch_unwind(|| run_seed(*seed));
        (*seed, outcome.unwrap_or_else(|_| panic!("the run of seed {seed} has panicked")))
    };
    let outcomes = BTreeMap::from_iter(sweep::run_on_all_cores(&Vec::from_iter(seeds.clone()), run));

    let mut metrics = vec![Metric::informational("seeds", "systems", outcomes.len())];
    metrics.extend(cause_metrics(&outcomes));
    metrics.extend(excuse_metrics(&outcomes));
    metrics.extend(harm_metrics(&outcomes));
    metrics.push(failure_metric(&outcomes));
    metrics.extend(loss_metrics(&outcomes));
    metrics.push(repeat_metric(&outcomes));
    metrics.extend(super::carts::run_share_of(&seeds).metrics);

    Report {
        setup: "1 to 3 tiers of apps; 2 to 5 client processes that repeat each other's request ids".into(),
        reference: "the rules in ARCHITECTURE.md, and the same seed with round robin, one attempt and no automatic limit",
        metrics,
    }
}

fn run_seed(seed: u64) -> Outcome {
    let plan = Plan::draw(seed);
    let history = run_plan(seed, plan.clone());

    let checker = Checker::new(&plan, &history);
    let mut violations = checker.check();
    violations.extend(checker.check_planned_changes(|| run_plan(seed, plan.without_events())));
    violations.extend(checker.check_items(|| run_plan(seed, Plan { lacks_resume: true, ..plan.clone() })));

    let repeat = || format!("{history:?}") == format!("{:?}", run_plan(seed, plan.clone()));
    Outcome {
        causes: count_causes(&plan, &history),
        violations,
        losses: checker.count_losses(&run_plan(seed, Plan { is_plain: true, ..plan.clone() })),
        excuses: checker.into_excuses(),
        is_repeatable: seed.is_multiple_of(REPEAT_INTERVAL).then(repeat),
    }
}

/// Adds up the causes.
fn cause_metrics(outcomes: &BTreeMap<u64, Outcome>) -> impl Iterator<Item = Metric> {
    let causes = outcomes.values().take(1).flat_map(|first| first.causes.iter().enumerate());
    causes.map(|(index, &(key, description, _))| {
        let total: usize = outcomes.values().map(|outcome| outcome.causes[index].2).sum();
        if outcomes.len() as u64 >= SEEDS_DEFAULT {
            Metric::with_goal(key, description, total, "at least 1", total > 0)
        } else {
            Metric::informational(key, description, total)
        }
    })
}

fn excuse_metrics(outcomes: &BTreeMap<u64, Outcome>) -> impl Iterator<Item = Metric> {
    EXCUSES.iter().map(|excuse| {
        let uses: usize = outcomes.values().filter_map(|outcome| outcome.excuses.get(excuse)).sum();
        let bound = excuse.bound * outcomes.len().max(SEEDS_DEFAULT as usize) / 100;

        let description = format!("excused: {} (bound: {bound})", excuse.description);
        Metric::with_goal(excuse.key, description, uses, "within the bound", uses <= bound)
    })
}

/// Counts the seeds with each harm.
fn harm_metrics(outcomes: &BTreeMap<u64, Outcome>) -> impl Iterator<Item = Metric> {
    HARMS.iter().map(|harm| {
        let has_harm =
            |outcome: &&Outcome| outcome.violations.iter().any(|violation| violation.harm == *harm);
        Metric::informational(harm.key, harm.description, outcomes.values().filter(has_harm).count())
    })
}

/// Counts the seeds that break a rule, and prints the events of the first seed with each kind of failure.
fn failure_metric(outcomes: &BTreeMap<u64, Outcome>) -> Metric {
    let mut kinds = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (seed, outcome) in outcomes {
        for violation in &outcome.violations {
            kinds.entry(violation.kind()).or_default().entry(*seed).or_insert(violation);
        }
    }

    for (kind, seeds) in &kinds {
        let (seed, Violation { harm, events, .. }) = seeds.first_key_value().expect("a failure has a seed");
        eprintln!("{kind}: {:?}\n  {} (--seeds {seed}..{})", seeds.keys(), harm.description, seed + 1);
        eprintln!("{}  {}\n", Plan::draw(*seed), events.join("\n  "));
    }

    let failing = outcomes.values().filter(|outcome| !outcome.violations.is_empty()).count();
    Metric::with_goal("failing_seeds", "seeds that fail", failing, "0", failing == 0)
}

/// For a single seed, also prints its plan to standard error.
fn loss_metrics(outcomes: &BTreeMap<u64, Outcome>) -> impl Iterator<Item = Metric> {
    let seeds = Vec::from_iter(outcomes.iter().map(|(seed, outcome)| (*seed, outcome.losses.clone())));
    if let [(seed, _)] = seeds[..] {
        eprintln!("{}", Plan::draw(seed));
    }

    let sums = (seeds.len() as u64 >= SEEDS_DEFAULT).then(|| losses::sum_metrics(&seeds));
    sums.into_iter().flatten().chain(losses::worst_seed_metric(&seeds))
}

fn repeat_metric(outcomes: &BTreeMap<u64, Outcome>) -> Metric {
    let repeated = outcomes.values().filter(|outcome| outcome.is_repeatable.is_some()).count();
    let differing = outcomes.iter().filter(|(_, outcome)| outcome.is_repeatable == Some(false));
    let differing = Vec::from_iter(differing.map(|(seed, _)| seed));

    let description = format!("seeds with another history in a second run, of {repeated}");
    Metric::with_goal("unrepeatable", description, format!("{differing:?}"), "none", differing.is_empty())
}

//! Counts what has happened in a run. The checks prove nothing about a cause that never occurs.

use super::{
    checker,
    history::History,
    plan::{Cause, Discovery, Lifetime, Method, NEVER, Plan, Records, System},
};

/// The key of a counter, its description, and its value in one run.
pub(super) type Count = (&'static str, &'static str, usize);

pub(super) fn count_causes(plan: &Plan, history: &History) -> Vec<Count> {
    [count_in_races(plan, history), count_in_life(plan, history)].concat()
}

fn count_in_races(plan: &Plan, history: &History) -> Vec<Count> {
    let end = history.calls.last().map(|ended| ended.ended_at).unwrap_or_default();
    let joins = plan.workers.iter().filter_map(|worker| worker.joins_at).filter(|at| *at < end);
    let drains = plan.workers.iter().filter_map(|worker| worker.drains_at).filter(|at| *at < end);
    let not_ready = plan.faults.iter().filter(|fault| matches!(fault.cause, Cause::NotReady(_)));
    let shedding = plan.faults.iter().filter(|fault| matches!(fault.cause, Cause::Sheds(_)));
    let missed =
        plan.faults.iter().filter(|fault| matches!(fault.cause, Cause::Denies(_) | Cause::CutOff(_)));
    let ejections = |kind| history.ejections.iter().filter(|(_, _, error)| *error == kind).count();

    let keys = checker::group_by_key(plan, history);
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

fn count_in_life(plan: &Plan, history: &History) -> Vec<Count> {
    let systems = |has: fn(&System) -> bool| plan.system.iter().filter(|system| has(system)).count();
    let workers = |has: fn(&Lifetime) -> bool| plan.workers.iter().filter(|worker| has(worker)).count();
    let faults = |is: fn(Cause) -> bool| plan.faults.iter().filter(|fault| is(fault.cause)).count();
    let calls = || history.calls.iter().map(|ended| ended.call);

    vec![
        ("three_tiers", "systems with three tiers", systems(|system| system.workers_min.len() == 3)),
        ("slots", "systems with slots", systems(|system| system.has_slots)),
        (
            "callers",
            "systems with a caller",
            systems(|system| system.discoveries.contains(&Discovery::Caller)),
        ),
        ("lists", "systems with a list", systems(|system| system.discoveries.contains(&Discovery::List))),
        ("metered", "messages that a rate limit counted", history.metered),
        ("batch_jobs", "batch jobs", plan.batch_widths.len()),
        ("streams", "streams", calls().filter(|call| call.task.items > 0).count()),
        ("large", "calls of 1 MB", calls().filter(|call| call.task.padding.0 >= 1_000_000).count()),
        ("loading", "workers that had to load", workers(|worker| !worker.load_time.is_zero())),
        ("never_ready", "workers that never got ready", workers(|worker| worker.load_time == NEVER)),
        ("kills", "workers that were killed", workers(|worker| worker.killed_at.is_some())),
        (
            "kills_in_drain",
            "kills during a drain",
            workers(|worker| worker.killed_at.and(worker.drains_at).is_some()),
        ),
        ("paused", "workers that were paused", faults(|cause| matches!(cause, Cause::Paused(_)))),
        ("slow_database", "slow databases", faults(|cause| matches!(cause, Cause::SlowDatabase(_)))),
        ("broken_database", "failing databases", faults(|cause| matches!(cause, Cause::BrokenDatabase(_)))),
    ]
}

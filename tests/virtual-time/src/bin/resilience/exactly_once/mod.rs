//! Checks that keyed calls run exactly once while the records have too little room.
//!
//! The scenario simulates a cluster of workers with a keyed method, in virtual time and with an in-memory network. The callers
//! retry failed calls, repeat completed ones, reuse request ids with other arguments, and send duplicates concurrently. Meanwhile
//! workers crash and restart, links are cut, processes pause and packets are delayed. The idempotency caches are too small: with
//! even seeds they reject new requests, with odd seeds they drop old records.
//!
//! Afterwards, it compares the outcome of each call with the real executions:
//!
//! - `double`: executions of a request beyond the first. `double_unexplained`: those without a documented cause.
//! - `lost`: calls whose reported outcome is wrong: reported as executed, but not run, or the reverse.
//! - `unknown`: calls whose outcome is reported as unknown, listed by reason and real outcome.

mod callers;
mod execution_recorder;
mod faults;
mod service;

use std::time::Duration;

use rpcnet_simulators::tally::CallTally;

use crate::{Metric, Report, Scenario, ScenarioFuture, in_virtual_time, sweep};

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "exactly-once",
    description: "keyed calls are repeated and their ids reused, while workers crash and their records are full",
    run: |seed| Box::pin(async move { run(seed) }) as ScenarioFuture,
};

/// The store of the records. Those in redb survive a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreKind {
    Memory,
    Redb,
}

/// Runs with consecutive seeds, whose calls are counted together.
struct Series {
    key: &'static str,
    store: StoreKind,
    runs: u64,
    seconds: u64,
}

fn run(seed: u64) -> Report {
    let (short_runs, long_seconds) = if sweep::is_complete() { (100, 60) } else { (40, 20) };
    let series = [
        Series { key: "short", store: StoreKind::Memory, runs: short_runs, seconds: 8 },
        Series { key: "long", store: StoreKind::Memory, runs: 1, seconds: long_seconds },
        Series { key: "redb", store: StoreKind::Redb, runs: 1, seconds: 10 },
    ];

    Report {
        setup: "5 workers and 2 clients; one crash, pause or network fault after the other".into(),
        reference: "the executions that the handlers have recorded",
        metrics: series.map(|series| series.measure(seed)).into(),
    }
}

impl Series {
    /// Also prints the counts, and those of each wrong seed, to standard error.
    fn measure(self, first_seed: u64) -> Metric {
        let Self { key, store, runs, seconds } = self;
        let run = |&seed: &u64| {
            let tally = in_virtual_time(seed, callers::run_seed(Duration::from_secs(seconds), seed, store));
            if !tally.is_exactly_once() {
                eprintln!("{key}, seed {seed}: {}", tally.summary());
            }
            tally
        };

        let mut total = CallTally::default();
        for tally in sweep::run_on_all_cores(&Vec::from_iter(first_seed..first_seed + runs), run) {
            total.merge(&tally);
        }
        total.unknown_causes().chain([total.summary()]).for_each(|line| eprintln!("{key}: {line}"));

        let description = format!("calls in {runs} × {seconds} s, with the store {store:?}");
        let goal = "none twice or lost, at most 1 % unknown";
        Metric::with_goal(key, description, total.calls, goal, total.meets_goals())
    }
}

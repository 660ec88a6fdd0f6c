//! One worker is alive but broken. Crosses the fault, the kind of call, the strategy, the number of workers and the call rate.

use std::time::Duration;

use rpcnet_cluster::{Balancer, Ejection, LoadBalancing};
use tokio::time::Instant;

use super::{format_percent, secs};
use crate::{
    Metric, Report, Scenario, ScenarioFuture, in_virtual_time,
    shop::{Fault, Kind, ShopCluster},
    sweep,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "broken-worker",
    description: "one worker is broken for 60 s in one of 13 ways, for each kind of call, strategy, cluster size and rate",
    run: |seed| Box::pin(async move { run(seed) }) as ScenarioFuture,
};

const FAULTS: [Fault; 13] = [
    Fault::ReturnsError,
    Fault::ReturnsErrorFromStart,
    Fault::ReturnsErrorLate,
    Fault::FailsAtEnd,
    Fault::Panics,
    Fault::Hangs,
    Fault::DropsPackets,
    Fault::CannotDecode,
    Fault::DeniesAccess,
    Fault::RejectsAsOverloaded,
    Fault::HasNoStore,
    Fault::FailsEverySecondCall,
    Fault::FailsIntermittently,
];
const KINDS: [Kind; 6] =
    [Kind::Read, Kind::Write, Kind::Keyed, Kind::Download, Kind::Upload, Kind::Bidirectional];
const STRATEGIES: [LoadBalancing; 6] = [
    LoadBalancing::PeakEwma,
    LoadBalancing::RoundRobin,
    LoadBalancing::Random,
    LoadBalancing::LeastConnections,
    LoadBalancing::Weighted,
    LoadBalancing::Consistent,
];
const WORKER_COUNTS: [usize; 3] = [2, 4, 40];
const SLOW_RATE: u32 = 10;
const FAST_RATE: u32 = 1_000;
/// A short run has one of this many rows. Each fault and kind of call has at least as many, so none is left out.
const ROW_STEP: usize = 3;
/// The same for the rows at the fast rate, which take most of the time.
const FAST_ROW_STEP: usize = 9;

const FAULT_DURATION: Duration = secs(60);
const RECOVERY_MAX: Duration = secs(30);
const SLOW_START: Duration = secs(10);
/// The calls per worker from which the share is measured. Chance changes it by 5 %.
const SHARE_CALLS: u32 = 400;

/// A combination of all dimensions except the strategy.
#[derive(Debug, Clone, Copy)]
struct Row {
    fault: Fault,
    kind: Kind,
    worker_count: usize,
    rate: u32,
}

/// The result of a row with one strategy.
#[derive(Debug)]
struct Cell {
    row: Row,
    strategy: LoadBalancing,
    calls: u64,
    failed: u64,
    /// The failed calls with round robin and without ejection.
    failed_undetected: u64,
    /// The calls of the recovered worker, relative to the mean of the workers in use.
    share: f64,
}

fn run(seed: u64) -> Report {
    let rows =
        sweep::run_on_all_cores(&selected_rows(seed), |(row, strategies)| run_row(*row, strategies, seed));
    let cells = Vec::from_iter(rows.into_iter().flatten());

    let failed = |cell: &Cell| cell.failed as f64 / cell.calls as f64;
    let fully_broken =
        |rate| cells.iter().filter(move |cell| cell.row.rate == rate && cell.row.is_full_fault());
    let (keyed, movable): (Vec<_>, Vec<_>) =
        fully_broken(FAST_RATE).partition(|cell| cell.row.keeps_keyed_calls());
    let worse: Vec<_> = cells.iter().filter(|cell| cell.failed > cell.failed_undetected).collect();

    Report {
        setup: format!(
            "2, 4 and 40 workers, 20 ms ± 2; 10 and 1 000 calls/s; the busiest worker is broken. {} cells; with \
             RPCNET_LONG_TESTS=1, all cells",
            cells.len()
        ),
        reference: "round robin without ejection fails up to half of the calls",
        metrics: vec![
            worst(
                "failed_10",
                "failed calls at 10 calls/s",
                fully_broken(SLOW_RATE),
                failed,
                ("at most 2 %", 0.02),
            ),
            worst(
                "failed_1000",
                "failed calls at 1 000 calls/s",
                movable.into_iter(),
                failed,
                ("at most 0.2 %", 0.002),
            ),
            worst(
                "keyed_1000",
                "the same for keyed calls to a silent worker",
                keyed.into_iter(),
                failed,
                ("at most 0.6 %", 0.006),
            ),
            Metric::with_goal(
                "worse",
                format!("cells that are worse than round robin without ejection{}", list(&worse)),
                worse.len(),
                "0",
                worse.is_empty(),
            ),
            worst(
                "share_missing",
                "missing share 30 s after the repair",
                cells.iter(),
                |cell| 1.0 - cell.share,
                ("at most 20 %", 0.2),
            ),
        ],
    }
}

/// Returns the complete plan, or a fixed sample of the short one.
fn selected_rows(seed: u64) -> Vec<(Row, Vec<LoadBalancing>)> {
    let mut plan = plan(sweep::is_complete(), seed);
    if sweep::is_complete() {
        return plan;
    }

    // These rows have their own goal. As neighbours, some of them are in the sample.
    plan.sort_by_key(|(row, _)| row.rate == FAST_RATE && row.keeps_keyed_calls());

    let step =
        |row: &Row| if row.rate == FAST_RATE && !row.keeps_keyed_calls() { FAST_ROW_STEP } else { ROW_STEP };
    let sample = plan.into_iter().enumerate().filter(|(index, (row, _))| index.is_multiple_of(step(row)));
    sample.map(|(_, row)| row).collect()
}

/// Returns the rows with their strategies.
///
/// A cell at the fast rate takes a second. Unless the plan is complete, each fault therefore has such a cell only for keyed calls and
/// about two other kinds of call, and a row at the slow rate has half of the strategies. The other dimensions take turns.
fn plan(is_complete: bool, seed: u64) -> Vec<(Row, Vec<LoadBalancing>)> {
    let mut plan = Vec::new();
    for (fault_index, fault) in FAULTS.into_iter().enumerate() {
        for (kind_index, kind) in KINDS.into_iter().enumerate() {
            // The request id selects the worker of a keyed call.
            let strategies = if kind == Kind::Keyed { &STRATEGIES[..1] } else { &STRATEGIES[..] };
            let turn = fault_index + kind_index + seed as usize;

            for (count_index, worker_count) in WORKER_COUNTS.into_iter().enumerate() {
                let row = |rate| Row { fault, kind, worker_count, rate };
                if is_complete {
                    plan.extend([SLOW_RATE, FAST_RATE].map(|rate| (row(rate), strategies.to_vec())));
                    continue;
                }

                let first = (turn + count_index) % strategies.len().min(2);
                plan.push((row(SLOW_RATE), strategies[first..].iter().step_by(2).copied().collect()));

                let is_due = kind == Kind::Keyed || (fault_index + kind_index) % 5 < 2;
                if is_due && (turn + kind_index) % WORKER_COUNTS.len() == count_index {
                    plan.push((row(FAST_RATE), vec![strategies[turn % strategies.len()]]));
                }
            }
        }
    }
    plan
}

fn run_row(row: Row, strategies: &[LoadBalancing], seed: u64) -> Vec<Cell> {
    let undetected = Balancer::new(LoadBalancing::RoundRobin).ejection(Ejection::default().share_max(0.0));
    let failed_undetected = in_virtual_time(seed, async {
        let (cluster, _) = row.break_and_repair(undetected, seed).await;
        failed_calls(&cluster).await
    });

    let run_cell = async |strategy| {
        let (mut cluster, (worker, calls)) = row.break_and_repair(Balancer::new(strategy), seed).await;
        let share = row.share_after_recovery(&mut cluster, worker).await;
        Cell { row, strategy, calls, failed: failed_calls(&cluster).await, failed_undetected, share }
    };
    strategies.iter().map(|strategy| in_virtual_time(seed, run_cell(*strategy))).collect()
}

/// Waits for the running calls, and returns the number of all failed calls.
async fn failed_calls(cluster: &ShopCluster) -> u64 {
    tokio::time::sleep(secs(11)).await;
    cluster.tally().failed
}

impl Row {
    fn is_full_fault(self) -> bool {
        !matches!(self.fault, Fault::FailsEverySecondCall | Fault::FailsIntermittently)
    }

    /// Returns whether calls stay with the worker for the first 500 ms, because it may be running their request ids.
    fn keeps_keyed_calls(self) -> bool {
        self.kind == Kind::Keyed
            && matches!(self.fault, Fault::Hangs | Fault::DropsPackets | Fault::ReturnsErrorLate)
    }

    /// Returns the cluster, the broken worker, and the number of calls during its fault.
    async fn break_and_repair(self, balancer: Balancer, seed: u64) -> (ShopCluster, (usize, u64)) {
        let mut cluster = ShopCluster::start(self.worker_count, balancer.clone(), seed).await;
        cluster.run_load(self.kind, self.rate, secs(1_000) / self.rate).await;

        let attempts = cluster.attempts();
        let worker =
            (0..self.worker_count).max_by_key(|worker| attempts[*worker]).expect("there are workers");
        if self.fault == Fault::ReturnsErrorFromStart {
            cluster = ShopCluster::start(self.worker_count, balancer, seed).await;
        }
        let calls_before = cluster.tally().calls;

        cluster.set_fault(worker, Some(self.fault));
        cluster.run_load(self.kind, self.rate, FAULT_DURATION).await;
        cluster.set_fault(worker, None);

        let calls = cluster.tally().calls - calls_before;
        (cluster, (worker, calls))
    }

    /// Returns the share of the worker from the end of its ejection and slow start, at the latest from [`RECOVERY_MAX`].
    async fn share_after_recovery(self, cluster: &mut ShopCluster, worker: usize) -> f64 {
        let deadline = Instant::now() + RECOVERY_MAX;
        while cluster.has_ejected_worker() && Instant::now() < deadline {
            cluster.run_load(self.kind, self.rate, secs(1)).await;
        }

        tokio::time::sleep_until(deadline.min(Instant::now() + SLOW_START)).await;

        // A short measurement is enough if it finds the full share.
        let share = self.measure_share(cluster, worker, SHARE_CALLS / 10).await;
        if share >= 0.95 {
            return share;
        }

        cluster.run_load(self.kind, self.rate, deadline.saturating_duration_since(Instant::now())).await;
        self.measure_share(cluster, worker, SHARE_CALLS).await
    }

    async fn measure_share(self, cluster: &mut ShopCluster, worker: usize, calls_per_worker: u32) -> f64 {
        let before = cluster.attempts();
        let duration = secs(calls_per_worker.into()) * self.worker_count as u32 / self.rate;
        cluster.run_load(self.kind, self.rate, duration).await;

        let attempts: Vec<_> =
            cluster.attempts().iter().zip(before).map(|(after, before)| after - before).collect();
        let workers_in_use = attempts.iter().filter(|attempts| **attempts > 0).count();
        attempts[worker] as f64 * workers_in_use as f64 / attempts.iter().sum::<u64>() as f64
    }
}

/// Returns the metric for the highest `value` of the cells, and lists those above the limit.
fn worst<'a>(
    key: &'static str,
    description: &str,
    cells: impl Iterator<Item = &'a Cell> + Clone,
    value: impl Fn(&Cell) -> f64,
    (goal, limit): (&'static str, f64),
) -> Metric {
    let highest = cells.clone().map(&value).fold(0.0, f64::max);
    let above: Vec<_> = cells.filter(|cell| value(cell) > limit).collect();

    let description = format!("{description}, worst cell{}", list(&above));
    Metric::with_goal(key, description, format_percent(highest), goal, above.is_empty())
}

fn list(cells: &[&Cell]) -> String {
    let line = |Cell { row, strategy, calls, failed, failed_undetected, share }: &&Cell| {
        format!(
            "\n    {row:?}, {strategy:?}: {failed} of {calls} failed, {failed_undetected} without ejection, share {share:.2}"
        )
    };
    cells.iter().map(line).collect()
}

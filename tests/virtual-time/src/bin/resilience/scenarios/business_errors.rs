//! All workers return errors such as "not found" alike.

use rpcnet_cluster::LoadBalancing;
use tokio::time::Duration;

use super::{format_percent, secs};
use crate::{
    Metric, Report, Scenario, ScenarioFuture,
    shop::{Kind, ShopCluster},
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "business-errors",
    description: "all workers return an error for 30 % of the calls, for an hour",
    run: |seed| Box::pin(async move { run(seed).await }) as ScenarioFuture,
};

/// The number of workers, the calls per second, the strategy and the kind of call.
const LOADS: [(usize, u32, LoadBalancing, Kind); 5] = [
    (2, 10, LoadBalancing::PeakEwma, Kind::Read),
    (2, 10, LoadBalancing::LeastConnections, Kind::Download),
    (4, 100, LoadBalancing::PeakEwma, Kind::Read),
    (4, 10, LoadBalancing::PeakEwma, Kind::Keyed),
    (40, 100, LoadBalancing::Consistent, Kind::Write),
];

/// Shorter than any ejection.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

async fn run(seed: u64) -> Report {
    let (mut calls, mut failed, mut attempts, mut checks_with_ejection) = (0, 0, 0, 0);
    for (worker_count, rate, strategy, kind) in LOADS {
        let mut cluster = ShopCluster::start(worker_count, strategy.into(), seed).await;
        cluster.set_business_error_rate(0.3);

        for _ in 0..secs(3_600).div_duration_f64(CHECK_INTERVAL) as u32 {
            cluster.run_load(kind, rate, CHECK_INTERVAL).await;
            checks_with_ejection += u32::from(cluster.has_ejected_worker());
        }

        tokio::time::sleep(secs(1)).await;
        calls += cluster.tally().calls;
        failed += cluster.tally().failed;
        attempts += cluster.attempts().iter().sum::<u64>();
    }

    Report {
        setup:
            "five clusters of 2 to 40 workers, 20 ms ± 2; 10 or 100 calls/s for an hour; errors are immediate"
                .into(),
        reference: "a limit of five consecutive errors would eject a worker about once in 600 calls",
        metrics: vec![
            Metric::informational(
                "errors",
                format!("errors in {calls} calls"),
                format_percent(failed as f64 / calls as f64),
            ),
            Metric::with_goal(
                "ejected",
                "checks that found an ejected worker",
                checks_with_ejection,
                "0",
                checks_with_ejection == 0,
            ),
            Metric::with_goal(
                "extra_attempts",
                "attempts beyond one per call",
                attempts.abs_diff(calls),
                "0",
                attempts == calls,
            ),
        ],
    }
}

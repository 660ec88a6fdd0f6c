//! All workers fail and restart one after the other.

use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_cluster::LoadBalancing;

use super::{secs, uniform_workers};
use crate::{LoadGenerator, LoadTestCluster, Metric, Report, Scenario, ScenarioFuture, format_millis};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "restart",
    description: "all workers are down for 10 s, then restart one after the other",
    run: |seed| Box::pin(async move { run(seed).await }) as ScenarioFuture,
};

/// The time between the restarts of two workers.
const START_INTERVAL: Duration = Duration::from_secs(3);

async fn run(seed: u64) -> Report {
    let mut cluster = LoadTestCluster::new(seed, uniform_workers(4, 20, 2, seed)).await;
    let client =
        cluster.client(LoadBalancing::PeakEwma).with(CallOptions::new().timeout(secs(1)).idempotent(true));
    let load = tokio::spawn(async move { LoadGenerator::new(200.0, secs(32), seed).run(&client).await });
    tokio::time::sleep(secs(5)).await;
    cluster.workers.iter().for_each(|worker| worker.node.kill());
    tokio::time::sleep(secs(10)).await;
    for number in 0..4 {
        cluster.restart_worker(number).await;
        tokio::time::sleep(START_INTERVAL).await;
    }
    let samples = load.await.expect("the load generator does not panic");
    let success_rates: Vec<_> = (0..4)
        .map(|step| {
            samples
                .between(secs(15) + START_INTERVAL * step, secs(15) + START_INTERVAL * (step + 1))
                .success_rate()
        })
        .collect();
    let never_falls = success_rates.windows(2).all(|pair| pair[1] >= pair[0] - 0.01);
    let first_success = samples
        .iter()
        .find(|sample| sample.is_ok() && sample.started_at + sample.duration >= secs(15))
        .map(|sample| sample.started_at + sample.duration - secs(15))
        .unwrap_or(secs(99));
    let rates: Vec<_> = success_rates.iter().map(|rate| format!("{rate:.3}")).collect();
    let last_failed = samples.between(secs(27), secs(32)).failed_count();
    Report {
        setup: "4 workers, 20 ms ± 2; 200 calls/s for 32 s, timeout 1 s; all workers are killed at 5 s; one restarts at 15 s, and \
                    the others follow every 3 s"
            .into(),
        reference: "none published",
        metrics: vec![
            Metric::with_goal("first_ms", "time from the first restart to a successful call", format_millis(first_success), "at most 1.5 s", first_success <= Duration::from_millis(1500)),
            Metric::with_goal("recovery", "success rate in steps of 3 s", rates.join("/"), "never falls", never_falls),
            Metric::with_goal("last_failed", "failed calls after all workers have restarted", last_failed, "0", last_failed == 0),
        ],
    }
}

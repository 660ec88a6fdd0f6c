//! Half of the workers in the subset of a client are killed.

use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_cluster::LoadBalancing;

use super::{secs, uniform_workers};
use crate::{LoadGenerator, LoadTestCluster, Metric, Report, Scenario, ScenarioFuture, format_millis};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "subset-failure",
    description: "half of the workers that the client uses are killed under load; calls are idempotent",
    run: |seed| Box::pin(async move { run(seed).await }) as ScenarioFuture,
};

async fn run(seed: u64) -> Report {
    let cluster = LoadTestCluster::new(seed, uniform_workers(60, 20, 2, seed)).await;
    let client = cluster.client(LoadBalancing::PeakEwma).with(CallOptions::new().idempotent(true));
    let load = tokio::spawn(async move { LoadGenerator::new(200.0, secs(15), seed).run(&client).await });
    let before = workers_used_within(&cluster, secs(5)).await;
    before.iter().step_by(2).for_each(|number| cluster.workers[*number].node.kill());
    let (before, after) = (before.len(), workers_used_within(&cluster, secs(10)).await.len());
    let samples = load.await.expect("the load generator does not panic");
    let (failed, longest) = (samples.failed_count(), samples.longest());
    Report {
        setup: "60 workers, 20 ms ± 2; 200 calls/s for 15 s; half of the subset is killed after 5 s".into(),
        reference: "none published",
        metrics: vec![
            Metric::with_goal(
                "failed",
                format!("failed calls out of {}", samples.count()),
                failed,
                "0",
                failed == 0,
            ),
            Metric::with_goal(
                "worst_ms",
                "the longest call",
                format_millis(longest),
                "at most 100 ms",
                longest <= Duration::from_millis(100),
            ),
            Metric::with_goal(
                "used_before",
                "workers with calls before the failure",
                before,
                "16 to 20",
                (16..=20).contains(&before),
            ),
            Metric::with_goal(
                "used_after",
                "workers with calls after the failure",
                after,
                "16 to 30",
                (16..=30).contains(&after),
            ),
        ],
    }
}

/// Waits for `duration` and returns the numbers of the workers that got calls meanwhile.
async fn workers_used_within(cluster: &LoadTestCluster, duration: Duration) -> Vec<usize> {
    let calls = |number: usize| cluster.workers[number].handler.started_calls();
    let before: Vec<_> = (0..cluster.workers.len()).map(calls).collect();
    tokio::time::sleep(duration).await;
    (0..before.len()).filter(|number| calls(*number) > before[*number]).collect()
}

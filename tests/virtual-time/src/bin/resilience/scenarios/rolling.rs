//! The workers shut down and restart one after the other.

use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_cluster::LoadBalancing;

use super::{secs, uniform_workers};
use crate::{LoadGenerator, LoadTestCluster, Metric, Report, Scenario, ScenarioFuture, format_millis};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "rolling",
    description: "four workers shut down and restart under load, one after the other; calls must not be retried",
    run: |seed| Box::pin(async move { run(seed).await }) as ScenarioFuture,
};

async fn run(seed: u64) -> Report {
    let mut cluster = LoadTestCluster::new(seed, uniform_workers(4, 50, 10, seed)).await;
    // The calls are not idempotent, so no retry can hide a lost call.
    let client = cluster.client(LoadBalancing::PeakEwma).with(CallOptions::new().timeout(secs(5)));
    let load = tokio::spawn(async move { LoadGenerator::new(200.0, secs(40), seed).run(&client).await });
    for number in 0..4 {
        tokio::time::sleep(secs(3)).await;
        cluster.workers[number].node.shutdown().await;
        tokio::time::sleep(secs(2)).await;
        cluster.restart_worker(number).await;
    }
    let samples = load.await.expect("the load generator does not panic");
    let (failed, longest) = (samples.failed_count(), samples.longest());
    let error = samples.first_error().map(|error| format!(": {error}")).unwrap_or_default();
    Report {
        setup: "4 workers, 50 ms ± 10; 200 calls/s for 40 s, executed at most once; every 5 s one worker shuts down for 2 s".into(),
        reference: "none published",
        metrics: vec![
            Metric::with_goal("failed", format!("failed calls out of {}{error}", samples.count()), failed, "0", failed == 0),
            Metric::with_goal("worst_ms", "the longest call", format_millis(longest), "at most 200 ms", longest <= Duration::from_millis(200)),
        ],
    }
}

//! The process of a worker is killed.

use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_cluster::LoadBalancing;

use super::{secs, uniform_workers};
use crate::{LoadGenerator, LoadTestCluster, Metric, Report, Scenario, ScenarioFuture, format_millis};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "kill",
    description: "one of three workers is killed under load; calls are idempotent",
    run: |seed| Box::pin(async move { run(seed).await }) as ScenarioFuture,
};

async fn run(seed: u64) -> Report {
    let cluster = LoadTestCluster::new(seed, uniform_workers(3, 20, 2, seed)).await;
    let client = cluster.client(LoadBalancing::PeakEwma).with(CallOptions::new().idempotent(true));
    let registry = client.registry().clone();
    let load = tokio::spawn(async move { LoadGenerator::new(300.0, secs(10), seed).run(&client).await });
    tokio::time::sleep(secs(5)).await;
    cluster.workers[1].node.kill();
    let killed_at = tokio::time::Instant::now();
    while registry.worker_count() == 3 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let removal_time = killed_at.elapsed();
    let samples = load.await.expect("the load generator does not panic");
    let longest_after_kill = samples.between(secs(5), secs(6)).longest();
    Report {
        setup: "3 workers, 20 ms ± 2; 300 calls/s for 10 s; default settings; one worker is killed after 5 s"
            .into(),
        reference: "gossip alone needs 6 to 8 s to detect the failure (memberlist and foca with default settings)",
        metrics: vec![
            Metric::with_goal(
                "failed",
                format!("failed calls out of {}", samples.count()),
                samples.failed_count(),
                "0",
                samples.failed_count() == 0,
            ),
            Metric::with_goal(
                "worst_ms",
                "the longest call in the second after the kill",
                format_millis(longest_after_kill),
                "at most 100 ms",
                longest_after_kill <= Duration::from_millis(100),
            ),
            Metric::informational(
                "gossip_ms",
                "time until the registry removed the worker",
                format_millis(removal_time),
            ),
        ],
    }
}

//! Workers have different speeds, and the load exceeds the capacity of the smallest subset.

use std::time::Duration;

use rpcnet_cluster::{Balancer, ResilientClient, WorkerRegistry};

use super::{format_percent, secs};
use crate::{
    CallSamples, HandlerBehavior, LoadGenerator, LoadTestCluster, Metric, Report, Scenario, ScenarioFuture,
    SimulatedHandler, format_millis,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "uneven-workers",
    description: "a third of 60 workers is four times slower; 16 workers could not serve the load",
    run: |seed| Box::pin(async move { run(seed).await }) as ScenarioFuture,
};

async fn run(seed: u64) -> Report {
    let (samples, slow_share) = measure(Balancer::default(), seed).await;
    let (with_all_workers, _) = measure(Balancer::default().subset_size(usize::MAX), seed).await;
    let [p99, p99_all] = [&samples, &with_all_workers].map(|samples| samples.latency_quantile(0.99));
    let failed = samples.failed_count();
    Report {
        setup: "40 workers with 20 ms and 20 with 80 ms, each runs 2 calls at once; 1 800 calls/s for 10 s"
            .into(),
        reference: "round robin would send 33 % of the calls to slow workers, more than they can serve",
        metrics: vec![
            Metric::with_goal(
                "failed",
                format!("failed calls out of {}", samples.count()),
                failed,
                "0",
                failed == 0,
            ),
            Metric::with_goal(
                "slow_share",
                "calls to slow workers",
                format_percent(slow_share),
                "at most 20 %",
                slow_share <= 0.2,
            ),
            Metric::with_goal(
                "p99_ms",
                "99th percentile of the latency",
                format_millis(p99),
                "at most two slow calls, 160 ms",
                p99 <= Duration::from_millis(160),
            ),
            Metric::informational("p99_all_ms", "the same without subsetting", format_millis(p99_all)),
        ],
    }
}

/// Returns the calls, and the share of them that slow workers got.
async fn measure(balancer: Balancer, seed: u64) -> (CallSamples, f64) {
    let handler = |number: u64| {
        let mean = Duration::from_millis(if number < 20 { 80 } else { 20 });
        SimulatedHandler::new(HandlerBehavior::Responds { mean, spread: mean / 10 }, 2, seed * 1000 + number)
    };
    let cluster = LoadTestCluster::new(seed, (0..60).map(handler).collect()).await;
    let client = ResilientClient::new(WorkerRegistry::new(cluster.client_node.membership(), balancer));
    let samples = LoadGenerator::new(1_800.0, secs(10), seed).run(&client).await;
    let slow_calls: u64 = cluster.workers[..20].iter().map(|worker| worker.handler.started_calls()).sum();
    let slow_share = slow_calls as f64 / samples.count() as f64;
    (samples, slow_share)
}

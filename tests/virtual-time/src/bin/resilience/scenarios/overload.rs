//! The load exceeds the capacity of the workers.

use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_cluster::LoadBalancing;

use super::{format_percent, secs, uniform_workers};
use crate::{
    CallSamples, LoadGenerator, LoadTestCluster, Metric, Report, Scenario, ScenarioFuture, ServerLimits,
    format_millis,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "overload",
    description: "the load is twice and ten times the capacity of two workers; calls are not retried",
    run: |seed| Box::pin(async move { run(seed).await }) as ScenarioFuture,
};

const SERVER_LIMITS: ServerLimits = ServerLimits { running_max: 4, queued_max: 8 };
/// The capacity of two workers that each run four calls of 20 ms at once.
const CAPACITY_PER_SECOND: f64 = 400.0;
/// A call at the end of the queue waits for two calls and then runs, 20 ms each, plus the spread and the network latency.
const P99_MAX: Duration = Duration::from_millis(70);

async fn run(seed: u64) -> Report {
    let mut metrics = Vec::new();
    for (factor, key_goodput, key_p99) in [(2.0, "goodput_2", "p99_2_ms"), (10.0, "goodput_10", "p99_10_ms")]
    {
        let samples = run_load(factor * CAPACITY_PER_SECOND, seed).await.between(secs(1), secs(10));
        let goodput = (samples.count() - samples.failed_count()) as f64 / 9.0 / CAPACITY_PER_SECOND;
        let p99 = samples.latency_quantile(0.99);
        let description =
            format!("successful calls relative to the capacity, at {factor:.0} times the capacity");
        metrics.push(Metric::with_goal(
            key_goodput,
            description,
            format_percent(goodput),
            "at least 95 %",
            goodput >= 0.95,
        ));
        let description = format!("their p99 latency, at {factor:.0} times the capacity");
        metrics.push(Metric::with_goal(
            key_p99,
            description,
            format_millis(p99),
            "at most 70 ms",
            p99 <= P99_MAX,
        ));
    }
    Report {
        setup: "2 workers, 20 ms ± 2, whose servers run 4 calls and queue 8; 800 and 4 000 calls/s for 10 s, one attempt each, timeout \
                    1 s; measured from 1 s on"
            .into(),
        reference: "without a limit for the queue, all calls exceed their deadline in the end (SRE book, Addressing Cascading Failures)",
        metrics,
    }
}

async fn run_load(calls_per_second: f64, seed: u64) -> CallSamples {
    let cluster =
        LoadTestCluster::with_limits(seed, uniform_workers(2, 20, 2, seed), Some(SERVER_LIMITS)).await;
    let client =
        cluster.client(LoadBalancing::PeakEwma).attempts_max(1).with(CallOptions::new().timeout(secs(1)));
    LoadGenerator::new(calls_per_second, secs(10), seed).run(&client).await
}

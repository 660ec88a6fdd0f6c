//! One of eleven workers becomes slow.

use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_cluster::LoadBalancing;

use super::{STRATEGIES, format_percent, secs, uniform_workers};
use crate::{HandlerBehavior, LoadGenerator, LoadTestCluster, Metric, Report, Scenario, ScenarioFuture};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "slow-worker",
    description: "one of eleven workers needs 2 s per call for half a minute; calls are not retried",
    run: |seed| Box::pin(async move { run(seed).await }) as ScenarioFuture,
};

async fn run(seed: u64) -> Report {
    let mut metrics = Vec::new();
    for (key, balancing) in STRATEGIES {
        let rate = success_rate(balancing, seed).await;
        let description = format!("calls that succeed within 1 s, {balancing:?}");
        metrics.push(match balancing {
            LoadBalancing::PeakEwma => {
                Metric::with_goal(key, description, format_percent(rate), "99.9 %", rate >= 0.999)
            }
            _ => Metric::informational(key, description, format_percent(rate)),
        });
    }
    Report {
        setup: "11 workers without a concurrency limit, 167 ms ± 5; 1 000 calls/s for 50 s, one attempt each, timeout 1 s; \
                    from 10 s to 40 s one worker needs 2 s, and the calls are measured"
            .into(),
        reference: "Linkerd 1 (Beyond Round Robin, 2016): round robin 95 %, least loaded 99 %, peak EWMA 99.9 %",
        metrics,
    }
}

async fn success_rate(balancing: LoadBalancing, seed: u64) -> f64 {
    let cluster = LoadTestCluster::new(seed, uniform_workers(11, 167, 5, seed)).await;
    let options = CallOptions::new().timeout(secs(1)).idempotent(true);
    let client = cluster.client(balancing).attempts_max(1).with(options);
    let load = tokio::spawn(async move { LoadGenerator::new(1000.0, secs(50), seed).run(&client).await });
    tokio::time::sleep(secs(10)).await;
    let healthy =
        HandlerBehavior::Responds { mean: Duration::from_millis(167), spread: Duration::from_millis(5) };
    cluster.workers[3]
        .handler
        .set_behavior(HandlerBehavior::Responds { mean: secs(2), spread: Duration::ZERO });
    tokio::time::sleep(secs(30)).await;
    cluster.workers[3].handler.set_behavior(healthy);
    let samples = load.await.expect("the load generator does not panic");
    samples.between(secs(10), secs(40)).success_rate()
}

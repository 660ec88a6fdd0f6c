//! A few responses take ten times as long as the others.

use rpcnet_cluster::Hedge;
use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_cluster::LoadBalancing;

use super::{format_percent, secs, uniform_workers};
use crate::{
    CallSamples, HandlerBehavior, LoadGenerator, LoadTestCluster, Metric, Report, Scenario, ScenarioFuture,
    format_millis,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "hedging",
    description: "3 % of the responses take ten times as long; calls are hedged after the 95th percentile",
    run: |seed| Box::pin(async move { run(seed).await }) as ScenarioFuture,
};

const MEAN_DURATION: Duration = Duration::from_millis(20);

async fn run(seed: u64) -> Report {
    let mut metrics = Vec::new();
    for (slow_share, key_p99, key_extra) in
        [(0.03, "p99_3", "more_3"), (0.05, "p99_5", "more_5"), (0.10, "p99_10", "more_10")]
    {
        let behavior = HandlerBehavior::SometimesSlow { mean: MEAN_DURATION, slow_factor: 10, slow_share };
        let (unhedged, _) = run_load(behavior, Hedge::Never, seed).await;
        let (hedged, extra_attempts) = run_load(behavior, Hedge::AtP95, seed).await;
        let (p99_unhedged, p99_hedged) = (unhedged.latency_quantile(0.99), hedged.latency_quantile(0.99));
        let reduction = 1.0 - p99_hedged.as_secs_f64() / p99_unhedged.as_secs_f64();
        let p99_description = format!(
            "reduction of p99 with {:.0} % slow responses, from {} to {}",
            slow_share * 100.0,
            format_millis(p99_unhedged),
            format_millis(p99_hedged)
        );
        let extra_description =
            format!("additional attempts with {:.0} % slow responses", slow_share * 100.0);
        if slow_share < 0.05 {
            metrics.push(Metric::with_goal(
                key_p99,
                p99_description,
                format_percent(reduction),
                "at least 60 %",
                reduction >= 0.60,
            ));
            metrics.push(Metric::with_goal(
                key_extra,
                extra_description,
                format_percent(extra_attempts),
                "at most 6 %",
                extra_attempts <= 0.06,
            ));
        } else {
            metrics.push(Metric::informational(key_p99, p99_description, format_percent(reduction)));
            metrics.push(Metric::informational(key_extra, extra_description, format_percent(extra_attempts)));
        }
    }
    let extra_attempts = extra_attempts_when_all_slow(seed).await;
    metrics.push(Metric::with_goal(
        "more_uniform",
        "additional attempts when all responses take three times as long",
        format_percent(extra_attempts),
        "at most 5 %",
        extra_attempts <= 0.05,
    ));
    Report {
        setup: "5 workers without a concurrency limit, 20 ms ± 2; 500 calls/s for 60 s, of which the first 10 s are not measured".into(),
        reference: "The Tail at Scale (CACM 2013): p99.9 from 1 800 to 74 ms for 2 % more calls; others: p99 −60 to −66 % for 5 to 7 %. \
                        From 5 % slow responses on, the 95th percentile itself is slow, so that hedges start late",
        metrics,
    }
}

/// Returns the measured calls, and the number of additional attempts per call.
async fn run_load(behavior: HandlerBehavior, hedge: Hedge, seed: u64) -> (CallSamples, f64) {
    let cluster = LoadTestCluster::new(seed, uniform_workers(5, 20, 2, seed)).await;
    cluster.workers.iter().for_each(|worker| worker.handler.set_behavior(behavior));
    let client =
        cluster.client(LoadBalancing::RoundRobin).hedge(hedge).with(CallOptions::new().idempotent(true));
    let samples = LoadGenerator::new(500.0, secs(60), seed).run(&client).await;
    let extra_attempts = started_attempts(&cluster) as f64 / samples.count() as f64 - 1.0;
    (samples.between(secs(10), secs(60)), extra_attempts)
}

async fn extra_attempts_when_all_slow(seed: u64) -> f64 {
    let cluster = LoadTestCluster::new(seed, uniform_workers(5, 20, 2, seed)).await;
    let client = cluster
        .client(LoadBalancing::RoundRobin)
        .hedge(Hedge::AtP95)
        .with(CallOptions::new().idempotent(true));
    let load = tokio::spawn(async move { LoadGenerator::new(500.0, secs(60), seed).run(&client).await });
    tokio::time::sleep(secs(20)).await;
    let slower = HandlerBehavior::Responds { mean: 3 * MEAN_DURATION, spread: MEAN_DURATION / 3 };
    cluster.workers.iter().for_each(|worker| worker.handler.set_behavior(slower));
    let samples = load.await.expect("the load generator does not panic");
    started_attempts(&cluster) as f64 / samples.count() as f64 - 1.0
}

fn started_attempts(cluster: &LoadTestCluster) -> u64 {
    cluster.workers.iter().map(|worker| worker.handler.started_calls()).sum()
}

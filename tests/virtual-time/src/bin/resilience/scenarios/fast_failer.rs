//! A worker that fails immediately has few calls in flight, so it looks idle to the load balancer.

use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_cluster::LoadBalancing;

use super::{STRATEGIES, format_percent, secs, uniform_workers};
use crate::{HandlerBehavior, LoadGenerator, LoadTestCluster, Metric, Report, Scenario, ScenarioFuture};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "fast-failer",
    description: "one of five workers panics after 10 µs",
    run: |seed| Box::pin(async move { run(seed).await }) as ScenarioFuture,
};

/// The share of the calls of one of five equal workers.
const FAIR_SHARE: f64 = 0.2;

async fn run(seed: u64) -> Report {
    let mut metrics = Vec::new();
    for (key, balancing) in STRATEGIES {
        let share = attempt_share(balancing, seed).await;
        let description = format!("share of the attempts, {balancing:?}");
        metrics.push(Metric::with_goal(
            key,
            description,
            format_percent(share),
            "under 20 %",
            share < FAIR_SHARE,
        ));
    }
    Report {
        setup: "5 workers, 20 ms ± 2; from 5 s on one of them panics after 10 µs; 500 idempotent calls/s for 15 s; its share \
                    is measured from 6 s on"
            .into(),
        reference: "without counting failures, least connections and peak EWMA send it most of the calls",
        metrics,
    }
}

async fn attempt_share(balancing: LoadBalancing, seed: u64) -> f64 {
    let cluster = LoadTestCluster::new(seed, uniform_workers(5, 20, 2, seed)).await;
    let client = cluster.client(balancing).with(CallOptions::new().idempotent(true));
    let load = tokio::spawn(async move { LoadGenerator::new(500.0, secs(15), seed).run(&client).await });
    let started_calls =
        || cluster.workers.iter().map(|worker| worker.handler.started_calls()).collect::<Vec<_>>();
    tokio::time::sleep(secs(5)).await;
    cluster.workers[2].handler.set_behavior(HandlerBehavior::Panics(Duration::from_micros(10)));
    tokio::time::sleep(secs(1)).await;
    let before = started_calls();
    load.await.expect("the load generator does not panic");
    let attempts: Vec<_> = started_calls().iter().zip(before).map(|(after, before)| after - before).collect();
    attempts[2] as f64 / attempts.iter().sum::<u64>() as f64
}

//! A worker becomes unreachable: its packets are lost, and no connection is refused.

use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_cluster::LoadBalancing;

use super::{secs, uniform_workers};
use crate::{LoadGenerator, LoadTestCluster, Metric, Report, Scenario, ScenarioFuture, format_millis};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "black-hole",
    description: "the network drops all packets between the client and one of three workers; calls are idempotent",
    run: |seed| Box::pin(async move { run(seed).await }) as ScenarioFuture,
};

async fn run(seed: u64) -> Report {
    let cluster = LoadTestCluster::new(seed, uniform_workers(3, 20, 2, seed)).await;
    let options = CallOptions::new().timeout(secs(2)).idempotent(true);
    let client = cluster.client(LoadBalancing::PeakEwma).with(options);
    let load = tokio::spawn(async move { LoadGenerator::new(300.0, secs(30), seed).run(&client).await });
    tokio::time::sleep(secs(5)).await;
    cluster.test_cluster.network().disconnect(cluster.client_node.ip(), cluster.workers[1].node.ip());
    let samples = load.await.expect("the load generator does not panic");
    let slow = samples.iter().filter(|sample| sample.duration > Duration::from_millis(500)).count();
    let (backup_delay, longest) = (secs(1), samples.longest());
    Report {
        setup: "3 workers, 20 ms ± 2; 300 calls/s for 30 s, timeout 2 s, thus a backup after 1 s; the packets of one worker are \
                    lost from 5 s on"
            .into(),
        reference: "none published",
        metrics: vec![
            Metric::with_goal("failed", format!("failed calls out of {}", samples.count()), samples.failed_count(), "0", samples.failed_count() == 0),
            Metric::with_goal("worst_ms", "the longest call", format_millis(longest), "the backup plus 100 ms", longest <= backup_delay + Duration::from_millis(100)),
            Metric::informational("waited", "calls that took over 500 ms", slow),
        ],
    }
}

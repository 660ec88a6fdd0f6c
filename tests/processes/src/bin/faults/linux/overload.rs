//! A handler that computes gets three times the calls that its worker can serve.

use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_cluster::ClusterEvent;
use rpcnet_simulators::{LoadGenerator, Metric, Report, format_millis};

use super::{ProcessCluster, ProcessScenario, ProcessScenarioFuture, worker::COMPUTE_TIME};

pub(super) const SCENARIO: ProcessScenario = ProcessScenario {
    name: "overload",
    description: "a worker with one thread and a handler that never awaits gets three times its capacity",
    run: |seed| Box::pin(run(seed)) as ProcessScenarioFuture,
};

const DURATION: Duration = Duration::from_secs(8);
const TIMEOUT: Duration = Duration::from_secs(2);

async fn run(seed: u64) -> Result<Report, String> {
    let cluster = ProcessCluster::start(1, seed).await?;
    let mut events = cluster.client_node.subscribe();
    let client = cluster.client(CallOptions::new().timeout(TIMEOUT));

    let capacity = 1.0 / COMPUTE_TIME.as_secs_f64();
    let load = LoadGenerator { method: "compute", ..LoadGenerator::new(3.0 * capacity, DURATION, seed) };
    let samples = load.run(&client).await;

    let served =
        samples.iter().filter(|sample| sample.is_ok() && sample.started_at + sample.duration < DURATION);
    let useful = served.count() as f64 / capacity / DURATION.as_secs_f64();

    let mut suspicions = 0;
    while let Ok(Some(event)) = tokio::time::timeout(Duration::from_millis(10), events.recv()).await {
        suspicions += usize::from(matches!(event, ClusterEvent::NodeSuspected { .. }));
    }

    Ok(Report {
        setup: "1 worker with one thread, which a call occupies for 20 ms; 150 calls/s for 8 s, timeout 2 s"
            .into(),
        reference: "without admission, calls wait in the runtime and in the socket, and so does gossip",
        metrics: vec![
            Metric::with_goal(
                "useful",
                "useful work",
                format!("{:.1} %", 100.0 * useful),
                "at least 90 %",
                useful >= 0.9,
            ),
            Metric::with_goal("suspected", "suspicions of the worker", suspicions, "0", suspicions == 0),
            Metric::informational(
                "p50_ms",
                "median of the successes",
                format_millis(samples.latency_quantile(0.5)),
            ),
        ],
    })
}

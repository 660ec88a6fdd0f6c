//! SIGTERM shuts down one worker process after the other. Each drains, ends and restarts.

use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_simulators::{Metric, Report};
use rpcnet_tests::process::Signal;
use tokio::time::sleep;

use super::{ProcessCluster, ProcessScenario, format_millis};

pub(super) const SCENARIO: ProcessScenario = ProcessScenario {
    name: "rolling",
    description: "three workers drain, end and restart under load, one after the other; calls must not be retried",
    run: |seed| Box::pin(run(seed)),
};

/// Longer than three restarts. Each consists of two seconds in which the node announces that it drains, the last calls, and the
/// start of a new process.
const LOAD_DURATION: Duration = Duration::from_secs(12);

async fn run(seed: u64) -> Result<Report, String> {
    let mut cluster = ProcessCluster::start(3, seed).await?;
    // The calls are not idempotent, so no retry can hide a lost call.
    let load =
        cluster.start_load(cluster.client(CallOptions::new().timeout(Duration::from_secs(5))), LOAD_DURATION);
    sleep(Duration::from_millis(500)).await;
    let (mut drained, mut restarts_under_load) = (0, 0);
    for number in 0..cluster.workers.len() {
        cluster.workers[number].send_signal(Signal::TERM);
        drained += u32::from(cluster.workers[number].wait().await?.success());
        cluster.restart_worker(number).await?;
        cluster.wait_for_workers(3).await?;
        restarts_under_load += u32::from(!load.is_finished());
    }
    let samples = load.await.map_err(|error| error.to_string())?;
    let error = samples.first_error().map(|error| format!(": {error}")).unwrap_or_default();
    let failed = samples.failed_count();
    Ok(Report {
        setup: "3 processes, 20 ms ± 2; 300 calls/s for 12 s, executed at most once; each process receives SIGTERM, drains and restarts".into(),
        reference: "none published",
        metrics: vec![
            Metric::with_goal("failed", format!("failed calls out of {}{error}", samples.count()), failed, "0", failed == 0),
            Metric::with_goal("drained", "processes that aborted no calls", drained, "3", drained == 3),
            Metric::with_goal("under_load", "restarts under load", restarts_under_load, "3", restarts_under_load == 3),
            Metric::informational("worst_ms", "the longest call", format_millis(samples.longest())),
        ],
    })
}

//! All worker processes are killed and restart one after the other.

use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_simulators::{Metric, Report};
use rpcnet_tests::process::Signal;
use tokio::time::{Instant, sleep};

use super::{ProcessCluster, ProcessScenario, format_millis};

pub(super) const SCENARIO: ProcessScenario = ProcessScenario {
    name: "restart",
    description: "all three workers are killed and restart one after the other",
    run: |seed| Box::pin(run(seed)),
};

/// The time from the first restart to a successful call. It allows for the timeout of a call that started before.
const RECOVERY_TIME_MAX: Duration = Duration::from_millis(1_500);

async fn run(seed: u64) -> Result<Report, String> {
    let mut cluster = ProcessCluster::start(3, seed).await?;
    let client = cluster.client(CallOptions::new().timeout(Duration::from_secs(1)).idempotent(true));
    let (started_at, load) = (Instant::now(), cluster.start_load(client, Duration::from_secs(6)));
    sleep(Duration::from_secs(1)).await;
    for worker in &mut cluster.workers {
        worker.send_signal(Signal::KILL);
        worker.wait().await?;
    }
    sleep(Duration::from_millis(1_500)).await;
    let mut restarted_at = Vec::new();
    for number in 0..cluster.workers.len() {
        cluster.restart_worker(number).await?;
        restarted_at.push(started_at.elapsed());
        sleep(Duration::from_millis(500)).await;
    }
    cluster.wait_for_workers(3).await?;
    let all_restarted_at = started_at.elapsed();
    let samples = load.await.map_err(|error| error.to_string())?;
    let successes =
        samples.iter().filter(|sample| sample.is_ok()).map(|sample| sample.started_at + sample.duration);
    let first_restart = restarted_at[0];
    let recovery_time = successes.filter(|at| *at >= first_restart).min().map(|at| at - first_restart);
    let while_down = samples.between(Duration::from_secs(1), first_restart);
    let after_restart = samples.between(all_restarted_at, Duration::MAX);
    let error = after_restart.first_error().map(|error| format!(": {error}")).unwrap_or_default();
    Ok(Report {
        setup: "3 processes, 20 ms ± 2; 300 calls/s for 6 s, timeout 1 s; all processes are killed after 1 s; one restarts 1.5 s later, \
                    and the others follow every 0.5 s"
            .into(),
        reference: "none published",
        metrics: vec![
            Metric::with_goal(
                "first_ms",
                "time from the first restart to a successful call",
                recovery_time.map_or_else(|| "none".to_owned(), format_millis),
                "at most 1.5 s",
                recovery_time.is_some_and(|time| time <= RECOVERY_TIME_MAX),
            ),
            Metric::with_goal(
                "last_failed",
                format!("failed calls out of {} after all have restarted{error}", after_restart.count()),
                after_restart.failed_count(),
                "0",
                after_restart.failed_count() == 0 && after_restart.count() > 0,
            ),
            Metric::informational(
                "down_failed",
                format!("failed calls out of {} while all were down", while_down.count()),
                while_down.failed_count(),
            ),
        ],
    })
}

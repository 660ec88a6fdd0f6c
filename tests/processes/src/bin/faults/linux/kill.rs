//! SIGKILL kills the process of a worker.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rpcnet::CallOptions;
use rpcnet_cluster::{AttemptEnd, CallReport, NodeId};
use rpcnet_simulators::{Metric, Report};
use rpcnet_tests::process::Signal;
use tokio::time::sleep;

use super::{ProcessCluster, ProcessScenario, format_millis};

pub(super) const SCENARIO: ProcessScenario = ProcessScenario {
    name: "kill",
    description: "one of three workers is killed under load; calls are idempotent",
    run: |seed| Box::pin(run(seed)),
};

async fn run(seed: u64) -> Result<Report, String> {
    let cluster = ProcessCluster::start(3, seed).await?;
    let attempts = WorkerAttempts::for_worker(cluster.worker_id(1)?);
    let recorder = attempts.clone();
    let client = cluster.client(CallOptions::new().idempotent(true));
    let load = cluster
        .start_load(client.on_call_report(move |report| recorder.record(report)), Duration::from_secs(5));
    sleep(Duration::from_secs(2)).await;
    cluster.workers[1].send_signal(Signal::KILL);
    let killed_at = Instant::now();
    cluster.wait_for_workers(2).await?;
    let removal_time = killed_at.elapsed();
    let samples = load.await.map_err(|error| error.to_string())?;
    let error = samples.first_error().map(|error| format!(": {error}")).unwrap_or_default();
    let (failed, ejection_time) = (samples.failed_count(), attempts.ejection_time());
    Ok(Report {
        setup:
            "3 processes, 20 ms ± 2; 300 calls/s for 5 s; default settings; one process is killed after 2 s"
                .into(),
        reference: "gossip alone needs 6 to 8 s to detect the failure (memberlist and foca with default settings)",
        metrics: vec![
            Metric::with_goal(
                "failed",
                format!("failed calls out of {}{error}", samples.count()),
                failed,
                "0",
                failed == 0,
            ),
            Metric::with_goal(
                "ejected_ms",
                "time from the first failed attempt to the last attempt at the killed worker",
                ejection_time.map_or_else(|| "none".to_owned(), format_millis),
                "at most 100 ms",
                ejection_time.is_some_and(|time| time <= EJECTION_TIME_MAX),
            ),
            Metric::informational("worst_ms", "the longest call", format_millis(samples.longest())),
            Metric::informational(
                "gossip_ms",
                "time until the registry removed the worker",
                format_millis(removal_time),
            ),
        ],
    })
}

const EJECTION_TIME_MAX: Duration = Duration::from_millis(100);

/// Records the attempts at one worker.
#[derive(Clone)]
struct WorkerAttempts {
    worker: NodeId,
    attempts: Arc<Mutex<Vec<AttemptTimes>>>,
}

/// The start of an attempt, and the time of its failure if it failed.
type AttemptTimes = (Instant, Option<Instant>);

impl WorkerAttempts {
    fn for_worker(worker: NodeId) -> Self {
        Self { worker, attempts: Arc::default() }
    }

    fn record(&self, report: &CallReport) {
        let called_at = Instant::now() - report.elapsed;
        for attempt in report.attempts.iter().filter(|attempt| attempt.worker == self.worker) {
            let started_at = called_at + attempt.started_after;
            let failed = matches!(attempt.end, AttemptEnd::Failed(_));
            self.attempts.lock().push((started_at, failed.then(|| started_at + attempt.elapsed)));
        }
    }

    /// Returns the time from the first failure to the start of the last attempt, or `None` if no attempt failed.
    fn ejection_time(&self) -> Option<Duration> {
        let attempts = self.attempts.lock();
        let first_failure = attempts.iter().filter_map(|(_, failed_at)| *failed_at).min()?;
        Some(
            attempts
                .iter()
                .map(|(started_at, _)| *started_at)
                .max()?
                .saturating_duration_since(first_failure),
        )
    }
}

//! SIGSTOP pauses the process of a worker. Its connections stay open, and the operating system accepts new ones.

use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_simulators::{Metric, Report};
use rpcnet_tests::process::Signal;
use tokio::time::sleep;

use super::{ProcessCluster, ProcessScenario, format_millis};

pub(super) const SCENARIO: ProcessScenario = ProcessScenario {
    name: "black-hole",
    description: "one of three workers is paused under load and does not respond; calls are idempotent",
    run: |seed| Box::pin(run(seed)),
};

/// The timeout of one attempt. It is half of the timeout of a call.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for the second attempt, with a reserve for a machine under load.
const SECOND_ATTEMPT_MAX: Duration = Duration::from_millis(250);

async fn run(seed: u64) -> Result<Report, String> {
    let cluster = ProcessCluster::start(3, seed).await?;
    let client = cluster.client(CallOptions::new().timeout(2 * ATTEMPT_TIMEOUT).idempotent(true));
    let load = cluster.start_load(client, Duration::from_secs(5));
    sleep(Duration::from_secs(2)).await;
    cluster.workers[1].send_signal(Signal::STOP);
    let samples = load.await.map_err(|error| error.to_string())?;
    let slow = samples.iter().filter(|sample| sample.duration > Duration::from_millis(500)).count();
    let error = samples.first_error().map(|error| format!(": {error}")).unwrap_or_default();
    let (failed, longest) = (samples.failed_count(), samples.longest());
    Ok(Report {
        setup: "3 processes, 20 ms ± 2; 300 calls/s for 5 s, timeout 2 s, thus 1 s per attempt; one process is paused from 2 s on".into(),
        reference: "none published",
        metrics: vec![
            Metric::with_goal("failed", format!("failed calls out of {}{error}", samples.count()), failed, "0", failed == 0),
            Metric::with_goal("worst_ms", "the longest call", format_millis(longest), "one attempt plus 250 ms", longest <= ATTEMPT_TIMEOUT + SECOND_ATTEMPT_MAX),
            Metric::informational("waited", "calls that took over 500 ms", slow),
        ],
    })
}

//! A short slowdown that unlimited retries would turn into a permanent overload.

use std::time::Duration;

use rpcnet::CallOptions;
use rpcnet_cluster::{LoadBalancing, Resilience};

use super::secs;
use crate::{
    CallSamples, HandlerBehavior, LoadGenerator, LoadTestCluster, Metric, Report, Scenario, ScenarioFuture,
    SimulatedHandler,
};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "metastable",
    description: "four workers are slow for 650 ms; each call has up to four attempts",
    run: |seed| Box::pin(async move { run(seed).await }) as ScenarioFuture,
};

const NORMAL_BEHAVIOR: HandlerBehavior =
    HandlerBehavior::Responds { mean: Duration::from_millis(25), spread: Duration::ZERO };
const SLOW_BEHAVIOR: HandlerBehavior =
    HandlerBehavior::Responds { mean: Duration::from_millis(675), spread: Duration::ZERO };
const SLOWDOWN_START: Duration = Duration::from_secs(10);
const SLOWDOWN_DURATION: Duration = Duration::from_millis(650);
const LOAD_DURATION: Duration = Duration::from_secs(60);

async fn run(seed: u64) -> Report {
    // The first load retries in a loop of the caller, without a retry budget. The second uses the retries of the client.
    let timeout = Duration::from_millis(200);
    let with_retry_loop =
        recovery_time(&run_load(seed, timeout, 1, Resilience::default().throttle(false), 4).await);
    let timeout = Duration::from_millis(400);
    let with_budget = recovery_time(&run_load(seed, timeout, 4, Resilience::default(), 1).await);
    let goal = Duration::from_secs(2);
    Report {
        setup: "4 workers with one call at a time, 25 ms, which also finish cancelled calls; 50 calls/s for 60 s, up to 4 attempts of \
                    200 ms; calls that start between 10 s and 10.65 s take 675 ms. Recovered: 90 % of the calls succeed in each of \
                    three consecutive seconds"
            .into(),
        reference: "Bronson et al., Metastable Failures in Distributed Systems (HotOS 2021); a retry loop can keep such an overload for 29 s and more",
        metrics: vec![
            Metric::informational("loop_s", "recovery time with a retry loop of four attempts", format_seconds(with_retry_loop)),
            Metric::with_goal("normal_s", "recovery time with the retry budget", format_seconds(with_budget), "at most 2 s", with_budget <= goal),
        ],
    }
}

/// `client_attempts` is the limit of the client, `attempts_max` that of the retry loop around it.
async fn run_load(
    seed: u64,
    timeout: Duration,
    client_attempts: u32,
    settings: Resilience,
    attempts_max: u32,
) -> CallSamples {
    let handlers =
        (0..4).map(|number| SimulatedHandler::new(NORMAL_BEHAVIOR, 1, seed * 1000 + number)).collect();
    let cluster = LoadTestCluster::new(seed, handlers).await;
    let client = cluster.client(LoadBalancing::RoundRobin).resilience(settings).attempts_max(client_attempts);
    let client = client.with(CallOptions::new().timeout(timeout).idempotent(true));
    let load =
        LoadGenerator { method: "work_on", attempts_max, ..LoadGenerator::new(50.0, LOAD_DURATION, seed) };
    let load = tokio::spawn(async move { load.run(&client).await });
    tokio::time::sleep(SLOWDOWN_START).await;
    cluster.workers.iter().for_each(|worker| worker.handler.set_behavior(SLOW_BEHAVIOR));
    tokio::time::sleep(SLOWDOWN_DURATION).await;
    cluster.workers.iter().for_each(|worker| worker.handler.set_behavior(NORMAL_BEHAVIOR));
    load.await.expect("the load generator does not panic")
}

/// Returns the time from the end of the slowdown until 90 % of the calls succeed in each of three consecutive seconds.
fn recovery_time(samples: &CallSamples) -> Duration {
    let slowdown_end = SLOWDOWN_START + SLOWDOWN_DURATION;
    let has_recovered = |from: Duration| {
        (0..3)
            .all(|second| samples.between(from + secs(second), from + secs(second + 1)).success_rate() >= 0.9)
    };
    let delays = (0..).map(|tenth| Duration::from_millis(100) * tenth);
    let mut delays = delays.take_while(|delay| slowdown_end + *delay + secs(3) <= LOAD_DURATION);
    delays.find(|delay| has_recovered(slowdown_end + *delay)).unwrap_or(LOAD_DURATION - slowdown_end)
}

fn format_seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

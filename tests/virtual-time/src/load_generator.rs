//! An open-loop load generator: calls start at a fixed rate, whether or not earlier calls have ended.

use std::time::Duration;

use rpcnet::CallError;
use rpcnet_cluster::ResilientClient;
use tokio::{task::JoinSet, time::Instant};

use super::{CallSample, CallSamples};

/// A load of calls at a fixed rate.
///
/// The intervals are exponentially distributed, like those of many independent clients. A closed loop, which waits for each
/// response, would send fewer calls while the workers are slow and so hide the problem.
#[derive(Debug, Clone, Copy)]
pub struct LoadGenerator {
    /// The calls per second.
    pub calls_per_second: f64,
    /// The time in which calls start.
    pub duration: Duration,
    /// The seed for the intervals.
    pub seed: u64,
    /// The called method.
    pub method: &'static str,
    /// The number of times that the caller itself makes each call until it succeeds, in a loop around the client.
    pub attempts_max: u32,
}

impl LoadGenerator {
    /// Creates a load of calls to the method `work`.
    pub fn new(calls_per_second: f64, duration: Duration, seed: u64) -> Self {
        Self { calls_per_second, duration, seed, method: "work", attempts_max: 1 }
    }

    /// Makes the calls and waits until the last one has ended.
    pub async fn run(self, client: &ResilientClient) -> CallSamples {
        let load_started_at = Instant::now();
        let mut rng = fastrand::Rng::with_seed(self.seed);
        let (mut at, mut calls) = (Duration::ZERO, JoinSet::new());
        loop {
            at += Duration::from_secs_f64(-(1.0 - rng.f64()).ln() / self.calls_per_second);
            if at >= self.duration {
                break;
            }
            tokio::time::sleep_until(load_started_at + at).await;
            let (client, method, attempts_max) = (client.clone(), self.method, self.attempts_max);
            calls.spawn(async move {
                let called_at = Instant::now();
                let mut response = client.call(method, "x").await;
                for _ in 1..attempts_max {
                    if response.is_err() {
                        response = client.call(method, "x").await;
                    }
                }
                CallSample {
                    started_at: called_at - load_started_at,
                    duration: called_at.elapsed(),
                    error: response.err().map(error_text),
                }
            });
        }
        CallSamples::new(calls.join_all().await)
    }
}

fn error_text(error: CallError) -> String {
    error.to_string()
}

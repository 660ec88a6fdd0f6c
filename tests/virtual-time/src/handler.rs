//! A simulated request handler with a configurable duration, concurrency and failure.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use rpcnet::AppError;
use tokio::sync::Semaphore;

/// The duration and outcome of the calls to a simulated handler.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum HandlerBehavior {
    /// The handler responds after a random time within `spread` of `mean`.
    Responds {
        /// The mean duration.
        mean: Duration,
        /// The largest deviation from the mean.
        spread: Duration,
    },
    /// The handler responds after a random time. Some calls take several times as long.
    SometimesSlow {
        /// The mean duration of the normal calls.
        mean: Duration,
        /// The factor by which the slow calls take longer.
        slow_factor: u32,
        /// The share of slow calls, 0 to 1.
        slow_share: f64,
    },
    /// The handler panics after this time.
    Panics(Duration),
}

/// A simulated request handler. Clones share their state, so that a test can change the behaviour while calls arrive.
#[derive(Debug, Clone)]
pub struct SimulatedHandler(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    state: Mutex<HandlerState>,
    /// Limits the number of concurrent calls. `None` for no limit.
    concurrency: Option<Arc<Semaphore>>,
}

#[derive(Debug)]
struct HandlerState {
    behavior: HandlerBehavior,
    rng: fastrand::Rng,
    started_calls: u64,
    running_calls: u64,
    running_calls_peak: u64,
}

impl SimulatedHandler {
    /// Creates a handler that runs at most `concurrency_max` calls at once; 0 means no limit.
    pub fn new(behavior: HandlerBehavior, concurrency_max: usize, seed: u64) -> Self {
        let state = HandlerState {
            behavior,
            rng: fastrand::Rng::with_seed(seed),
            started_calls: 0,
            running_calls: 0,
            running_calls_peak: 0,
        };
        let concurrency = (concurrency_max > 0).then(|| Arc::new(Semaphore::new(concurrency_max)));
        Self(Arc::new(Inner { state: Mutex::new(state), concurrency }))
    }

    /// Sets the behaviour of calls that start from now on.
    pub fn set_behavior(&self, behavior: HandlerBehavior) {
        self.0.state.lock().behavior = behavior;
    }

    /// Returns the number of calls that have started.
    pub fn started_calls(&self) -> u64 {
        self.0.state.lock().started_calls
    }

    /// Returns the highest number of concurrent calls so far.
    pub fn running_calls_peak(&self) -> u64 {
        self.0.state.lock().running_calls_peak
    }

    /// Handles a call. Cancellation stops it, also while it waits for a permit.
    pub async fn handle(self, payload: Bytes) -> Result<Bytes, AppError> {
        let _permit = match self.0.concurrency.clone() {
            Some(semaphore) => Some(semaphore.acquire_owned().await.expect("the semaphore is never closed")),
            None => None,
        };
        let (running, duration, panics) = self.start_call();
        tokio::time::sleep(duration).await;
        drop(running);
        if panics {
            // `resume_unwind` skips the panic hook, which would print a message for each call.
            std::panic::resume_unwind(Box::new("simulated failure"));
        }
        Ok(payload)
    }

    /// Runs a call to completion, even if it is cancelled. Simulates a handler that does not support cancellation.
    pub async fn handle_uncancelled(self, payload: Bytes) -> Result<Bytes, AppError> {
        tokio::spawn(self.handle(payload)).await.map_err(AppError::from)?
    }

    fn start_call(&self) -> (RunningGuard, Duration, bool) {
        let mut state = self.0.state.lock();
        state.started_calls += 1;
        state.running_calls += 1;
        state.running_calls_peak = state.running_calls_peak.max(state.running_calls);
        let (duration, panics) = state.next_outcome();
        (RunningGuard(Arc::clone(&self.0)), duration, panics)
    }
}

impl HandlerState {
    /// Returns the duration of the next call and whether it panics.
    fn next_outcome(&mut self) -> (Duration, bool) {
        match self.behavior {
            HandlerBehavior::Responds { mean, spread } => {
                (random_duration(mean, spread, &mut self.rng), false)
            }
            HandlerBehavior::SometimesSlow { mean, slow_factor, slow_share } => {
                let factor = if self.rng.f64() < slow_share { slow_factor } else { 1 };
                (random_duration(mean, mean / 10, &mut self.rng) * factor, false)
            }
            HandlerBehavior::Panics(duration) => (duration, true),
        }
    }
}

fn random_duration(mean: Duration, spread: Duration, rng: &mut fastrand::Rng) -> Duration {
    mean.saturating_sub(spread) + spread.mul_f64(2.0 * rng.f64())
}

/// Counts a call as running until it is dropped.
struct RunningGuard(Arc<Inner>);

impl Drop for RunningGuard {
    fn drop(&mut self) {
        self.0.state.lock().running_calls -= 1;
    }
}

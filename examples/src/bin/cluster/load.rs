//! Generates the load: measures the maximum throughput first, and then sends calls at half of that rate.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use rpcnet::{CallError, CallOptions};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use crate::{
    compression::{CompressError, CompressionClient},
    corpus::Corpus,
    measure::{CallStats, Outcome},
    pacer::{Pacer, Rate},
};

/// Sends the chunks to the gateway, repeatedly.
pub(crate) struct LoadGenerator {
    client: CompressionClient,
    corpus: Arc<Corpus>,
    stats: Arc<CallStats>,
    next_chunk: usize,
}

impl LoadGenerator {
    /// The number of concurrent calls during the measurement. Enough to keep all workers busy.
    const PROBE_CALLERS: usize = 16;
    /// The time before the measurement, in which connections are opened and caches are filled.
    const WARM_UP: Duration = Duration::from_millis(500);
    const MEASURE_DURATION: Duration = Duration::from_millis(1500);
    /// The maximum number of calls in flight at the constant rate. If the machine becomes slower, further calls are skipped.
    const IN_FLIGHT_MAX: usize = 128;
    /// The timeout of a call. Much longer than two attempts take.
    const TIMEOUT: Duration = Duration::from_secs(5);
    /// A prime, so that all chunks are used in mixed order. Otherwise the rate could be measured with small files only, and would
    /// be too high for the large ones.
    const CHUNK_STRIDE: usize = 1_000_003;

    pub(crate) fn new(client: &CompressionClient, corpus: Arc<Corpus>, stats: Arc<CallStats>) -> Self {
        Self { client: client.with(CallOptions::new().timeout(Self::TIMEOUT)), corpus, stats, next_chunk: 0 }
    }

    /// Sends calls for `duration`, and waits for the last response. Publishes the rate after the measurement.
    pub(crate) async fn run(mut self, duration: Duration, rate: watch::Sender<Option<Rate>>) {
        let until = Instant::now() + duration;
        let measured_rate = self.measure_rate().await;
        rate.send_replace(Some(measured_rate));
        self.run_at_rate(measured_rate, until).await;
    }

    /// Sends a new call whenever one has finished, and counts the responses.
    async fn measure_rate(&mut self) -> Rate {
        let mut calls = JoinSet::new();
        (0..Self::PROBE_CALLERS).for_each(|_| self.spawn_call(&mut calls));
        let start = Instant::now() + Self::WARM_UP;
        let end = start + Self::MEASURE_DURATION;
        let mut responses = 0;
        while let Some(result) = calls.join_next().await {
            propagate_panic(result);
            let now = Instant::now();
            responses += u64::from(now >= start && now < end);
            if now < end {
                self.spawn_call(&mut calls);
            }
        }
        Rate::half_of(responses, Self::MEASURE_DURATION)
    }

    /// Sends calls at a constant rate, independent of the response times.
    async fn run_at_rate(&mut self, rate: Rate, until: Instant) {
        let (mut pacer, mut calls) = (Pacer::new(rate), JoinSet::new());
        let mut ticks = interval(Pacer::TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last = Instant::now();
        while last < until {
            ticks.tick().await;
            while let Some(result) = calls.try_join_next() {
                propagate_panic(result);
            }
            let now = Instant::now();
            let due = pacer.take_due_calls(now - std::mem::replace(&mut last, now));
            let room = Self::IN_FLIGHT_MAX.saturating_sub(calls.len());
            (0..due.min(room)).for_each(|_| self.spawn_call(&mut calls));
        }
        while let Some(result) = calls.join_next().await {
            propagate_panic(result);
        }
    }

    /// Starts a call with the next chunk.
    fn spawn_call(&mut self, calls: &mut JoinSet<()>) {
        let index = self.next_chunk % self.corpus.chunks.len();
        self.next_chunk = index + Self::CHUNK_STRIDE;
        let (client, corpus, stats) =
            (self.client.clone(), Arc::clone(&self.corpus), Arc::clone(&self.stats));
        calls.spawn(async move {
            let chunk = &corpus.chunks[index];
            let start = Instant::now();
            let outcome = match client.compress(chunk.bytes.clone()).await {
                Ok(response) if response.chunk == chunk.expected => Outcome::Correct(response.worker),
                Ok(response) => Outcome::Incorrect(response.worker),
                Err(CallError::App(CompressError::DiskFull)) => Outcome::BrokenWorker,
                Err(error) => Outcome::Failed(error.to_string()),
            };
            stats.record(start, outcome);
        });
    }
}

/// Panics if the task of a call has panicked.
fn propagate_panic(result: Result<(), tokio::task::JoinError>) {
    if let Err(error) = result
        && let Ok(panic) = error.try_into_panic()
    {
        std::panic::resume_unwind(panic);
    }
}

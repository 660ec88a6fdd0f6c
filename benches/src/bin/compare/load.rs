//! Closed-loop load: each caller makes one call after the other.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::BoxError;

pub(crate) trait Caller: Send + 'static {
    /// Makes one call. Returns the size of the response in bytes.
    fn call(&mut self, payload: &Bytes) -> impl Future<Output = Result<usize, BoxError>> + Send;
}

/// The results of a load test.
#[derive(Debug)]
pub(crate) struct LoadResult {
    pub(crate) elapsed: Duration,
    /// The latencies of all calls, in nanoseconds.
    pub(crate) latencies: Histogram<u64>,
}

/// Longer latencies are recorded as this value.
const LATENCY_NANOS_MAX: u64 = 60_000_000_000;
const SIGNIFICANT_DIGITS: u8 = 2;

/// Histograms shared by all callers. One per caller would use so much memory that clearing it takes longer than short measurements.
type ShardedHistogram = Arc<[Mutex<Histogram<u64>>; HISTOGRAM_SHARDS]>;

/// More than the usual number of threads, so that few callers wait for the same lock.
const HISTOGRAM_SHARDS: usize = 16;

/// Returns an empty histogram for latencies in nanoseconds.
pub(crate) fn new_histogram() -> Result<Histogram<u64>, BoxError> {
    Ok(Histogram::new_with_bounds(1, LATENCY_NANOS_MAX, SIGNIFICANT_DIGITS)?)
}

/// Lets the callers make calls for `length`.
pub(crate) async fn drive<C: Caller>(
    callers: &mut Vec<C>,
    payload: &Bytes,
    length: Duration,
) -> Result<LoadResult, BoxError> {
    let stop = Arc::new(AtomicBool::new(false));
    let empty = new_histogram()?;
    let latencies: ShardedHistogram = Arc::new(std::array::from_fn(|_| Mutex::new(empty.clone())));
    let mut tasks = JoinSet::new();
    let start = Instant::now();
    for (shard, caller) in callers.drain(..).enumerate() {
        let latencies = Arc::clone(&latencies);
        tasks.spawn(call_until_stopped(
            caller,
            payload.clone(),
            Arc::clone(&stop),
            latencies,
            shard % HISTOGRAM_SHARDS,
        ));
    }
    tokio::time::sleep(length).await;
    stop.store(true, Ordering::Relaxed);
    while let Some(result) = tasks.join_next().await {
        callers.push(result??);
    }
    let elapsed = start.elapsed();
    let mut all = empty;
    latencies.iter().try_for_each(|shard| all.add(&*shard.lock()))?;
    Ok(LoadResult { elapsed, latencies: all })
}

/// Starts a call each millisecond. The callers take turns, so a slow call delays the next one only after a turn of all callers.
pub(crate) async fn drive_paced<C: Caller>(
    callers: &mut Vec<C>,
    length: Duration,
) -> Result<LoadResult, BoxError> {
    let (start, turn) = (Instant::now(), Duration::from_millis(callers.len() as u64));
    let mut tasks = JoinSet::new();

    for (number, mut caller) in (0..).zip(callers.drain(..)) {
        tasks.spawn(async move {
            let (mut due, mut latencies) = (start + Duration::from_millis(number), Vec::new());
            while due < start + length {
                tokio::time::sleep_until(due.into()).await;
                let sent_at = Instant::now();
                caller.call(&Bytes::new()).await?;

                latencies.push(u64::try_from(sent_at.elapsed().as_nanos())?);
                due += turn;
            }
            Ok::<_, BoxError>((caller, latencies))
        });
    }

    let mut all = new_histogram()?;
    while let Some(result) = tasks.join_next().await {
        let (caller, latencies) = result??;
        latencies.into_iter().for_each(|nanos| all.saturating_record(nanos));
        callers.push(caller);
    }
    Ok(LoadResult { elapsed: start.elapsed(), latencies: all })
}

async fn call_until_stopped<C: Caller>(
    mut caller: C,
    payload: Bytes,
    stop: Arc<AtomicBool>,
    latencies: ShardedHistogram,
    shard: usize,
) -> Result<C, BoxError> {
    let mut start = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        if caller.call(&payload).await? != payload.len() {
            return Err("the response differs from the request".into());
        }
        // The end of a call is the start of the next, so that each call reads the clock only once.
        let end = Instant::now();
        let elapsed = u64::try_from((end - start).as_nanos())?;
        latencies[shard].lock().saturating_record(elapsed);
        start = end;
    }
    Ok(caller)
}

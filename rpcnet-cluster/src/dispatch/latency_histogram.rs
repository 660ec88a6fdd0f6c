//! The recent response times of a method, which determine when a call is hedged.

use std::time::{Duration, Instant};

use crate::base::SlidingWindow;

/// A histogram of the response times of the last 30 s, which estimates their 95th percentile.
///
/// The buckets grow exponentially as in HdrHistogram, with sixteen buckets per power of two. The estimate is therefore at
/// most 1/16 too high. Uses 2.1 KiB per slot of 5 s.
#[derive(Debug)]
pub(crate) struct LatencyHistogram {
    /// Six slots of 5 s. 30 s are long enough for 100 samples of a method with a few calls per second, and short enough to
    /// adapt soon when a deployment changes the response times.
    window: Box<SlidingWindow<SlotBuckets, 6, 5>>,
    /// The last result and when it expires. Computing it reads all buckets, which is too slow for each call.
    cached_p95: Option<(Instant, Option<Duration>)>,
}

#[derive(Debug)]
struct SlotBuckets([u32; LatencyHistogram::BUCKETS]);

impl Default for SlotBuckets {
    fn default() -> Self {
        Self([0; LatencyHistogram::BUCKETS])
    }
}

impl LatencyHistogram {
    /// The minimum number of samples for a percentile. With fewer samples, the 95th percentile depends on a few outliers.
    const SAMPLES_MIN: u64 = 100;
    const P95_CACHE_TTL: Duration = Duration::from_millis(500);
    /// The number of buckets, which cover response times up to 2³⁷ µs (38 hours).
    const BUCKETS: usize = 16 * 34;

    pub(crate) fn new(now: Instant) -> Self {
        Self { window: Box::new(SlidingWindow::new(now)), cached_p95: None }
    }

    /// Records the response time of an attempt, or the elapsed time of an attempt that was cancelled because its hedge
    /// responded first.
    pub(crate) fn record(&mut self, now: Instant, elapsed: Duration) {
        let count = &mut self.window.current(now).0[bucket_index(elapsed)];
        *count = count.saturating_add(1);
    }

    /// Returns the 95th percentile, or `None` if there are fewer than 100 samples.
    pub(crate) fn p95(&mut self, now: Instant) -> Option<Duration> {
        if let Some((_, p95)) = self.cached_p95.filter(|(until, _)| now < *until) {
            return p95;
        }

        let p95 = self.compute_p95(now);
        // `None` is not cached, because it can change with the next sample.
        self.cached_p95 = p95.map(|p95| (now + Self::P95_CACHE_TTL, Some(p95)));
        p95
    }

    fn compute_p95(&mut self, now: Instant) -> Option<Duration> {
        let slots = self.window.slots(now);
        let count = |bucket: usize| slots.iter().map(|slot| u64::from(slot.0[bucket])).sum::<u64>();
        let counts: Vec<u64> = (0..Self::BUCKETS).map(count).collect();
        let total: u64 = counts.iter().sum();
        if total < Self::SAMPLES_MIN {
            return None;
        }
        let rank = (total * 95).div_ceil(100);
        let mut cumulative = 0;
        let bucket = counts.iter().position(|count| {
            cumulative += count;
            cumulative >= rank
        });
        bucket.map(bucket_upper_bound)
    }
}

/// Returns the bucket of a duration. Below 16 µs, each microsecond has its own bucket. Above, the four bits after the
/// highest bit select one of sixteen buckets.
fn bucket_index(elapsed: Duration) -> usize {
    let micros = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
    if micros < 16 {
        return micros as usize;
    }
    let shift = micros.ilog2() - 4;
    let bucket = (shift as usize + 1) * 16 + ((micros >> shift) & 15) as usize;
    bucket.min(LatencyHistogram::BUCKETS - 1)
}

/// Returns the longest duration of a bucket.
fn bucket_upper_bound(bucket: usize) -> Duration {
    let (shift, low) = (bucket / 16, (bucket % 16) as u64);
    if shift == 0 {
        return Duration::from_micros(low);
    }
    Duration::from_micros(((low + 17) << (shift - 1)) - 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    proptest! {
        #[test]
        fn the_upper_bound_of_a_bucket_is_at_most_a_sixteenth_too_high(micros in 0_u64..50_000_000_000) {
            let upper_bound = bucket_upper_bound(bucket_index(Duration::from_micros(micros))).as_micros() as u64;
            prop_assert!(micros <= upper_bound && upper_bound - micros <= micros / 16, "{micros} is counted as {upper_bound}");
        }
    }

    #[test]
    fn the_p95_is_the_time_of_nineteen_in_twenty_calls() {
        let now = Instant::now();
        let mut latencies = LatencyHistogram::new(now);
        for call in 0..100 {
            assert_eq!(latencies.p95(now), None, "{call} samples are too few");
            latencies.record(now, if call % 20 == 0 { ms(1_000) } else { ms(10) });
        }
        let p95 = latencies.p95(now).expect("100 samples are enough");
        assert!(p95 >= ms(10) && p95 < ms(11), "{p95:?}");
    }

    #[test]
    fn samples_expire_after_thirty_seconds() {
        let start = Instant::now();
        let mut latencies = LatencyHistogram::new(start);
        (0..200).for_each(|_| latencies.record(start, ms(1_000)));
        let later = start + ms(29_000);
        (0..200).for_each(|_| latencies.record(later, ms(10)));
        assert!(latencies.p95(later).expect("there are enough") >= ms(1_000));
        let much_later = start + ms(30_000);
        assert!(latencies.p95(much_later).expect("there are enough") < ms(11));
        assert_eq!(latencies.p95(start + ms(3_000_000)), None);
    }
}

//! Bursts: short calls that start at the same time go to the same worker.
//!
//! System calls are the largest cost of a short call. Calls on one connection share them, and calls to different workers do not.

use std::time::{Duration, Instant};

/// Decides whether a call goes to the worker of the previous call.
///
/// A worker may run the calls of a burst one after the other. Only methods with a high rate of fast responses therefore have
/// bursts. The latency of the worker would not show this: it does not distinguish a long method from a short one.
#[derive(Debug, Default)]
pub(crate) struct Bursts {
    current: Option<Burst>,
}

#[derive(Debug)]
struct Burst {
    worker_index: usize,
    ends_at: Instant,
    calls: u32,
}

/// Measures the responses of a method, in periods of [`PERIOD_RESPONSES`](Self::PERIOD_RESPONSES) responses.
#[derive(Debug)]
pub(crate) struct MethodSpeed {
    /// The method has no bursts if the period is not complete by this time.
    period_deadline: Instant,
    responses: u32,
    latency_sum: Duration,
    /// The length of a burst, from the previous period.
    calls_max: u32,
}

impl Bursts {
    /// The maximum duration of a burst. After it, the connection has usually written the first calls.
    const DURATION_MAX: Duration = Duration::from_micros(100);

    /// Adds a call to the current burst and returns the index of its worker, or `None` if the call cannot join it. `calls_max` is
    /// the [length](MethodSpeed::burst_length) that the method of the call permits.
    pub(crate) fn join(&mut self, now: Instant, calls_max: u32) -> Option<usize> {
        let burst = self.current.as_mut().filter(|burst| now < burst.ends_at && burst.calls < calls_max)?;
        burst.calls += 1;
        Some(burst.worker_index)
    }

    /// Starts a burst with a call to this worker.
    pub(crate) fn start(&mut self, now: Instant, worker_index: usize) {
        self.current = Some(Burst { worker_index, ends_at: now + Self::DURATION_MAX, calls: 1 });
    }

    /// Ends the current burst.
    pub(crate) fn end(&mut self) {
        self.current = None;
    }
}

impl MethodSpeed {
    /// The maximum number of calls of a burst.
    const CALLS_MAX: u32 = 32;
    /// The limit for the calls of a burst times the mean latency. Bursts get shorter if they make calls wait for each other.
    const TOTAL_LATENCY_MAX: Duration = Duration::from_millis(20);
    /// With `PERIOD_MAX`: 5000 responses per second. At lower rates, bursts would save little processor time.
    const PERIOD_RESPONSES: u32 = 250;
    const PERIOD_MAX: Duration = Duration::from_millis(50);

    pub(crate) fn new(now: Instant) -> Self {
        Self {
            period_deadline: now + Self::PERIOD_MAX,
            responses: 0,
            latency_sum: Duration::ZERO,
            calls_max: 1,
        }
    }

    /// Returns the maximum number of calls of a burst that a call of the method can complete.
    pub(crate) fn burst_length(&self, now: Instant) -> u32 {
        if now < self.period_deadline { self.calls_max } else { 1 }
    }

    pub(crate) fn handle_responded(&mut self, now: Instant, latency: Duration) {
        self.responses += 1;
        self.latency_sum += latency;

        if now >= self.period_deadline {
            *self = Self::new(now);
        } else if self.responses == Self::PERIOD_RESPONSES {
            let calls = Self::TOTAL_LATENCY_MAX.div_duration_f64(self.latency_sum / self.responses);
            *self = Self { calls_max: (calls as u32).min(Self::CALLS_MAX), ..Self::new(now) };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn speed_after_responses(interval_micros: u64, latency_micros: u64) -> (MethodSpeed, Instant) {
        let mut now = Instant::now();
        let mut speed = MethodSpeed::new(now);
        for _ in 0..1_000 {
            now += Duration::from_micros(interval_micros);
            speed.handle_responded(now, Duration::from_micros(latency_micros));
        }
        (speed, now)
    }

    fn burst_length(speed: &MethodSpeed, now: Instant) -> usize {
        let mut bursts = Bursts::default();
        bursts.start(now, 7);
        1 + (0..100).filter(|_| bursts.join(now, speed.burst_length(now)) == Some(7)).count()
    }

    #[test]
    fn only_frequent_and_fast_methods_have_bursts() {
        for (interval, latency, expected) in
            [(0, 0, 32), (10, 300, 32), (10, 4_000, 5), (10, 11_000, 1), (300, 300, 1)]
        {
            let (speed, now) = speed_after_responses(interval, latency);
            assert_eq!(burst_length(&speed, now), expected, "every {interval} µs, in {latency} µs");
            assert_eq!(burst_length(&MethodSpeed::new(now), now), 1, "without responses");
            assert_eq!(burst_length(&speed, now + MethodSpeed::PERIOD_MAX), 1, "after a pause");
        }
    }

    #[test]
    fn a_later_call_does_not_join_a_burst() {
        let (mut bursts, now) = (Bursts::default(), Instant::now());
        bursts.start(now, 7);
        assert_eq!(bursts.join(now + Bursts::DURATION_MAX, MethodSpeed::CALLS_MAX), None);
    }
}

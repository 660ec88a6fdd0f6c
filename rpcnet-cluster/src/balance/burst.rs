//! Bursts: short calls that start at the same time go to the same worker.
//!
//! System calls are the largest cost of a short call. Calls on one connection share them, and calls to different workers do not.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use rpcnet::MethodId;

/// Decides whether a call goes to the worker of the previous call.
///
/// A worker may run the calls of a burst one after the other. Only methods with a high rate of fast responses therefore have
/// bursts. The latency of the worker would not show this: it does not distinguish a long method from a short one.
#[derive(Debug, Default)]
pub(crate) struct Bursts {
    current: Option<Burst>,
    methods: BTreeMap<MethodId, MethodSpeed>,
}

#[derive(Debug)]
struct Burst {
    worker_index: usize,
    ends_at: Instant,
    calls: u32,
}

/// Measures the responses of a method, in periods of [`Bursts::PERIOD_RESPONSES`] responses.
#[derive(Debug)]
struct MethodSpeed {
    /// The method has no bursts if the period is not complete by this time.
    period_deadline: Instant,
    responses: u32,
    latency_sum: Duration,
    /// The length of a burst, from the previous period.
    calls_max: u32,
}

impl Bursts {
    /// The maximum number of calls of a burst.
    const CALLS_MAX: u32 = 32;
    /// The maximum duration of a burst. After it, the connection has usually written the first calls.
    const DURATION_MAX: Duration = Duration::from_micros(100);
    /// The limit for the calls of a burst times the mean latency. Bursts get shorter if they make calls wait for each other.
    const TOTAL_LATENCY_MAX: Duration = Duration::from_millis(20);
    /// With `PERIOD_MAX`: 5000 responses per second. At lower rates, bursts would save little processor time.
    const PERIOD_RESPONSES: u32 = 250;
    const PERIOD_MAX: Duration = Duration::from_millis(50);
    /// The maximum number of measured methods. Untyped calls can have any number of names.
    const METHODS_MAX: usize = 256;

    /// Adds a call to the current burst and returns the index of its worker, or `None` if the call cannot join it.
    pub(crate) fn join(&mut self, now: Instant, method: MethodId) -> Option<usize> {
        let burst = self.current.as_mut().filter(|burst| now < burst.ends_at)?;
        let speed = self.methods.get(&method)?;
        (now < speed.period_deadline && burst.calls < speed.calls_max).then(|| {
            burst.calls += 1;
            burst.worker_index
        })
    }

    /// Starts a burst with a call to this worker.
    pub(crate) fn start(&mut self, now: Instant, worker_index: usize) {
        self.current = Some(Burst { worker_index, ends_at: now + Self::DURATION_MAX, calls: 1 });
    }

    /// Ends the current burst.
    pub(crate) fn end(&mut self) {
        self.current = None;
    }

    /// Records a response of a method.
    pub(crate) fn handle_responded(&mut self, now: Instant, method: MethodId, latency: Duration) {
        if self.methods.len() >= Self::METHODS_MAX {
            self.methods.clear();
        }
        let new_period = |calls_max| MethodSpeed {
            period_deadline: now + Self::PERIOD_MAX,
            responses: 0,
            latency_sum: Duration::ZERO,
            calls_max,
        };
        let speed = self.methods.entry(method).or_insert_with(|| new_period(1));
        speed.responses += 1;
        speed.latency_sum += latency;
        if now >= speed.period_deadline {
            *speed = new_period(1);
        } else if speed.responses == Self::PERIOD_RESPONSES {
            let calls = Self::TOTAL_LATENCY_MAX.div_duration_f64(speed.latency_sum / speed.responses);
            *speed = new_period((calls as u32).min(Self::CALLS_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GET: MethodId = MethodId::from_name("Cache/get");

    fn bursts_after_responses(interval_micros: u64, latency_micros: u64) -> (Bursts, Instant) {
        let (mut bursts, mut now) = (Bursts::default(), Instant::now());
        for _ in 0..1_000 {
            now += Duration::from_micros(interval_micros);
            bursts.handle_responded(now, GET, Duration::from_micros(latency_micros));
        }
        (bursts, now)
    }

    fn burst_length(bursts: &mut Bursts, now: Instant, method: MethodId) -> usize {
        bursts.start(now, 7);
        1 + (0..100).filter(|_| bursts.join(now, method) == Some(7)).count()
    }

    #[test]
    fn only_frequent_and_fast_methods_have_bursts() {
        for (interval, latency, expected) in
            [(0, 0, 32), (10, 300, 32), (10, 4_000, 5), (10, 11_000, 1), (300, 300, 1)]
        {
            let (mut bursts, now) = bursts_after_responses(interval, latency);
            assert_eq!(burst_length(&mut bursts, now, GET), expected, "every {interval} µs, in {latency} µs");
            assert_eq!(burst_length(&mut bursts, now, MethodId::from_name("Images/resize")), 1);
            assert_eq!(burst_length(&mut bursts, now + Bursts::PERIOD_MAX, GET), 1, "after a pause");
        }
    }

    #[test]
    fn a_later_call_does_not_join_a_burst() {
        let (mut bursts, now) = bursts_after_responses(10, 300);
        bursts.start(now, 7);
        assert_eq!(bursts.join(now + Bursts::DURATION_MAX, GET), None);
    }
}

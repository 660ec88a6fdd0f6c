//! Statistics of the calls: counts and latencies.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// The result of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// A correct response from this worker.
    Correct(String),
    /// An incorrect response from this worker.
    Incorrect(String),
    /// The error of a failed call.
    Failed(String),
    /// The error of the worker that was broken on purpose.
    BrokenWorker,
}

/// Collects the results of all calls.
#[derive(Debug, Default)]
pub(crate) struct CallStats(Mutex<StatsState>);

#[derive(Debug, Default)]
struct StatsState {
    counts: Counts,
    errors: Vec<String>,
    slowest: Duration,
    reroute: RerouteTimer,
    rejoin: RejoinTimer,
}

/// The number of calls by result.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) ok: u64,
    pub(crate) failed: u64,
    pub(crate) wrong: u64,
    /// The errors of the worker that was broken on purpose. They are not part of the other numbers.
    pub(crate) broken_errors: u64,
    /// The number of responses from each worker.
    pub(crate) by_worker: BTreeMap<String, u64>,
}

impl Counts {
    pub(crate) fn calls(&self) -> u64 {
        self.ok + self.failed + self.wrong
    }
}

impl CallStats {
    /// The maximum number of error messages. Further errors are only counted.
    const ERRORS_MAX: usize = 5;

    /// Records a call that has just finished.
    pub(crate) fn record(&self, start: Instant, outcome: Outcome) {
        let (now, state) = (Instant::now(), &mut *self.0.lock());
        state.slowest = state.slowest.max(now.duration_since(start));
        state.reroute.record(start, now);
        let (count, worker, error) = match outcome {
            Outcome::Correct(worker) => (&mut state.counts.ok, Some(worker), None),
            Outcome::Incorrect(worker) => {
                let error = format!("{worker} returned an incorrect response");
                (&mut state.counts.wrong, Some(worker), Some(error))
            }
            Outcome::BrokenWorker => (&mut state.counts.broken_errors, None, None),
            Outcome::Failed(error) => {
                (&mut state.counts.failed, None, Some(format!("a call failed: {error}")))
            }
        };
        *count += 1;
        if let Some(worker) = worker {
            state.rejoin.record(&worker, now);
            *state.counts.by_worker.entry(worker).or_default() += 1;
        }
        if state.counts.failed + state.counts.wrong <= Self::ERRORS_MAX as u64 {
            state.errors.extend(error);
        }
    }

    pub(crate) fn counts(&self) -> Counts {
        self.0.lock().counts.clone()
    }

    /// Returns the error messages since the last call.
    pub(crate) fn take_errors(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().errors)
    }

    /// Returns the maximum latency since the last call.
    pub(crate) fn take_slowest(&self) -> Duration {
        std::mem::take(&mut self.0.lock().slowest)
    }

    /// Call this before a worker is killed.
    pub(crate) fn kill_started(&self) {
        self.0.lock().reroute.kill_started = Some(Instant::now());
    }

    /// Call this after the worker was killed.
    pub(crate) fn kill_finished(&self) {
        self.0.lock().reroute.kill_finished = Some(Instant::now());
    }

    /// Call this when a killed worker is started again.
    pub(crate) fn worker_restarted(&self, label: &str, at: Instant) {
        self.0.lock().rejoin = RejoinTimer { restarted_worker: Some((label.to_owned(), at)), duration: None };
    }

    /// Returns the maximum latency around the kill: see [`RerouteTimer`]. `None` if no worker was killed.
    pub(crate) fn longest_reroute(&self) -> Option<Duration> {
        self.0.lock().reroute.longest
    }

    /// Returns the time from the restart of the worker to its first response.
    pub(crate) fn rejoin_duration(&self) -> Option<Duration> {
        self.0.lock().rejoin.duration
    }
}

/// The maximum latency of the calls that were in flight when the worker was killed, or started within a second after it.
///
/// Another process sends the signal at some time between `kill_started` and `kill_finished`. All calls in flight in this
/// interval count, so the result can be too high, but not too low.
#[derive(Debug, Default)]
struct RerouteTimer {
    kill_started: Option<Instant>,
    kill_finished: Option<Instant>,
    longest: Option<Duration>,
}

impl RerouteTimer {
    const GRACE_PERIOD: Duration = Duration::from_secs(1);

    fn record(&mut self, start: Instant, end: Instant) {
        let Some(kill_started) = self.kill_started else { return };
        let is_affected = end >= kill_started
            && self.kill_finished.is_none_or(|kill_finished| start <= kill_finished + Self::GRACE_PERIOD);
        if is_affected {
            self.longest = self.longest.max(Some(end.duration_since(start)));
        }
    }
}

/// Measures the time from the restart of a worker to its first response.
#[derive(Debug, Default)]
struct RejoinTimer {
    restarted_worker: Option<(String, Instant)>,
    duration: Option<Duration>,
}

impl RejoinTimer {
    fn record(&mut self, worker: &str, now: Instant) {
        if let Some((_, restarted)) = self.restarted_worker.take_if(|(label, _)| label == worker) {
            self.duration = Some(now.duration_since(restarted));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_each_call_once() {
        let stats = CallStats::default();
        for outcome in [
            Outcome::Correct("a".into()),
            Outcome::Correct("b".into()),
            Outcome::Incorrect("b".into()),
            Outcome::Failed("no worker".into()),
        ] {
            stats.record(Instant::now(), outcome);
        }
        let counts = stats.counts();
        assert_eq!((counts.calls(), counts.ok, counts.wrong, counts.failed), (4, 2, 1, 1));
        assert_eq!(counts.by_worker, BTreeMap::from([("a".into(), 1), ("b".into(), 2)]));
        assert_eq!(stats.take_errors(), ["b returned an incorrect response", "a call failed: no worker"]);
        assert_eq!(stats.take_errors(), [""; 0]);
    }

    #[test]
    fn measures_only_calls_around_the_kill() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut reroute = RerouteTimer::default();
        reroute.record(at(0), at(900));
        assert_eq!(reroute.longest, None);
        reroute.kill_started = Some(at(1000));
        // Finished before the kill; in flight; started during the kill.
        for (start_ms, end_ms) in [(0, 999), (990, 1020), (1005, 1010)] {
            reroute.record(at(start_ms), at(end_ms));
        }
        assert_eq!(reroute.longest, Some(Duration::from_millis(30)));
        reroute.kill_finished = Some(at(1010));
        reroute.record(at(2010), at(2050));
        reroute.record(at(2011), at(2999));
        assert_eq!(reroute.longest, Some(Duration::from_millis(40)));
    }

    #[test]
    fn measures_the_first_response_of_the_restarted_worker() {
        let start = Instant::now();
        let mut rejoin = RejoinTimer::default();
        rejoin.record("b", start);
        rejoin.restarted_worker = Some(("b".into(), start));
        rejoin.record("a", start + Duration::from_secs(1));
        assert_eq!(rejoin.duration, None);
        rejoin.record("b", start + Duration::from_secs(2));
        rejoin.record("b", start + Duration::from_secs(3));
        assert_eq!(rejoin.duration, Some(Duration::from_secs(2)));
    }
}

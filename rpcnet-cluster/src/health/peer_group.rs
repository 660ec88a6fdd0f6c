//! The combined results of all workers that serve a method.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use super::{counts::Counts, key_trials::KeyTrials, settings::Ejection, shedding::GroupShedding};

/// The workers that are compared with each other.
#[derive(Debug, Default)]
pub(super) struct PeerGroup {
    /// The results of all workers since the group was created.
    pub(super) results: Counts,
    /// The number of failures and rejections of any worker since the last success.
    consecutive_failures: u32,
    /// The number of workers that were called.
    pub(super) worker_count: usize,
    pub(super) ejected_count: usize,
    /// The number of workers that have ever joined.
    pub(super) joined_count: u64,
    /// The number of started attempts, and the start of the last one.
    pub(super) attempt_count: u64,
    pub(super) last_attempt_at: Option<Instant>,
    pub(super) key_trials: KeyTrials,
    pub(super) shedding: GroupShedding,
    /// `None` before the first response.
    usual: Option<UsualTimes>,
    /// The latest start of an attempt that got a response.
    latest_served: Option<Instant>,
    /// The last long period in which attempts got no response from any worker.
    silence: Option<Range<Instant>>,
    /// The longest recent response time, and until when it counts.
    slowest: Option<(Duration, Instant)>,
}

/// The durations of the successful calls of a method.
///
/// These are moving averages with the weights of TCP's round-trip time (RFC 6298), in seconds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct UsualTimes {
    response_mean: f64,
    response_deviation: f64,
    /// The time until the response stream has ended. `None` without such a stream.
    stream_mean: Option<f64>,
}

impl PeerGroup {
    /// The shortest silence. Shorter pauses between calls are normal at a low call rate.
    const SILENCE_MIN: Duration = Duration::from_secs(2);
    const SLOWEST_LIFETIME: Duration = Duration::from_secs(600);
    /// The number of consecutive failures that shows a fault and not errors of single calls.
    const FAILING_MIN: u32 = 8;

    pub(super) fn add_result(&mut self, has_failed: bool) {
        self.results.add(has_failed);
        self.consecutive_failures = if has_failed { self.consecutive_failures.saturating_add(1) } else { 0 };
    }

    /// Records a rejection that is not a failure of its worker.
    pub(super) fn add_rejection(&mut self) {
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);
    }

    /// Returns whether the workers that get calls fail all of them.
    pub(super) fn is_failing(&self) -> bool {
        self.consecutive_failures >= Self::FAILING_MIN
    }

    /// Records that a method returned `Ok`.
    pub(super) fn handle_responded(&mut self, sent_at: Instant, elapsed: Duration) {
        if self.slowest.is_none_or(|(slowest, until)| elapsed > slowest || sent_at > until) {
            self.slowest = Some((elapsed, sent_at + Self::SLOWEST_LIFETIME));
        }
        if let Some(latest) = self.latest_served.filter(|latest| sent_at > *latest + Self::SILENCE_MIN) {
            self.silence = Some(latest..sent_at);
        }

        let elapsed = elapsed.as_secs_f64();
        let first =
            UsualTimes { response_mean: elapsed, response_deviation: elapsed / 2.0, stream_mean: None };
        let usual = self.usual.get_or_insert(first);

        let error = elapsed - usual.response_mean;
        usual.response_mean += error / 8.0;
        usual.response_deviation += (error.abs() - usual.response_deviation) / 4.0;

        self.latest_served = self.latest_served.max(Some(sent_at));
    }

    /// Records the duration of a successful call with a response stream.
    pub(super) fn handle_stream_completed(&mut self, elapsed: Duration) {
        if let Some(usual) = &mut self.usual {
            let mean = usual.stream_mean.get_or_insert(elapsed.as_secs_f64());
            *mean += (elapsed.as_secs_f64() - *mean) / 8.0;
        }
    }

    pub(super) fn usual(&self) -> Option<UsualTimes> {
        self.usual
    }

    /// Returns whether a worker has responded to an attempt that was sent at or after `time`.
    pub(super) fn has_served_since(&self, time: Instant) -> bool {
        self.latest_served >= Some(time)
    }

    /// Returns whether no worker has responded to the attempts that were sent around `time`. An attempt from such a period shows
    /// nothing about its worker, even if it ends when the others have recovered.
    pub(super) fn was_silent_at(&self, time: Instant) -> bool {
        self.silence.as_ref().is_some_and(|silence| silence.contains(&time))
    }

    /// Returns the longest time after which a worker has recently still returned `Ok`.
    pub(super) fn slowest_response(&self) -> Duration {
        self.slowest.map_or(Duration::ZERO, |(slowest, _)| slowest)
    }

    /// Returns whether a further worker can be ejected.
    pub(super) fn can_eject(&self, settings: &Ejection) -> bool {
        let by_share = (settings.share_max * self.worker_count as f64) as usize;
        let ejected_max = by_share.min(self.worker_count.saturating_sub(1)).max(1);
        settings.share_max > 0.0 && self.ejected_count < ejected_max
    }
}

impl UsualTimes {
    /// The shortest time after which a response is overdue. Shorter delays are normal on a busy machine.
    const OVERDUE_MIN: Duration = Duration::from_millis(50);

    /// Returns the mean time until the method responds.
    pub(crate) fn response(self) -> Duration {
        Duration::from_secs_f64(self.response_mean)
    }

    /// Returns a response time that about one call in ten exceeds.
    pub(crate) fn slow_response(self) -> Duration {
        Duration::from_secs_f64(self.response_mean + 2.0 * self.response_deviation)
    }

    /// Returns the mean duration of a call with its streams.
    pub(crate) fn call(self) -> Duration {
        Duration::from_secs_f64(self.stream_mean.unwrap_or(self.response_mean))
    }

    /// Returns the time within which a healthy worker responds to nearly all calls.
    pub(super) fn overdue_after(self) -> Duration {
        let seconds = 4.0 * (self.response_mean + self.response_deviation);
        Duration::from_secs_f64(seconds).max(Self::OVERDUE_MIN)
    }
}

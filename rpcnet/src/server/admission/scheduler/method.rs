//! The state of one method in the scheduler.

use std::time::{Duration, Instant};

use super::{
    Ending, Gate, Refusal, Run,
    call::{EndedCall, most_of},
    limit::Limit,
    line::Line,
    overload::Cause,
    queue::{Pace, Queue},
};

#[derive(Debug)]
pub(super) struct Method {
    pub(super) gate: Gate,
    pub(super) line: Line,
    pub(super) limit: Option<Limit>,
    pub(super) queue: Queue,
    pub(super) counts: Counts,
    /// The calls that count towards its slots or its limit, including their response streams.
    pub(super) places: usize,
    /// The running handlers whose callers have given up.
    pub(super) abandoned: usize,
    /// The wrapping count of returned calls. Recorded responses do not count, because they would raise the measured throughput.
    pub(super) returned: u32,
    /// The moving average of the time for which calls have held their place, its mean deviation, and the number of calls in it.
    mean_seconds: f64,
    deviation_seconds: f64,
    pub(super) measured_calls: u32,
    /// When a waiting call last started.
    pub(super) served_at: Option<Instant>,
}

/// The numbers of one method.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) running: usize,
    pub(crate) shed: u64,
    /// The calls that have started after a wait, and the sum of their waits.
    pub(crate) waits: u64,
    pub(crate) wait_time: Duration,
}

/// The calls in the moving average of the duration. With fewer, one long call would make waiting calls expire early.
const MEAN_CALLS: u32 = 32;

/// The calls after which that average counts. The first ones to end are the shortest.
const MEAN_CALLS_MIN: u32 = 8;

/// The longest expected duration under a limit, in targets. A higher mean is from a line that is draining.
const CALL_TIME_TARGETS_MAX: u32 = 2;

impl Method {
    pub(super) fn new(gate: Gate) -> Self {
        Self {
            gate,
            line: Line::default(),
            limit: None,
            queue: Queue::new(gate),
            counts: Counts::default(),
            places: 0,
            abandoned: 0,
            returned: 0,
            mean_seconds: 0.0,
            deviation_seconds: 0.0,
            measured_calls: 0,
            served_at: None,
        }
    }

    /// Returns the expected duration of a call that starts after a wait.
    #[inline]
    pub(super) fn call_time(&self) -> Duration {
        let mean = Duration::from_secs_f64(self.mean_seconds);
        let Some(limit) = &self.limit else { return mean };

        let longest = CALL_TIME_TARGETS_MAX * limit.target;
        if limit.computes { longest } else { mean.clamp(limit.target, longest) }
    }

    pub(super) fn pace(&self) -> Pace {
        Pace {
            call_time: self.call_time(),
            deviation: Duration::from_secs_f64(self.deviation_seconds),
            throughput: self.limit.as_ref().map(|limit| limit.throughput),
        }
    }

    /// Returns whether enough calls have ended to rely on their mean duration.
    #[inline]
    pub(super) fn has_call_time(&self) -> bool {
        self.measured_calls >= MEAN_CALLS_MIN
    }

    /// Returns when the limit ends, unless a call postpones that.
    pub(super) fn stalls_at(&self) -> Option<Instant> {
        self.limit.as_ref().filter(|limit| self.places >= limit.value()).map(|limit| limit.stalls_at)
    }

    /// Records a call that does not start, and returns the refusal for its client.
    pub(super) fn handle_refused(&mut self, refusal: Refusal) -> Refusal {
        if matches!(refusal, Refusal::Full { .. }) {
            return refusal;
        }

        self.counts.shed += 1;

        // If handlers compute, a postponed rejection would wait in the runtime beyond its deadline.
        let can_postpone = self.limit.as_ref().is_some_and(|limit| !limit.computes);
        match refusal {
            Refusal::Expired if can_postpone => Refusal::Postponed,
            // While hardly any call returns, no other call gains from an early rejection.
            Refusal::Shed if can_postpone && !self.has_call_time() => Refusal::Postponed,
            _ => refusal,
        }
    }

    /// Returns the limit, unless it has become unused since the last call.
    #[inline]
    pub(super) fn limit_at(&self, now: Instant) -> Option<&Limit> {
        self.limit.as_ref().filter(|limit| self.queue.len() > 0 || !limit.is_unused(now))
    }

    /// Returns whether calls have recently waited long in the handlers.
    pub(super) fn has_long_line(&self) -> bool {
        self.limit.is_some() || self.line.is_long()
    }

    /// Records a call that has run and has freed its place, or the timeout of a write that continues.
    #[inline]
    pub(super) fn measure(&mut self, now: Instant, run: Run, ending: Ending, is_wasting: bool) {
        let duration = now.saturating_duration_since(run.started_at);
        let has_returned = ending != Ending::Dropped;
        self.returned = self.returned.wrapping_add((has_returned && run.has_place).into());

        // Under a limit, timeouts and the calls from before it show the old line instead of the next call.
        let is_on_time = has_returned && run.has_place && run.missed_deadline(now).is_none();
        let is_typical = match &self.limit {
            Some(limit) => is_on_time && run.started_at > limit.started_at,
            None => is_on_time || self.gate != Gate::Automatic,
        };
        if is_typical {
            self.measured_calls = MEAN_CALLS.min(self.measured_calls + 1);

            let error = duration.as_secs_f64() - self.mean_seconds;
            self.mean_seconds += error / f64::from(self.measured_calls);
            self.deviation_seconds += (error.abs() - self.deviation_seconds) / f64::from(self.measured_calls);
        }

        let Some(deadline) = run.deadline.filter(|_| self.gate == Gate::Automatic) else { return };
        let timeout = deadline.saturating_duration_since(run.started_at);

        // A client cancels its call slightly before the deadline of the server.
        if has_returned || duration > most_of(timeout) {
            let returned_meanwhile = self.returned.wrapping_sub(run.returned_before) as usize;
            self.adjust_limit(
                now,
                EndedCall { run, ending, duration, timeout, returned_meanwhile },
                is_wasting,
            );
        }
    }

    #[inline]
    fn adjust_limit(&mut self, now: Instant, call: EndedCall, is_wasting: bool) {
        let mean = self.has_call_time().then_some(self.mean_seconds);
        if let Some(mean) = mean {
            self.line.handle_mean(mean);
        }

        if let Some(limit) = &mut self.limit {
            limit.handle_ended(now, call, self.queue.len() > 0);
            self.limit.take_if(|limit| !is_wasting && mean.is_some_and(|mean| limit.is_useless(mean)));
        } else if let Some(last) = self.line.handle_ended(now, call, self.places, is_wasting) {
            self.limit = Some(Limit::new(now, last, self.line.target()));
            self.queue.set_cause(if call.has_timed_out() { Cause::Timeouts } else { Cause::Growth });
            self.mean_seconds = 0.0;
            self.measured_calls = 0;
        }
    }
}

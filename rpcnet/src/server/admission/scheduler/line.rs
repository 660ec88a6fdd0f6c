//! Recognizes a line inside the handlers of a method, such as that of a pool, and the moment at which it needs a limit.
//!
//! In a line, calls get slower and more numerous together, and hardly any call passes the others. A provider that gets slower, a surge,
//! a cache and long polls each lack one of these signs. A line alone does no harm: a batch job has one too. It needs a limit only when it
//! has outgrown the timeout of most of its calls. A burst makes it longer only once, so neither its growth nor its timeouts count.
//!
//! A wait in nested calls is the line of the next tier. A second limit before that tier would leave it idle at times, and the workers
//! without a limit would displace those with one.

use std::time::{Duration, Instant};

use super::{
    Ending,
    call::{EndedCall, half_of, most_of},
};

#[derive(Debug, Default)]
pub(super) struct Line {
    usual: Option<Usual>,
    growth: Growth,
    /// The share of the recent calls that have passed the others.
    passing_share: f64,
    /// The last call that has returned, if it was at the end of a long line.
    last_in_line: Option<EndedCall>,
    /// The timeouts since then, less the calls that have returned between them.
    timeouts: u32,
    /// The mean reciprocal of the timeouts of the recently started calls, per second. Unlike their mean, it ignores a few very long ones.
    urgency: f64,
    delay: Option<Delay>,
    /// The share of their timeouts that the recent calls have waited before their arrival, as they do for a full connection.
    backlog_share: f64,
    /// The time until which calls count as simultaneous, and the number of running calls before them.
    arrivals: Option<(Instant, usize)>,
    /// When such calls last made the line clearly longer.
    burst_at: Option<Instant>,
}

/// The duration of calls that do not wait, in seconds.
///
/// The lowest mean alone is a matter of chance, and workers with different targets would displace each other at a database.
#[derive(Debug, Clone, Copy)]
struct Usual {
    lowest: f64,
    /// The average of the means that were close to the lowest one, and their number.
    seconds: f64,
    count: u32,
}

/// The last sign that a line delays the calls. It counts for one timeout.
#[derive(Debug, Clone, Copy)]
struct Delay {
    ends_at: Instant,
    seconds_per_call: f64,
}

/// Counts the steps in which the number of calls and their duration have both clearly grown.
#[derive(Debug, Default)]
struct Growth {
    steps: u32,
    at_last_step: Sample,
    calls_since_step: u32,
    /// Incomplete.
    sample: Sample,
}

/// The means of [`SAMPLE_CALLS`] returned calls.
#[derive(Debug, Default, Clone, Copy)]
struct Sample {
    concurrency: f64,
    seconds: f64,
}

/// Calls are late from this multiple of their usual duration. At that duration, a pool is hardly ever idle.
pub(super) const SLOWDOWN_MAX: f64 = 2.5;

/// The lowest target. Delays up to this time are normal on a busy machine.
const TARGET_MIN: Duration = Duration::from_millis(10);

/// A mean counts as usual up to this multiple of the lowest one. A higher one includes a wait.
const USUAL_RATIO_MAX: f64 = 2.0;

/// The means in the usual duration. Consecutive ones have almost the same calls, so the window must be long.
const USUAL_MEANS: u32 = 1_024;

/// The calls of one sample. With fewer, chance would make steps.
const SAMPLE_CALLS: u32 = 8;

/// The factor by which samples must differ for a step, or for a line to have shrunk. Smaller differences occur under a steady load.
const STEP_RATIO: f64 = 1.2;

/// The number of steps that show a line. A sudden slowdown of a provider makes up to two.
const STEPS_MIN: u32 = 3;

/// The steps start again if the throughput changes by this factor. It is high, because a worker's part of a shared bottleneck varies.
const THROUGHPUT_CHANGE_MAX: f64 = 3.0;

/// A line has stopped growing if all of its calls were replaced this often without a step.
const GENERATIONS_PER_STEP_MAX: f64 = 2.0;

/// The calls in the moving averages that describe the traffic. One unusual call changes them little.
const RECENT_CALLS: f64 = 32.0;

/// A late call has passed the others if it has waited for less than this share of them. Small calls on shared processors wait for more.
const PASSING_WAIT_MAX: f64 = 0.25;

/// The same share for a call that is on time, which is the stronger sign of room.
const PASSING_WAIT_ON_TIME_MAX: f64 = 0.5;

/// Calls are in order while less than this share of them passes. With several connections, a few short calls pass by chance.
const PASSING_SHARE_MAX: f64 = 0.125;

/// Calls that start within this time are simultaneous. The network and the runtime spread a burst that far.
const BURST_TIME: Duration = Duration::from_millis(10);

/// The fewest simultaneous calls of a burst. Fewer meet by chance.
const BURST_CALLS_MIN: usize = 8;

/// The factor by which a burst lengthens the line at least. At a high rate, many calls are always simultaneous.
const BURST_GROWTH_MIN: f64 = 1.2;

/// Shorter timeouts count as this one, so that an expired call cannot dominate an average of reciprocals.
const TIMEOUT_MIN: Duration = Duration::from_millis(10);

/// A call causes no limit if most others have this multiple of its timeout, because their line can still end in time.
const PATIENCE_RATIO: f64 = 2.0;

/// The timeouts behind a long line that start a limit. Fewer can be single slow calls.
const TIMEOUTS_MIN: u32 = 8;

/// The fewest computing handlers that block the runtime. Fewer can be a short burst, or have a thread each.
const COMPUTING_CALLS_MIN: usize = 8;

/// The number of standard deviations by which the number of running calls varies by chance.
const DEVIATIONS: f64 = 2.0;

impl Line {
    /// Returns the duration up to which calls are on time.
    pub(super) fn target(&self) -> Option<Duration> {
        // The conversion is slow, and fast methods do not need it.
        let seconds = self.usual?.seconds * SLOWDOWN_MAX;
        Some(if seconds > TARGET_MIN.as_secs_f64() { Duration::from_secs_f64(seconds) } else { TARGET_MIN })
    }

    /// Returns whether the last call that has returned was at the end of a long line.
    pub(super) fn is_long(&self) -> bool {
        self.last_in_line.is_some()
    }

    /// Returns whether a line has recently delayed the calls.
    #[inline]
    fn is_proven(&self, now: Instant) -> bool {
        self.delay.is_some_and(|delay| now < delay.ends_at)
    }

    /// Returns by how much a call would be late behind `running` others, if a line is proven.
    #[inline]
    pub(super) fn expected_delay(&self, now: Instant, running: usize) -> Option<Duration> {
        let delay = self.delay.filter(|_| self.is_proven(now))?;
        Duration::from_secs_f64(running as f64 * delay.seconds_per_call).checked_sub(self.target()?)
    }

    /// Records a call that starts behind `running` others.
    #[inline]
    pub(super) fn handle_started(
        &mut self,
        now: Instant,
        waited: Duration,
        deadline: Instant,
        running: usize,
    ) {
        self.arrivals.take_if(|(until, _)| now > *until);
        let (_, before) = *self.arrivals.get_or_insert_with(|| (now + BURST_TIME, running));
        if running >= before + BURST_CALLS_MIN && running as f64 > BURST_GROWTH_MIN * before as f64 {
            self.burst_at = Some(now);
        }

        let timeout = (waited + deadline.saturating_duration_since(now)).max(TIMEOUT_MIN).as_secs_f64();
        self.urgency += (timeout.recip() - self.urgency) / RECENT_CALLS;

        let share = if waited.is_zero() { 0.0 } else { waited.as_secs_f64() / timeout };
        self.backlog_share += (share - self.backlog_share) / RECENT_CALLS;
    }

    #[inline]
    pub(super) fn handle_mean(&mut self, seconds: f64) {
        let usual = self.usual.get_or_insert(Usual { lowest: seconds, seconds, count: 0 });
        usual.lowest = usual.lowest.min(seconds);

        if seconds <= USUAL_RATIO_MAX * usual.lowest {
            usual.count = USUAL_MEANS.min(usual.count + 1);
            usual.seconds += (seconds - usual.seconds) / f64::from(usual.count);
        }
    }

    /// Records a call after which `running` others remain. If they need a limit, returns the last call that has passed the line.
    #[inline]
    pub(super) fn handle_ended(
        &mut self,
        now: Instant,
        call: EndedCall,
        running: usize,
        is_wasting: bool,
    ) -> Option<EndedCall> {
        let needs_limit = if call.has_timed_out() {
            self.handle_timed_out(call, is_wasting)
        } else {
            self.handle_returned(now, call, running, is_wasting)
        };

        let timeout = (call.run.waited + call.timeout).max(TIMEOUT_MIN).as_secs_f64();
        let are_most_more_patient = PATIENCE_RATIO * timeout * self.urgency < 1.0;
        if !needs_limit || are_most_more_patient {
            return None;
        }

        // If the limit ends and still no call returns, timeouts start it again.
        let Self { usual, last_in_line, urgency, .. } = *self;
        *self = Self { usual, last_in_line, urgency, ..Self::default() };
        self.last_in_line
    }

    #[inline]
    fn is_in_order(&self) -> bool {
        self.passing_share < PASSING_SHARE_MAX
    }

    /// Returns whether a burst has arrived with this call or since. If no call has returned meanwhile, more than a burst is ahead of it.
    #[inline]
    fn has_met_burst(&self, call: EndedCall) -> bool {
        call.returned_meanwhile > 0 && self.burst_at.is_some_and(|at| at >= call.run.started_at)
    }

    /// Timeouts alone show nothing: a provider can hang, a long poll can lack an event, and one caller can be impatient.
    fn handle_timed_out(&mut self, call: EndedCall, is_wasting: bool) -> bool {
        let had_time = |last: EndedCall| call.timeout > most_of(last.timeout);
        if !self.last_in_line.is_some_and(had_time) || self.has_met_burst(call) {
            return false;
        }

        self.timeouts += 1;
        is_wasting || self.timeouts >= TIMEOUTS_MIN
    }

    #[inline]
    fn handle_returned(&mut self, now: Instant, call: EndedCall, running: usize, is_wasting: bool) -> bool {
        let target = self.target().unwrap_or_default();

        let waited_share = call.returned_meanwhile as f64 / f64::from(call.run.concurrency);
        let wait_max = if call.duration <= target { PASSING_WAIT_ON_TIME_MAX } else { PASSING_WAIT_MAX };
        let has_passed = waited_share < wait_max;
        self.passing_share += (f64::from(has_passed) - self.passing_share) / RECENT_CALLS;

        let sample = self.growth.add(call);
        let has_waited_here =
            call.run.nested_time.is_zero() || call.run.nested_time <= half_of(call.duration);
        let is_in_order = has_waited_here && self.is_in_order();
        let steps = if is_in_order { self.growth.current_steps() } else { 0 };

        let is_line = steps >= STEPS_MIN || is_in_order && self.is_proven(now);
        if let Some(Sample { concurrency, seconds }) = sample
            && is_line
            && seconds > target.as_secs_f64()
        {
            self.delay = Some(Delay { ends_at: now + call.timeout, seconds_per_call: seconds / concurrency });
        }

        // Handlers that compute keep the runtime from reading its sockets, where the rest of their line would be invisible.
        let blocks_runtime =
            call.ending == Ending::Computed && call.duration > target && running >= COMPUTING_CALLS_MIN;
        let needs_limit = steps > 0 && blocks_runtime
            || is_line && self.has_outgrown_timeout(call, running, steps, is_wasting);

        // A line that grows very fast or very slowly reaches the timeout before its steps show.
        let is_long = steps > 0 && call.duration > target.min(half_of(call.timeout))
            || is_in_order && call.duration > most_of(call.timeout);

        self.last_in_line = (needs_limit || is_long).then_some(call);
        self.timeouts = if is_long { self.timeouts.saturating_sub(1) } else { 0 };
        needs_limit
    }

    /// Returns whether a call that is sent now times out behind the `running` ones, beyond chance. `call` has just passed the line.
    ///
    /// The line is not extrapolated, because a surge can end at any moment. A limit changes the order of calls, and would then lose
    /// some that have just enough time.
    fn has_outgrown_timeout(&self, call: EndedCall, running: usize, steps: u32, is_wasting: bool) -> bool {
        let throughput = call.returned_meanwhile.max(call.run.concurrency as usize) as f64 / call.seconds();
        let seconds = (running as f64 - DEVIATIONS * (running as f64).sqrt()) / throughput;

        // The steps show nothing about a call with a much lower throughput. It has waited for another method, such as a batch job.
        let step = self.growth.at_last_step;
        let has_steps =
            steps >= STEPS_MIN && THROUGHPUT_CHANGE_MAX * throughput > step.concurrency / step.seconds;

        // Without steps, further calls show only that this worker has a larger part of a shared line.
        let seconds = if has_steps && !self.has_met_burst(call) { seconds } else { call.seconds() };
        let timeout = call.run.waited + call.timeout;
        let length_max = if is_wasting { half_of(timeout) } else { timeout };
        seconds > (1.0 - self.backlog_share) * length_max.as_secs_f64()
    }
}

impl Growth {
    #[inline]
    fn current_steps(&self) -> u32 {
        let calls_max = GENERATIONS_PER_STEP_MAX * self.at_last_step.concurrency;
        if f64::from(self.calls_since_step.saturating_sub(SAMPLE_CALLS)) <= calls_max {
            self.steps
        } else {
            0
        }
    }

    /// Returns the sample that this call completes.
    #[inline]
    fn add(&mut self, call: EndedCall) -> Option<Sample> {
        self.sample.concurrency += f64::from(call.run.concurrency) / f64::from(SAMPLE_CALLS);
        self.sample.seconds += call.seconds() / f64::from(SAMPLE_CALLS);

        self.calls_since_step = self.calls_since_step.wrapping_add(1);
        if !self.calls_since_step.is_multiple_of(SAMPLE_CALLS) {
            return None;
        }

        // Both are infinite for the first sample, which is therefore a step.
        let sample = std::mem::take(&mut self.sample);
        let more = sample.concurrency / self.at_last_step.concurrency;
        let slower = sample.seconds / self.at_last_step.seconds;

        if more * STEP_RATIO < 1.0 || more.max(slower) > THROUGHPUT_CHANGE_MAX * more.min(slower) {
            *self = Self { at_last_step: sample, ..Self::default() };
        } else if more.min(slower) >= STEP_RATIO {
            *self = Self { at_last_step: sample, steps: self.steps + 1, ..Self::default() };
        }
        Some(sample)
    }
}

//! Keeps the limit of an overloaded method at about twice the number of calls that its bottleneck serves at once.
//!
//! Calls then take twice their usual time, and the bottleneck is never idle. Each cut of the limit is a test: if the next calls are
//! not faster, they were not waiting for each other. Netflix's Gradient2 has no such test, and its usual time creeps upwards during
//! an overload.

use std::time::Instant;

use super::{
    curve::{Curve, EndedCall, Point, SECONDS_MIN, SLOWDOWN_MAX},
    times::Times,
};

/// The limit of a method that has been overloaded.
#[derive(Debug)]
pub(super) struct Control {
    pub(super) limit: usize,
    /// The durations of calls that do not wait for each other.
    pub(super) usual: Times,
    /// The number of calls that were running at the last cut.
    pub(super) demand: usize,
    /// Whether calls are being lost anyway, so that a round with too low a limit does little harm.
    pub(super) is_shedding: bool,
    test: Option<Test>,
    /// The previous round, while the limit is doubled for one round.
    before_raise: Option<Point>,
    round: Round,
    counted_at: Instant,
    limit_set_at: Instant,
    /// The number of rounds at the limit since it was last cut.
    steady_rounds: u32,
    /// The number of rounds since a call has reached the limit.
    calm_rounds: u32,
    history: History,
    /// One bit for each of the last calls, which is set for a timeout that counts.
    recent_timeouts: u8,
    /// The number of calls that have started under this limit, in the current series of timeouts.
    timeouts: usize,
}

/// The first calls under a reduced limit.
#[derive(Debug, Clone, Copy)]
struct Test {
    before: Point,
    /// The calls per second that the cut must keep.
    throughput: f64,
    /// The calls that have ended between the cut and the end of the first call under it, and the seconds that this took.
    earlier_calls: f64,
    earlier_seconds: f64,
    timeouts: u32,
    /// The calls from before the cut that are still running.
    earlier_running: usize,
    times: Times,
}

/// The measurements under one limit. A round counts calls, because a fixed time would be too short for long calls.
///
/// The duration follows from Little's law. The mean of the finished calls would leave out the long ones that are still running.
#[derive(Debug, Default)]
struct Round {
    /// The number of calls that must start and end under this limit before the measurement begins.
    skipped: usize,
    ended: usize,
    /// The integrals of the concurrency and of its square over time.
    call_seconds: f64,
    weighted_call_seconds: f64,
    was_full: bool,
}

/// How the last calls have ended.
#[derive(Debug, Default)]
struct History {
    /// One bit per call.
    timeouts: u8,
    /// The longest duration of a call that has timed out, and the duration of the last call that has returned.
    timeout_seconds: f64,
    returned_seconds: f64,
}

impl History {
    fn add(&mut self, call: EndedCall) {
        self.timeouts = self.timeouts << 1 | u8::from(call.has_timed_out);

        if call.has_timed_out {
            self.timeout_seconds = self.timeout_seconds.max(call.seconds);
        } else {
            self.returned_seconds = call.seconds;
        }
    }

    /// Returns whether nearly all calls time out. One impatient caller does not count, if another one has had more time.
    fn are_all_lost(&self) -> bool {
        self.timeouts.count_zeros() <= 1 && self.returned_seconds <= self.timeout_seconds
    }
}

/// The effect of an ended call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    None,
    /// The calls are slow however few of them run.
    Slower,
    /// The limit has no use: calls do not reach it, or they time out even under the lowest limit.
    Void,
}

impl Control {
    const ROUND_CALLS_MIN: usize = 24;
    /// The slowdown below which the limit rises, and the one at which a change aims.
    const SLOWDOWN_MIN: f64 = 1.5;
    const SLOWDOWN_TARGET: f64 = 2.0;
    /// After this many rounds, one has a third of the limit. It shows if calls have become faster, and costs a third of its calls.
    const STEADY_ROUNDS_MAX: u32 = 48;
    const CALM_ROUNDS_MAX: u32 = 64;
    /// The factor from which a cut is deep, as it is after a burst.
    const DEEP_CUT: usize = 16;
    const TIMEOUTS_MAX: usize = 24;

    pub(super) fn new(now: Instant, limit: usize, usual: Times, running: usize) -> Self {
        let mut control = Self {
            limit,
            usual,
            demand: running,
            is_shedding: false,
            test: None,
            before_raise: None,
            round: Round::default(),
            counted_at: now,
            limit_set_at: now,
            steady_rounds: 0,
            calm_rounds: 0,
            history: History::default(),
            recent_timeouts: 0,
            timeouts: 0,
        };

        control.set_limit(limit as f64, running);
        control
    }

    /// Returns the limit at which calls that wait for each other would reach the target. It is low enough to show if they do not.
    pub(super) fn limit_after_cut(before: Point, usual: f64) -> f64 {
        let share = (Self::SLOWDOWN_TARGET * usual.max(SECONDS_MIN) / before.seconds).clamp(0.25, 0.55);
        (before.concurrency * share).ceil()
    }

    /// Returns the number of calls that can run now.
    ///
    /// After a deep cut, the earlier calls take no places while they end. They can all be waiting for one of several providers, and the
    /// other providers would be idle.
    #[inline]
    pub(super) fn places(&self) -> usize {
        let earlier = self.test.as_ref().map_or(0, |test| test.earlier_running);

        // No call starts at the instant of the cut, so that its start shows whether it is an earlier one.
        let is_draining = earlier > 2 * self.limit && self.counted_at > self.limit_set_at;
        if is_draining && self.demand >= Self::DEEP_CUT * self.limit {
            self.limit + earlier
        } else {
            self.limit
        }
    }

    /// Returns whether a call has started beside the calls from before a cut. Its duration shows nothing about the limit.
    pub(super) fn is_beyond_limit(&self, call: EndedCall) -> bool {
        call.started_at > self.limit_set_at && call.concurrency > self.limit
    }

    pub(super) fn is_testing(&self) -> bool {
        self.test.is_some()
    }

    /// Returns the point before the cut that is being tested.
    pub(super) fn tested_point(&self) -> Option<Point> {
        Some(self.test?.before)
    }

    /// Returns the current durations. The first calls to end under a cut are the short ones, so the time before it also counts.
    pub(super) fn current_times(&self, recent: Times) -> Times {
        let Some(test) = self.test else { return recent };

        let times = if test.times.count >= 4.0 { test.times } else { recent };
        times.scaled_to(times.mean.max(test.before.seconds))
    }

    /// Records the time since the last change of `running`.
    pub(super) fn count(&mut self, now: Instant, running: usize) {
        let seconds = now.saturating_duration_since(self.counted_at).as_secs_f64();
        self.counted_at = self.counted_at.max(now);

        if self.round.skipped == 0 {
            self.round.call_seconds += running as f64 * seconds;
            self.round.weighted_call_seconds += (running as f64).powi(2) * seconds;
            self.round.was_full |= running >= self.limit;
        }
    }

    /// Records a call during a series of timeouts, and returns its effect. Returns `None` if its duration can be used.
    ///
    /// The work of a call that has timed out can go on. The next calls then wait for it, however low the limit is.
    pub(super) fn handle_tainted(&mut self, call: EndedCall, running: usize) -> Option<Change> {
        if let Some(test) = self.test.as_mut().filter(|_| call.started_at <= self.limit_set_at) {
            test.earlier_running = test.earlier_running.saturating_sub(1);
        }

        self.history.add(call);

        // A short timeout shows nothing about the method, unless hardly any call returns.
        let slowdown_min = if self.history.are_all_lost() { 1.0 } else { 2.0 * SLOWDOWN_MAX };
        let has_timed_out = call.has_timed_out && call.seconds > slowdown_min * self.usual_seconds();
        self.recent_timeouts = self.recent_timeouts << 1 | u8::from(has_timed_out);

        if self.recent_timeouts.count_ones() < 2 {
            self.timeouts = 0;
            return has_timed_out.then_some(Change::None);
        }
        if !has_timed_out {
            return Some(Change::None);
        }

        self.test = None;
        self.timeouts += usize::from(call.concurrency <= self.limit);

        let is_too_high = self.limit > 2 && self.timeouts >= self.limit;
        self.set_limit(self.limit as f64 / if is_too_high { 2.0 } else { 1.0 }, running);
        self.timeouts *= usize::from(!is_too_high);

        // Long polls that end with their deadline also get here.
        Some(if self.limit == 2 && self.timeouts > Self::TIMEOUTS_MAX { Change::Void } else { Change::None })
    }

    /// Records the end of a call, after which `running` calls remain.
    pub(super) fn handle_ended(&mut self, call: EndedCall, running: usize, curve: &mut Curve) -> Change {
        if self.is_cut_useless(call) {
            return Change::Slower;
        }

        let round = &mut self.round;
        if round.skipped > 0 {
            round.skipped -= usize::from(call.started_at >= self.limit_set_at);
            return Change::None;
        }

        round.ended += 1;
        let calls = Self::ROUND_CALLS_MIN.max(self.limit.min(running)) as f64 * self.usual.calls_per_sample();
        if (round.ended as f64) < calls {
            return Change::None;
        }

        let round = std::mem::take(round);
        self.usual = curve.usual().unwrap_or(self.usual);
        self.adjust(&round, running, curve)
    }

    /// Cuts the limit, and tests whether it keeps the throughput of `before`, or `throughput` if that is higher.
    pub(super) fn cut(&mut self, before: Point, throughput: f64, running: usize) {
        let throughput = throughput.max(before.throughput());

        self.demand = running;
        self.set_limit(Self::limit_after_cut(before, self.usual.mean), running);
        self.test = Some(Test {
            before,
            throughput,
            earlier_calls: 0.0,
            earlier_seconds: 0.0,
            timeouts: 0,
            earlier_running: running,
            times: Times::default(),
        });
        self.steady_rounds = 0;
    }

    pub(super) fn handle_stall(&mut self, running: usize) {
        self.set_limit(2.0 * self.limit as f64, running);
        self.test = None;
    }

    /// Adds a call to the running test. The result is known after a few calls, because a wrong limit delays all others.
    ///
    /// A bottleneck has the same throughput at each concurrency above its capacity.
    fn is_cut_useless(&mut self, call: EndedCall) -> bool {
        let usual = self.usual_seconds();
        let Some(test) = &mut self.test else { return false };

        // The work of calls that have timed out can go on, and delay the next ones under any limit.
        test.timeouts += u32::from(call.has_timed_out);
        if self.is_shedding && test.timeouts >= 4 {
            return false;
        }

        if call.started_at >= self.limit_set_at {
            test.times.add(call.seconds, f64::INFINITY);
        } else if test.times.count == 0.0 {
            test.earlier_calls += 1.0;
            test.earlier_seconds = (self.counted_at - self.limit_set_at).as_secs_f64();
        }

        // The calls from before the cut end much faster than a bottleneck would let them.
        let expected_calls = test.before.throughput() * test.earlier_seconds;
        if test.times.count == 0.0 {
            return test.earlier_calls > 3.0 * expected_calls + 16.0;
        }

        let seconds = test.times.mean * (1.0 - 1.5 * test.times.spread().max(0.15) / test.times.count.sqrt());
        let kept = self.limit as f64 / seconds / test.throughput;

        // The next round raises a limit under which calls are fast.
        match test.times.count {
            ..4.0 => false,
            ..12.0 => kept < 0.3 && seconds > SLOWDOWN_MAX * usual,
            _ => kept < 0.7 && seconds > Self::SLOWDOWN_MIN * usual,
        }
    }

    fn adjust(&mut self, round: &Round, running: usize, curve: &mut Curve) -> Change {
        let point = Point {
            concurrency: (round.weighted_call_seconds / round.call_seconds).max(1.0),
            seconds: (round.call_seconds / round.ended as f64).max(SECONDS_MIN),
        };
        let slowdown = point.seconds / self.usual_seconds();
        let target =
            (point.concurrency * Self::SLOWDOWN_TARGET / slowdown).min(3.0 * point.concurrency).ceil();

        // A series of cuts must not lose the throughput in steps that are each too small for a test.
        let earlier_throughput = self.test.take().map_or(0.0, |test| 0.8 * test.throughput);

        self.calm_rounds = if round.was_full { 0 } else { self.calm_rounds + 1 };
        self.steady_rounds += u32::from(round.was_full);

        if let Some(before) = self.before_raise.take() {
            self.finish_raise(before, point, running, curve);
            return Change::None;
        } else if !round.was_full {
            return if self.calm_rounds < Self::CALM_ROUNDS_MAX { Change::None } else { Change::Void };
        } else if slowdown > SLOWDOWN_MAX && self.limit > 2 {
            self.cut(point, earlier_throughput, running);
            return Change::None;
        } else if slowdown > 2.0 * SLOWDOWN_MAX {
            // Two calls cannot delay each other so much.
            return Change::Slower;
        }

        let limit = self.limit as f64;
        if slowdown < Self::SLOWDOWN_MIN && target > limit {
            self.set_limit(target, running);
        } else if self.limit == 2 && slowdown > Self::SLOWDOWN_MIN && self.steady_rounds % 4 == 2 {
            // The limit cannot fall further. Either the usual time is outdated, or other methods fill the bottleneck.
            self.set_limit(2.0 * limit, running);
            self.before_raise = Some(point);
        } else if self.steady_rounds >= Self::STEADY_ROUNDS_MAX && self.limit > 2 && self.is_shedding {
            self.set_limit((point.concurrency / 3.0).round(), running);
            self.steady_rounds = 0;
        }
        Change::None
    }

    /// Keeps a doubled limit if the throughput has followed. The usual time was outdated then.
    fn finish_raise(&mut self, before: Point, after: Point, running: usize, curve: &mut Curve) {
        if after.throughput() < 1.6 * before.throughput() {
            return self.set_limit(self.limit as f64 / 2.0, running);
        }

        self.usual = self.usual.scaled_to(after.seconds);
        self.steady_rounds = 0;
        *curve = Curve::starting_with(self.limit, self.usual);
    }

    /// With two calls, one can run while the other is on its way.
    fn set_limit(&mut self, limit: f64, running: usize) {
        self.limit = (limit as usize).max(2);
        (self.limit_set_at, self.before_raise) = (self.counted_at, None);
        self.round = Round { skipped: running.min(self.limit).max(1), ..Round::default() };
    }

    fn usual_seconds(&self) -> f64 {
        self.usual.mean.max(SECONDS_MIN)
    }
}

//! The automatic limit of an overloaded method: its value, its target time and its end.
//!
//! By Little's law, the calls that return within the target are those that can run at once. The limit thus rises while calls are faster
//! than the target. Its *floor* is about the number of calls that the line has served at once.

use std::time::{Duration, Instant};

use super::{EndedCall, Ending, half_of, line::SLOWDOWN_MAX};

#[derive(Debug)]
pub(super) struct Limit {
    pub(super) started_at: Instant,
    /// When the first call that has started under the limit returned. Until then, the pool can do the work of calls that have timed out.
    drained_at: Option<Instant>,
    timeout: Duration,
    pub(super) target: Duration,
    /// Whether the handlers block the runtime. Calls and responses then also wait in the sockets, where they are not measured.
    pub(super) computes: bool,
    /// Whether a limited method of the server keeps its throughput. On a shared pool, its calls delay these by up to the target.
    is_crowded: bool,
    /// The moving average of the returned calls per second.
    pub(super) throughput: f64,
    measured_at: Instant,
    /// By Little's law, the size of the pool. It stays the same if calls get slower, or if other workers displace them.
    floor: usize,
    /// The throughput without the limit.
    throughput_before: f64,
    /// The durations of calls that have run at the floor while others waited.
    calls_at_floor: Vec<Duration>,
    /// When the limit ends, unless a call postpones that.
    pub(super) stalls_at: Instant,
    reached_at: Instant,
}

/// With two calls, one can run while the other is on its way.
const LIMIT_MIN: usize = 2;

/// The share of the timeout to which a target is cut. The rest is for the queue, and for calls that are slower than the mean.
const NEED_SHARE_MAX: f64 = 1.0 / 3.0;

/// The factor by which that share can shorten a target. The result is still above the usual duration, or the limit would fall without end.
const TARGET_CUT_MAX: u32 = 2;

/// The usual duration is reliable if more calls than this have returned while one passed the line. With fewer, it can include a wait.
const RELIABLE_RETURNS: usize = 32;

/// The target of handlers that compute, as a share of the timeout. It leaves time for the wait of responses in the runtime.
const COMPUTING_SHARE: f64 = 0.1;

/// Their highest target, as a multiple of the normal one. With a long timeout, the share alone would block the runtime for seconds.
const COMPUTING_NEEDS_MAX: u32 = 8;

/// The period of the moving average, in target times. With a shorter one, the limit varies so much that the bottleneck is sometimes idle.
const WINDOW_TARGETS: f64 = 2.0;

/// A method keeps its throughput unless that has fallen by this factor. Its moving average varies by less.
const THROUGHPUT_FALL_MIN: f64 = 1.2;

/// The calls at the floor whose median can raise the target. With fewer, some long calls would do that by chance.
const FLOOR_CALLS: usize = 16;

/// The factor by which that median must exceed the target. Calls at a correct limit take about the target.
const FLOOR_EXCESS_MIN: f64 = 1.2;

/// The raised target, as a multiple of that median. With a lower one, the limit would rise only slowly at a provider with room.
const FLOOR_SLOWDOWN: u32 = 3;

/// The timeouts that a line can need to drain. Other workers at the same database can start their limits later.
const DRAIN_TIMEOUTS: u32 = 2;

/// The timeouts after which a limit that no call has reached ends. The next burst of a lasting overload comes sooner.
const UNUSED_TIMEOUTS: u32 = 2;

/// A call that takes longer than this number of targets is overdue. The durations at a correct limit spread that far.
const OVERDUE_TARGETS: u32 = 2;

/// Dropped calls keep a limit alive while they end at this share of the earlier throughput, as in a line that drains.
const DRAIN_THROUGHPUT_SHARE: f64 = 0.5;

/// Such a call postpones the end by at most its duration per place, divided by this. The calls at the floor alone then cannot prevent it.
const POSTPONEMENT_DIVISOR: u32 = 2;

impl Limit {
    /// `last` is the last call that has passed the line. A new method has no `target` yet.
    pub(super) fn new(now: Instant, last: EndedCall, target: Option<Duration>) -> Self {
        let timeout = last.timeout;
        let computes = last.ending == Ending::Computed;

        let reliable_target = target.filter(|_| last.returned_meanwhile > RELIABLE_RETURNS);
        let need = target.unwrap_or(timeout).min(timeout.mul_f64(NEED_SHARE_MAX));
        let need = need.max(reliable_target.unwrap_or_default() / TARGET_CUT_MAX);
        let throughput = last.returned_meanwhile as f64 / last.seconds();

        let computing_target = timeout.mul_f64(COMPUTING_SHARE).clamp(need, COMPUTING_NEEDS_MAX * need);

        Self {
            started_at: now,
            drained_at: None,
            timeout,
            target: if computes { computing_target } else { need },
            computes,
            is_crowded: false,
            throughput,
            measured_at: now,
            floor: LIMIT_MIN.max((throughput * need.as_secs_f64() / SLOWDOWN_MAX) as usize),
            throughput_before: throughput,
            calls_at_floor: Vec::new(),
            stalls_at: now + DRAIN_TIMEOUTS * timeout,
            reached_at: now,
        }
    }

    /// Returns the number of calls that can run now.
    #[inline]
    pub(super) fn value(&self) -> usize {
        ((self.throughput * self.target.as_secs_f64()).ceil() as usize).max(self.floor)
    }

    pub(super) fn is_useless(&self, mean_seconds: f64) -> bool {
        mean_seconds.max(self.target.as_secs_f64()) > half_of(self.timeout).as_secs_f64()
    }

    #[inline]
    pub(super) fn is_unused(&self, now: Instant) -> bool {
        now > self.reached_at + UNUSED_TIMEOUTS * self.timeout
    }

    pub(super) fn keeps_throughput(&self) -> bool {
        THROUGHPUT_FALL_MIN * self.throughput > self.throughput_before
    }

    /// Adopts the highest target of the server's methods. That target still counts after its own limit has ended.
    pub(super) fn aim(&mut self, highest_target: Duration, is_crowded: bool) {
        self.target = highest_target.min(self.timeout.mul_f64(NEED_SHARE_MAX)).max(self.target);
        self.is_crowded = is_crowded;
    }

    /// Records a call that could not start at once.
    pub(super) fn handle_reached(&mut self, now: Instant) {
        self.reached_at = now;
    }

    /// Records a call that has started at once. The time for which the method was idle does not count towards a stall.
    pub(super) fn handle_started(&mut self, now: Instant) {
        self.stalls_at = self.stalls_at.max(now + self.target + half_of(self.timeout));
    }

    pub(super) fn handle_ended(&mut self, now: Instant, call: EndedCall, calls_wait: bool) {
        let window = self.target.as_secs_f64() * WINDOW_TARGETS;
        let elapsed = now.saturating_duration_since(self.measured_at).as_secs_f64();
        self.measured_at = now;

        let returned = f64::from(call.ending != Ending::Dropped);
        self.throughput = self.throughput * (-elapsed / window).exp() + returned / window;

        self.postpone_stall(now, call);

        if call.has_timed_out() || call.run.started_at <= self.started_at {
            return;
        }
        let drained_at = *self.drained_at.get_or_insert(now);

        // The limit is rounded up, so it can stay one above its floor.
        if calls_wait && call.run.concurrency as usize <= self.floor + 1 && call.run.started_at >= drained_at
        {
            self.handle_call_at_floor(call.duration);
        }
    }

    fn postpone_stall(&mut self, now: Instant, call: EndedCall) {
        if call.ending == Ending::Dropped {
            // Its work can go on.
            let work = Duration::from_secs_f64(1.0 / (DRAIN_THROUGHPUT_SHARE * self.throughput_before));
            self.stalls_at += work.min(call.duration / (POSTPONEMENT_DIVISOR * self.floor as u32));
        } else if call.has_timed_out() || call.duration > OVERDUE_TARGETS * self.target {
            // Other workers can still fill a shared line. Until they have their limits, few calls return here, as at a slow provider.
            self.stalls_at = now + DRAIN_TIMEOUTS * self.timeout;
        } else {
            self.stalls_at = now + self.target + half_of(self.timeout);
        }
    }

    fn handle_call_at_floor(&mut self, duration: Duration) {
        self.calls_at_floor.push(duration);
        if self.calls_at_floor.len() < FLOOR_CALLS {
            return;
        }

        let median = *self.calls_at_floor.select_nth_unstable(FLOOR_CALLS / 2).1;
        self.calls_at_floor.clear();

        let wait_for_others = if self.is_crowded { self.target } else { Duration::ZERO };
        if median > wait_for_others + self.target.mul_f64(FLOOR_EXCESS_MIN) {
            let need = FLOOR_SLOWDOWN * median;
            self.target = self.timeout.mul_f64(NEED_SHARE_MAX).clamp(need / TARGET_CUT_MAX, need);
        }
    }
}

//! The duration of a method's calls as a function of their concurrency.
//!
//! An overload and a slow provider both make calls slow and numerous. They differ on the way up. Calls that wait for each other take
//! twice as long at twice the concurrency, and calls to a slow provider take equally long at each. The curve shows this without
//! delaying any call.

use std::time::Instant;

use super::times::Times;

/// The recent calls of a method, grouped by the number of calls that were running at their start.
#[derive(Debug, Default)]
pub(super) struct Curve {
    /// Level `k` has the concurrencies from `2^k` to `2^(k + 1) - 1`.
    levels: [Level; Self::LEVELS],
    /// The number of consecutive calls that have taken longer than `outlier_seconds`.
    outliers: u32,
    outlier_seconds: f64,
    /// The usual time before the curve has started anew, and the number of calls for which it still counts.
    earlier_usual: Option<(Times, u32)>,
    /// The recent time that calls have spent which ended in order, minus that of the others.
    order: f64,
    /// The recent mean of the number of calls that end during one call.
    ended_per_call: f64,
    /// The recent mean of the duration of a call.
    seconds_per_call: f64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Level {
    times: Times,
    concurrency: f64,
}

/// A concurrency, and the mean duration of its calls in seconds.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Point {
    pub(super) concurrency: f64,
    pub(super) seconds: f64,
}

impl Point {
    /// Returns the calls per second, by Little's law.
    pub(super) fn throughput(self) -> f64 {
        self.concurrency / self.seconds
    }
}

/// The measurement of one call.
#[derive(Debug, Clone, Copy)]
pub(super) struct EndedCall {
    /// The number of calls that were running at its start, including itself.
    pub(super) concurrency: usize,
    pub(super) seconds: f64,
    pub(super) has_timed_out: bool,
    pub(super) started_at: Instant,
    /// The number of calls that have ended since its start, including itself. In one line of calls, this is about `concurrency`.
    pub(super) ended_meanwhile: usize,
}

impl EndedCall {
    /// Returns whether it has ended after most of the calls that were running at its start.
    #[inline]
    pub(super) fn is_in_order(&self) -> bool {
        2 * self.ended_meanwhile > self.concurrency
    }
}

/// The slowdown from which calls count as waiting for each other.
pub(super) const SLOWDOWN_MAX: f64 = 2.5;

/// The lowest usual time that is assumed, in seconds. A queue costs very short calls more than their wait in the handler does.
pub(super) const SECONDS_MIN: f64 = 0.004;

impl Curve {
    const LEVELS: usize = 20;
    const WINDOW_MIN: usize = 32;
    /// The number of calls from which a level is compared with others.
    const SAMPLES_MIN: f64 = 4.0;
    /// The lowest spread that is assumed. A few samples can be similar by chance.
    const SPREAD_MIN: f64 = 0.3;
    /// The lowest level that can show an overload. Fewer calls are too little evidence.
    const LEVEL_MIN: usize = 3;
    const ORDERLY_SPREAD_MAX: f64 = 0.45;
    const EARLIER_USUAL_CALLS: u32 = 128;
    const OUTLIERS_MAX: u32 = 3;

    #[inline]
    pub(super) fn level_of(concurrency: usize) -> usize {
        (concurrency.max(1).ilog2() as usize).min(Self::LEVELS - 1)
    }

    /// Creates a curve with one level.
    pub(super) fn starting_with(concurrency: usize, times: Times) -> Self {
        let times = Times { count: times.count.max(concurrency as f64), ..times };

        let mut curve = Self::default();
        curve.levels[Self::level_of(concurrency)] = Level { times, concurrency: concurrency as f64 };
        curve
    }

    /// Starts anew if this call and the previous ones show that the calls themselves have become slower. Returns true then.
    #[inline]
    pub(super) fn restart_if_changed(&mut self, concurrency: usize, seconds: f64) -> bool {
        if self.outliers == 0 {
            self.outlier_seconds = self.outlier_seconds(Self::level_of(concurrency), concurrency, seconds);
        }
        self.outliers = if seconds > self.outlier_seconds { self.outliers + 1 } else { 0 };

        let has_changed = self.outliers == Self::OUTLIERS_MAX;
        if has_changed {
            let earlier_usual =
                self.earlier_usual.or(self.usual().map(|usual| (usual, Self::EARLIER_USUAL_CALLS)));
            *self = Self { earlier_usual, ..Self::default() };
        }
        has_changed
    }

    #[inline]
    pub(super) fn add(&mut self, call: EndedCall) {
        let EndedCall { concurrency, seconds, ended_meanwhile, .. } = call;
        self.earlier_usual =
            self.earlier_usual.and_then(|(usual, calls)| Some((usual, calls.checked_sub(1)?)));
        self.order = 0.95 * self.order + if call.is_in_order() { seconds } else { -seconds };

        self.ended_per_call += (ended_meanwhile as f64 - self.ended_per_call) / 16.0;
        self.seconds_per_call += (seconds - self.seconds_per_call) / 16.0;

        let index = Self::level_of(concurrency);

        // A rising concurrency passes a level with at least this many calls, which then replace the earlier ones.
        let level = &mut self.levels[index];
        let window = Self::WINDOW_MIN.max(1 << index) as f64 * level.times.calls_per_sample();
        let share = level.times.add(seconds, window);

        level.concurrency += (concurrency as f64 - level.concurrency) * share;
    }

    /// Returns the longest duration that waiting for other calls can explain. Skips the search if `seconds` is certainly below it.
    #[inline]
    fn outlier_seconds(&self, index: usize, concurrency: usize, seconds: f64) -> f64 {
        let is_known = |level: &&Level| level.times.count >= 2.0 * Self::SAMPLES_MIN;
        let known = self.levels[..=index].iter().rfind(is_known);

        known.filter(|level| seconds > 2.0 * level.point().seconds).map_or(f64::INFINITY, |level| {
            let explained = level.point().seconds * (concurrency as f64 / level.concurrency).max(1.0);
            explained * (1.0 + 3.0 * level.times.spread()).max(2.2)
        })
    }

    /// Returns the durations of the calls that did not wait: those of the level that is most certainly fast.
    pub(super) fn usual(&self) -> Option<Times> {
        // The first calls to end at a level are its short ones.
        let whole_level = |index: usize| Self::SAMPLES_MIN.max(f64::from(1 << index));
        self.fastest(whole_level).or_else(|| self.fastest(|_| Self::SAMPLES_MIN))
    }

    fn fastest(&self, samples_min: impl Fn(usize) -> f64) -> Option<Times> {
        let upper_bound = |times: &Times| times.mean * (1.0 + 2.0 / times.count.sqrt());
        let mut pending = Times::default();

        let groups = self.levels.iter().enumerate().filter_map(|(index, level)| {
            pending = pending.merge(level.times);
            (pending.count >= samples_min(index)).then(|| std::mem::take(&mut pending))
        });
        groups.min_by(|a, b| upper_bound(a).total_cmp(&upper_bound(b)))
    }

    /// Restores the usual time from before the last restart, which chance can have caused. If it is too low, a test shows that.
    pub(super) fn restore_usual(&mut self) {
        if let Some((times, _)) = self.earlier_usual.take().filter(|_| self.levels[0].times.count == 0.0) {
            self.levels[0] = Level { times, concurrency: 1.0 };
        }
    }

    pub(super) fn forget_earlier_usual(&mut self) {
        self.earlier_usual = None;
    }

    /// Returns the usual time in seconds, if calls of this duration are slow and end as if they were waiting in line.
    pub(super) fn usual_if_waiting(&self, seconds: f64) -> Option<f64> {
        let usual = self.earlier_usual.map(|(usual, _)| usual).or_else(|| self.usual())?.mean;
        (self.order > 0.0 && seconds > 2.0 * usual.max(SECONDS_MIN)).then_some(usual)
    }

    /// Returns the point of this concurrency, if the throughput of the nearest lower level cannot rise.
    pub(super) fn extrapolate(&self, concurrency: usize) -> Option<Point> {
        let level =
            self.levels[..=Self::level_of(concurrency)].iter().rfind(|level| level.times.count >= 2.0)?;
        let concurrency = concurrency as f64;
        Some(Point { concurrency, seconds: concurrency / level.point().throughput() })
    }

    /// Returns a lower bound for the calls that have recently ended per second. A level can be older, and have fewer.
    pub(super) fn recent_throughput(&self) -> f64 {
        let (calls, seconds) = (self.ended_per_call, self.seconds_per_call);
        (calls - calls.sqrt()) / seconds.max(SECONDS_MIN)
    }

    /// Returns the highest number of calls per second that any level has reached. Calls that were faster than usual were so by chance.
    pub(super) fn throughput_max(&self, usual: Times) -> f64 {
        let points = self.levels.iter().filter(|level| level.times.count > 0.0).map(|level| level.point());
        points.map(|point| point.concurrency / point.seconds.max(usual.mean)).fold(0.0, f64::max)
    }

    /// Returns the point of a level if its calls are slower than usual, and the duration has risen with each of the last two levels.
    #[inline]
    pub(super) fn overload_at(&self, index: usize, usual: Times) -> Option<Point> {
        let level = self.levels[index];
        let is_slow =
            index >= Self::LEVEL_MIN && level.times.mean > SLOWDOWN_MAX * usual.mean.max(SECONDS_MIN);
        (is_slow && self.has_risen(index, usual, 2.0)).then(|| level.point())
    }

    /// Like [`overload_at`](Self::overload_at), for the highest level with enough calls, and without a margin for chance.
    pub(super) fn probable_overload(&self, usual: Times) -> Option<Point> {
        let index = self.levels.iter().rposition(|level| level.times.count >= Self::SAMPLES_MIN)?;
        (index >= 2 && self.has_risen(index, usual, 0.0)).then(|| self.levels[index].point())
    }

    /// `margin` is the number of standard errors that a difference must exceed.
    #[cold]
    fn has_risen(&self, index: usize, usual: Times, margin: f64) -> bool {
        let top = self.levels[index].times;
        // If the concurrency had no effect, all levels would have this spread. One very long call raises it as much as the mean.
        let spread = top.spread().max(Self::SPREAD_MIN);
        // Calls that wait in one line take similar times. Other durations need more evidence.
        let margin = if spread <= Self::ORDERLY_SPREAD_MAX { margin } else { margin + 1.5 };
        let exceeds = |other: Times, factor: f64, margin: f64| {
            let error = spread * (1.0 / top.count + 1.0 / other.count).sqrt();
            other.count > 0.0 && top.mean * (1.0 - margin * error) > other.mean * factor
        };

        // The first long polls to return also take longer and longer, but are not the oldest.
        self.order > 0.0
            && top.count >= Self::SAMPLES_MIN
            && exceeds(usual, 2.0, margin)
            && exceeds(self.levels[index - 2].times, 1.5, margin)
            && exceeds(self.levels[index - 1].times, 1.1, margin / 2.0)
    }
}

impl Level {
    fn point(self) -> Point {
        Point { concurrency: self.concurrency, seconds: self.times.mean.max(SECONDS_MIN) }
    }
}

//! Finds the number of calls of a method beyond which further calls would only wait inside its handler.
//!
//! ```text
//!              the curve shows an overload
//!   Watching ───────────────────────────────► Limited
//!       ▲                                        │ a cut is useless, no call reaches the
//!       └────────────────────────────────────────┘ limit for a long time, or no call ends
//! ```
//!
//! While the limit only watches, it holds back a sudden surge for a short time, to see whether the throughput follows. It never
//! causes a rejection then.

use std::time::{Duration, Instant};

use super::{
    collapse::Collapse,
    control::{Change, Control},
    curve::{Curve, EndedCall, Point, SECONDS_MIN, SLOWDOWN_MAX},
    times::Times,
};

/// The automatic limit of one method.
#[derive(Debug)]
pub(super) struct Limit {
    curve: Curve,
    collapse: Collapse,
    state: State,
    /// When a call last ended, or started on the idle method.
    progress_at: Option<Instant>,
    /// The number of times that the limit has doubled since then.
    stalls: u32,
}

#[derive(Debug)]
enum State {
    Watching(Watch),
    Limited(Control),
}

#[derive(Debug)]
struct Watch {
    /// The concurrency from which a surge is held back.
    surge: usize,
    surge_min: usize,
    /// When the held calls start at the latest.
    release_at: Option<Instant>,
    /// Whether the current surge has been released.
    is_released: bool,
    usual: Option<Times>,
    ended: u64,
}

impl Default for Watch {
    fn default() -> Self {
        Self {
            surge: usize::MAX,
            surge_min: SURGE_CALLS_MIN,
            release_at: None,
            is_released: false,
            usual: None,
            ended: 0,
        }
    }
}

/// A surge starts at the calls that the method is known to finish in this many usual times, or in this many seconds if that is more.
const SURGE_CALL_TIMES: f64 = 8.0;
const SURGE_SECONDS: f64 = 4.0;
const SURGE_CALLS_MIN: usize = 24;

/// The number of usual times for which a surge is held back. The curve shows an overload after about six.
const HOLD_CALL_TIMES: f64 = 10.0;

/// The shortest hold, and the shortest time without an ended call that is a stall. Shorter pauses are normal on a busy machine.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// The number of doublings after which a stalled method has no limit.
const STALLS_MAX: u32 = 4;

impl Limit {
    pub(super) fn new() -> Self {
        Self {
            curve: Curve::default(),
            collapse: Collapse::default(),
            state: State::Watching(Watch::default()),
            progress_at: None,
            stalls: 0,
        }
    }

    /// Returns the number of calls that can run now.
    #[inline]
    pub(super) fn value(&self) -> usize {
        match &self.state {
            State::Watching(Watch { is_released: true, .. }) => usize::MAX,
            State::Watching(watch) => watch.surge,
            State::Limited(control) => control.limit,
        }
    }

    /// Returns the limit, if the method has been overloaded.
    pub(super) fn found(&self) -> Option<usize> {
        matches!(self.state, State::Limited(_)).then(|| self.value())
    }

    #[inline]
    pub(super) fn is_testing(&self) -> bool {
        matches!(&self.state, State::Limited(control) if control.is_testing())
    }

    /// Returns the longest mean duration that calls have under the limit, in seconds.
    pub(super) fn seconds_max(&self) -> f64 {
        match &self.state {
            State::Watching(Watch { usual: Some(usual), .. }) => SLOWDOWN_MAX * usual.mean,
            State::Watching(_) => f64::INFINITY,
            State::Limited(control) => 2.0 * control.usual.mean,
        }
    }

    /// Records that a call starts beside `running` others.
    #[inline]
    pub(super) fn handle_started(&mut self, now: Instant, running: usize) {
        if running == 0 {
            self.progress_at = Some(now);
        }
        self.count(now, running);
    }

    /// Records that the number of running calls is about to change.
    #[inline]
    pub(super) fn count(&mut self, now: Instant, running: usize) {
        if let State::Limited(control) = &mut self.state {
            control.count(now, running);
        }
    }

    /// Records the end of a call, after which `running` calls remain. Returns true if this has cut the limit.
    #[inline]
    pub(super) fn handle_ended(
        &mut self,
        now: Instant,
        call: EndedCall,
        recent: Times,
        running: usize,
    ) -> bool {
        (self.progress_at, self.stalls) = (Some(now), 0);
        let level = Curve::level_of(call.concurrency);

        let change = match &mut self.state {
            State::Watching(watch) => {
                if self.curve.restart_if_changed(call.concurrency, call.seconds) {
                    *watch = Watch::default();
                }
                self.curve.add(call);
                watch.handle_ended(&self.curve, running);

                if self.collapse.handle_ended(call, watch.usual) {
                    return self.handle_collapse(now, call, running);
                }

                // An overload that is over needs no limit.
                let usual = watch.usual.filter(|_| running >= call.concurrency / 2);
                let overload = usual.and_then(|usual| self.curve.overload_at(level, usual));
                return overload.is_some_and(|overload| self.start_limit(now, overload, running));
            }
            State::Limited(control) => control.handle_tainted(call, running).unwrap_or_else(|| {
                self.curve.add(call);
                control.handle_ended(call, running, &mut self.curve)
            }),
        };

        if change == Change::Void {
            self.remove_limit(recent);
        }
        change == Change::Cut
    }

    /// Cuts the limit together with that of another method, if calls are slow here too. The two can share a bottleneck, and the test
    /// of either alone would then fail.
    pub(super) fn join_cut(&mut self, now: Instant, recent: Times, running: usize) {
        if running <= 2 || self.is_testing() || !self.curve.is_slow_and_orderly(recent.mean) {
            return;
        }

        self.count(now, running);
        let Some(point) = self.curve.extrapolate(running) else { return };
        match &mut self.state {
            State::Watching(_) => _ = self.start_limit(now, point, running),
            State::Limited(control)
                if running <= control.limit && recent.mean > SLOWDOWN_MAX * control.usual.mean =>
            {
                control.cut(point, running);
            }
            State::Limited(_) => {}
        }
    }

    /// Takes the recent durations as usual. The waiting calls count as a surge, so that a wrong test does not flood the handler.
    #[cold]
    fn remove_limit(&mut self, recent: Times) {
        let State::Limited(control) = &self.state else { return };
        let recent = control.tested_times().unwrap_or(recent);
        let surge_min = SURGE_CALLS_MIN.max(2 * control.demand);

        self.curve = Curve::starting_with(control.limit, Times { count: 4.0, ..recent });
        self.state =
            State::Watching(Watch { surge: surge_min, surge_min, usual: Some(recent), ..Watch::default() });
    }

    /// Starts with the concurrency at which calls had their best time.
    #[cold]
    fn handle_collapse(&mut self, now: Instant, call: EndedCall, running: usize) -> bool {
        let Collapse { best, last_in_order, .. } = std::mem::take(&mut self.collapse);
        let (Some(best), Some(last)) = (best, last_in_order) else { return false };
        let concurrency = (last.throughput() * best.mean).max(1.0);

        self.curve = Curve::starting_with(concurrency as usize, best);
        self.start_limit(
            now,
            Point { concurrency: 8.0 * concurrency, seconds: call.seconds.max(8.0 * best.mean) },
            running,
        )
    }

    /// Returns false if the usual time is not known.
    #[cold]
    fn start_limit(&mut self, now: Instant, evidence: Point, running: usize) -> bool {
        self.curve.restore_usual();
        let Some(usual) = self.curve.usual() else { return false };

        self.state = State::Limited(Control::new(now, evidence, usual, running));
        true
    }

    /// Records that a call with this much time left has to wait.
    pub(super) fn handle_held(&mut self, now: Instant, time_left: Option<Duration>) {
        let State::Watching(Watch { usual: Some(usual), release_at, .. }) = &mut self.state else { return };

        let hold = Duration::from_secs_f64(HOLD_CALL_TIMES * usual.mean).max(PAUSE_MIN);
        let spare = time_left.map(|left| left.saturating_sub(Duration::from_secs_f64(2.0 * usual.mean)));
        let at = now + spare.map_or(hold, |spare| hold.min(spare / 4 * 3));

        *release_at = Some(release_at.map_or(at, |earlier| earlier.min(at)));
    }

    pub(super) fn set_shedding(&mut self, is_shedding: bool) {
        if let State::Limited(control) = &mut self.state {
            control.is_shedding = is_shedding;
        }
    }

    /// Records that no call waits any more.
    pub(super) fn handle_queue_empty(&mut self) {
        if let State::Watching(watch) = &mut self.state {
            watch.release_at = None;
        }
    }

    /// Returns when the limit rises unless a call ends before. Applies only while calls wait for it.
    ///
    /// Handlers that wait for further calls, such as long polls and barriers, would never end under a limit.
    pub(super) fn next_timeout(&self, recent: Times) -> Option<Instant> {
        let pause =
            Duration::from_secs_f64(recent.mean * (1.0 + 4.0 * recent.spread()).max(3.0)).max(PAUSE_MIN);
        let stalled_at = self.progress_at.map(|at| at + pause + pause / STALLS_MAX * self.stalls);

        match &self.state {
            State::Watching(watch) => watch.release_at.into_iter().chain(stalled_at).min(),
            State::Limited(_) => stalled_at,
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Instant, running: usize, queued: usize) {
        self.count(now, running);

        match &mut self.state {
            State::Watching(watch) => {
                (watch.is_released, watch.release_at) = (true, None);

                // A large surge that has not raised the throughput in all this time is evidence too.
                let usual = watch.usual.filter(|_| queued >= running);
                if let Some(overload) = usual.and_then(|usual| self.curve.probable_overload(usual)) {
                    self.start_limit(now, overload, running);
                }
            }
            State::Limited(control) if self.stalls < STALLS_MAX => {
                control.handle_stall(running);
                self.stalls += 1;
            }
            State::Limited(_) => {
                (self.curve, self.state) = (Curve::default(), State::Watching(Watch::default()));
            }
        }
    }
}

impl Watch {
    #[inline]
    fn handle_ended(&mut self, curve: &Curve, running: usize) {
        self.ended += 1;

        // Reading the curve takes as long as a short call.
        let is_due = self.ended < 64 || self.ended.is_multiple_of(256);
        if is_due || running + 1 >= self.surge && !self.is_released {
            self.update(curve);
        }
        self.is_released &= running > self.surge / 2;
    }

    #[cold]
    fn update(&mut self, curve: &Curve) {
        self.usual = curve.usual();

        if let Some(usual) = self.usual {
            let seconds = SURGE_SECONDS.max(SURGE_CALL_TIMES * usual.mean.max(SECONDS_MIN));
            self.surge = self.surge_min.max((curve.throughput_max() * seconds) as usize);
        }
    }
}

//! Finds the number of calls of a method beyond which further calls would only wait inside its handler.
//!
//! ```text
//!              the curve shows an overload
//!   Watching ───────────────────────────────► Limited
//!       ▲                                        │ a cut is useless, no call reaches the
//!       └────────────────────────────────────────┘ limit for a long time, or no call ends
//! ```
//!
//! While the limit only watches, it holds back a sudden surge for a short time, to see whether the throughput follows. It then
//! rejects only calls that an earlier limit has held almost until their deadline.

use std::time::{Duration, Instant};

use super::{
    baseline::Baseline,
    collapse::{Collapse, Line},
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
    baseline: Baseline,
    /// When the calls have become slower, until their new duration counts as usual.
    slowed_at: Option<Instant>,
    /// When a call last ended, or started on the idle method.
    progress_at: Option<Instant>,
    /// The number of times that the limit has doubled since then.
    stalls: u32,
}

/// The measurements of a method whose calls seem to wait inside their handlers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Congestion {
    /// The lowest usual time that it has had, in seconds.
    pub(super) usual: f64,
    /// In calls per second.
    pub(super) throughput: f64,
    pub(super) limit: usize,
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
    /// Until when the held calls are those that an earlier limit has left behind.
    backlog_until: Option<Instant>,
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
            backlog_until: None,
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

/// The longest usual time with which a backlog is held beyond its deadlines. Longer calls could not make up for the wait.
const BACKLOG_CALL_SECONDS_MAX: f64 = 1.0;

/// The shortest hold, and the shortest time without an ended call that is a stall. Shorter pauses are normal on a busy machine.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(100);

/// The time after which a slowdown that has caused no limit counts as permanent.
const SLOWDOWN_LASTS: Duration = Duration::from_secs(10);

/// The number of doublings after which a stalled method has no limit.
const STALLS_MAX: u32 = 4;

impl Limit {
    pub(super) fn new() -> Self {
        Self {
            curve: Curve::default(),
            collapse: Collapse::default(),
            state: State::Watching(Watch::default()),
            baseline: Baseline::default(),
            slowed_at: None,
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
            State::Limited(control) => control.places(),
        }
    }

    /// Returns the limit, if the method has been overloaded.
    pub(super) fn found(&self) -> Option<usize> {
        if let State::Limited(control) = &self.state { Some(control.limit) } else { None }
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

    /// Records the end of a call, after which `running` calls remain. After a change, call [`accept_slowdown`](Self::accept_slowdown).
    #[inline]
    pub(super) fn handle_ended(&mut self, now: Instant, call: EndedCall, running: usize) -> Change {
        if matches!(&self.state, State::Limited(control) if control.is_beyond_limit(call)) {
            return Change::None;
        }
        (self.progress_at, self.stalls) = (Some(now), 0);

        let watch = match &mut self.state {
            State::Watching(watch) => watch,
            State::Limited(control) => {
                return control.handle_tainted(call, running).unwrap_or_else(|| {
                    self.curve.add(call);
                    control.handle_ended(call, running, &mut self.curve)
                });
            }
        };

        if self.curve.restart_if_changed(call.concurrency, call.seconds) {
            *watch = Watch::default();
            self.slowed_at = Some(now);
        }
        if self.slowed_at.take_if(|at| now.saturating_duration_since(*at) > SLOWDOWN_LASTS).is_some() {
            self.curve.forget_earlier_usual();
            self.baseline = Baseline::default();
        }
        self.curve.add(call);
        watch.handle_ended(&self.curve, running);

        if let Some(usual) = watch.usual {
            self.baseline.add(now, usual);
        }

        // An overload that is over needs no limit.
        let usual =
            watch.usual.filter(|_| running >= call.concurrency / 2 && !self.collapse.may_be_poll(call));
        let level = Curve::level_of(call.concurrency);

        if let Some(line) = self.collapse.handle_ended(call, watch.usual) {
            self.handle_collapse(now, line, running);
        } else if let Some(overload) = usual.and_then(|usual| self.curve.overload_at(level, usual)) {
            self.start_limit(now, overload, running);
        }
        Change::None
    }

    /// Returns the measurements of the method if it has reached its limit, or its calls are slow and end in order.
    pub(super) fn congestion(&self, now: Instant, recent: Times, running: usize) -> Option<Congestion> {
        let (point, usual, limit) = match &self.state {
            State::Limited(control) => {
                let current = Point { concurrency: running as f64, seconds: recent.mean.max(SECONDS_MIN) };
                let point = control.tested_point().or((running + 1 >= control.limit).then_some(current))?;
                (point, control.usual.mean, control.limit)
            }
            State::Watching(_) if running <= 2 => return None,
            State::Watching(_) => {
                let usual = self.curve.usual_if_waiting(recent.mean)?;
                let point = self.curve.extrapolate(running)?;
                (point, usual, Control::limit_after_cut(point, usual) as usize)
            }
        };
        let usual = usual.min(self.baseline.seconds(now));
        Some(Congestion { usual, throughput: point.throughput().max(self.curve.recent_throughput()), limit })
    }

    /// Takes the current durations as usual, and lets twice as many calls run as before the limit. `demand` is this number if another
    /// limit has applied. `shed_timeout` is the timeout of the calls that are being lost.
    ///
    /// The waiting calls do not start all at once: the calls can be slower and also too many. A method that loses calls keeps a limit,
    /// which rises while the throughput follows. Any other only watches again, so that a wrong test causes no further rejections.
    #[cold]
    pub(super) fn accept_slowdown(
        &mut self,
        now: Instant,
        change: Change,
        recent: Times,
        (running, demand): (usize, usize),
        shed_timeout: Option<Duration>,
    ) {
        let (usual, concurrency, demand) = match &self.state {
            State::Limited(control) => {
                (control.current_times(recent), control.limit, demand.max(control.demand))
            }
            State::Watching(_) => (recent, running + 1, demand),
        };
        let limit = 2 * demand.max(concurrency);
        if change == Change::Slower {
            self.collapse.handle_limit_removed(limit, usual);
        }
        self.curve = Curve::starting_with(concurrency, Times { count: 4.0, ..usual });

        // Calls that take much of their timeout have waited for the work of calls that have timed out.
        self.state = if shed_timeout.is_some_and(|timeout| usual.mean < timeout.as_secs_f64() / 4.0) {
            State::Limited(Control::new(now, limit, usual, running))
        } else {
            let surge = SURGE_CALLS_MIN.max(limit);
            let backlog_until = (usual.mean < BACKLOG_CALL_SECONDS_MAX)
                .then(|| now + Duration::from_secs_f64(SURGE_SECONDS.min(HOLD_CALL_TIMES * usual.mean)));
            State::Watching(Watch {
                surge,
                surge_min: surge,
                usual: Some(usual),
                backlog_until,
                ..Watch::default()
            })
        };
    }

    /// Starts a limit without a test, which the work of the lost calls would distort. It is low enough for that work to end.
    #[cold]
    fn handle_collapse(&mut self, now: Instant, Line { usual, throughput }: Line, running: usize) {
        let limit = (throughput * usual.mean / 2.0).ceil() as usize;

        self.curve = Curve::default();
        self.state = State::Limited(Control::new(now, limit, usual, running));
    }

    /// Starts a limit with a cut, if the usual time is known.
    #[cold]
    fn start_limit(&mut self, now: Instant, overload: Point, running: usize) {
        self.curve.restore_usual();
        let Some(usual) = self.curve.usual() else { return };

        let mut control = Control::new(now, running, usual, running);
        control.cut(overload, self.curve.recent_throughput(), running);
        self.state = State::Limited(control);
    }

    /// Records that a call with this much time left has to wait.
    pub(super) fn handle_held(&mut self, now: Instant, time_left: Option<Duration>) {
        let State::Watching(Watch { usual: Some(usual), release_at, backlog_until, .. }) = &mut self.state
        else {
            return;
        };

        let hold = Duration::from_secs_f64(HOLD_CALL_TIMES * usual.mean).max(PAUSE_MIN);
        let spare = time_left.map(|left| left.saturating_sub(Duration::from_secs_f64(2.0 * usual.mean)));
        let at = now + spare.map_or(hold, |spare| hold.min(spare / 4 * 3));
        let at = at.max(backlog_until.unwrap_or(at));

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
            self.surge = self.surge_min.max((curve.throughput_max(usual) * seconds) as usize);
        }
    }
}
